import com.fasterxml.jackson.databind.JsonNode;
import java.io.DataInputStream;
import java.io.IOException;
import java.lang.reflect.Method;
import java.lang.reflect.ParameterizedType;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Map;
import org.apache.kafka.common.message.ApiVersionsRequestData;
import org.apache.kafka.common.message.ApiVersionsResponseData;
import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslAuthenticateResponseData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.types.BoundField;
import org.apache.kafka.common.protocol.types.Schema;
import org.apache.kafka.common.protocol.types.Type;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.RequestUtils;
import org.apache.kafka.common.requests.ResponseHeader;

/**
 * A user's connection, which sends single requests with the Java client's message classes.
 *
 * <p>The client itself would ask for metadata or a coordinator first, and a refusal of that would hide the verdict.
 */
final class Wire implements AutoCloseable {
    private final Socket socket;
    private int correlation;

    Wire(String address, String user) throws IOException {
        String[] parts = address.split(":");
        socket = new Socket(parts[0], Integer.parseInt(parts[1]));
        socket.setTcpNoDelay(true);
        socket.setSoTimeout(60_000);
        call(new SaslHandshakeRequestData().setMechanism("PLAIN"), (short) 1);
        byte[] token = ("\0" + user + "\0" + user + "-secret").getBytes();
        var answer = (SaslAuthenticateResponseData) call(new SaslAuthenticateRequestData().setAuthBytes(token), (short) 1);
        if (answer.errorCode() != 0) {
            throw new IOException(user + " cannot log in: " + answer);
        }
    }

    ApiVersionsResponseData.ApiVersionCollection versions() throws IOException {
        return ((ApiVersionsResponseData) call(new ApiVersionsRequestData(), (short) 0)).apiKeys();
    }

    ApiMessage call(ApiMessage request, short version) throws IOException {
        ApiKeys api = ApiKeys.forId(request.apiKey());
        RequestHeader header = new RequestHeader(api, version, "cases", ++correlation);
        ByteBuffer body = RequestUtils.serialize(header.data(), header.headerVersion(), request, version);
        socket.getOutputStream().write(ByteBuffer.allocate(4 + body.remaining()).putInt(body.remaining()).put(body).array());
        DataInputStream input = new DataInputStream(socket.getInputStream());
        byte[] bytes = new byte[input.readInt()];
        input.readFully(bytes);
        ByteBuffer buffer = ByteBuffer.wrap(bytes);
        ResponseHeader.parse(buffer, api.responseHeaderVersion(version));
        ApiMessage response = api.messageType.newResponse();
        response.read(new ByteBufferAccessor(buffer), version);
        return response;
    }

    /** Builds a request from its fields. A text that is a key of `values` stands for that value. */
    static ApiMessage request(ApiKeys api, short version, JsonNode fields, Map<String, Object> values) throws Exception {
        ApiMessage request = api.messageType.newRequest();
        fill(request, api.messageType.requestSchemas()[version], fields, values);
        return request;
    }

    private static void fill(Object message, Schema schema, JsonNode fields, Map<String, Object> values) throws Exception {
        for (var field : fields.properties()) {
            String name = "set" + field.getKey().replace("_", "");
            Method setter = Arrays.stream(message.getClass().getMethods())
                .filter(method -> method.getName().equalsIgnoreCase(name))
                .findAny()
                .orElseThrow(() -> new IllegalArgumentException(message.getClass() + " has no " + field.getKey()));
            BoundField known = schema.get(field.getKey());
            if (known != null) {
                setter.invoke(message, value(setter.getGenericParameterTypes()[0], known.def.type, field.getValue(), values));
            }
        }
    }

    @SuppressWarnings("unchecked")
    private static Object value(java.lang.reflect.Type java, Type wire, JsonNode node, Map<String, Object> values) throws Exception {
        if (node.isNull()) {
            return null;
        } else if (node.isArray()) {
            // A field is either a List of elements or a keyed collection whose superclass names them.
            boolean isList = java instanceof ParameterizedType;
            var list = (Collection<Object>) (isList ? new ArrayList<>() : ((Class<?>) java).getConstructor().newInstance());
            var generic = (ParameterizedType) (isList ? java : ((Class<?>) java).getGenericSuperclass());
            for (JsonNode element : node) {
                list.add(value(generic.getActualTypeArguments()[0], wire.arrayElementType().orElseThrow(), element, values));
            }
            return list;
        } else if (node.isObject()) {
            Object message = ((Class<?>) java).getConstructor().newInstance();
            fill(message, (Schema) wire, node, values);
            return message;
        } else if (node.isTextual()) {
            return java == byte[].class ? node.asText().getBytes() : values.getOrDefault(node.asText(), node.asText());
        } else if (node.isBoolean()) {
            return node.asBoolean();
        } else if (java == byte.class) {
            return (byte) node.asInt();
        } else if (java == short.class) {
            return (short) node.asInt();
        }
        return node.asInt();
    }

    @Override
    public void close() throws IOException {
        socket.close();
    }
}
