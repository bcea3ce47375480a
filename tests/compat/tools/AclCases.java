import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.dataformat.yaml.YAMLMapper;
import java.io.File;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SplittableRandom;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AccessControlEntryFilter;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.message.ApiVersionsResponseData.ApiVersionCollection;
import org.apache.kafka.common.message.InitProducerIdResponseData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.SimpleRecord;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourcePatternFilter;
import org.apache.kafka.common.resource.ResourceType;

/**
 * Generates cases from seeds. In each, the super user sets ACLs, and alice makes one request of requests.yaml.
 * The super user also describes and deletes ACLs by generated filters.
 *
 * <p>Arguments: REQUESTS_FILE FIRST_SEED END_SEED BROKER [OTHER_BROKER]. The other broker only limits the versions.
 *
 * <p>Each line has these fields, separated by tabs: seed, request, verdict, circumstances.
 */
public final class AclCases {
    private static final String CLUSTER = "kafka-cluster";
    private static final List<ResourceType> TYPES =
        List.of(ResourceType.TOPIC, ResourceType.GROUP, ResourceType.CLUSTER, ResourceType.TRANSACTIONAL_ID);
    private static final List<AclOperation> OPERATIONS = List.of(
        AclOperation.ALL, AclOperation.READ, AclOperation.WRITE, AclOperation.CREATE, AclOperation.DELETE,
        AclOperation.ALTER, AclOperation.DESCRIBE, AclOperation.CLUSTER_ACTION, AclOperation.DESCRIBE_CONFIGS,
        AclOperation.ALTER_CONFIGS, AclOperation.IDEMPOTENT_WRITE, AclOperation.CREATE_TOKENS,
        AclOperation.DESCRIBE_TOKENS, AclOperation.TWO_PHASE_COMMIT);
    /** Errors that end by themselves, while a coordinator gets ready. */
    private static final Set<Errors> PASSING = Set.of(
        Errors.COORDINATOR_LOAD_IN_PROGRESS, Errors.COORDINATOR_NOT_AVAILABLE, Errors.NOT_COORDINATOR,
        Errors.CONCURRENT_TRANSACTIONS);
    private static final Pattern ERROR = Pattern.compile("[eE]rrorCode=(-?[1-9]\\d*)");
    private static final Pattern AUTHORIZED = Pattern.compile("\\w*[aA]uthorizedOperations=(\\d+)");

    private static JsonNode requests;
    private static String address;
    private static Admin admin;
    private static Wire superUser;
    private static final List<ApiVersionCollection> SPOKEN = new ArrayList<>();

    private final long seed;
    private final SplittableRandom random;
    private final Map<String, Object> values = new HashMap<>();

    private AclCases(long seed) {
        this.seed = seed;
        random = new SplittableRandom(seed);
        values.put("$topic", "topic-" + seed + ".orders");
        values.put("$group", "group-" + seed + ".billing");
        values.put("$transaction", "transaction-" + seed + ".writer");
        values.put("$topicId", new Uuid(4711, seed));
    }

    public static void main(String[] arguments) throws Exception {
        requests = new YAMLMapper().readTree(new File(arguments[0]));
        address = arguments[3];
        for (String broker : List.of(arguments).subList(3, arguments.length)) {
            try (Wire wire = new Wire(broker, "admin")) {
                SPOKEN.add(wire.versions());
            }
        }
        superUser = new Wire(address, "admin");
        admin = Admin.create(Map.of(
            "bootstrap.servers", address,
            "security.protocol", "SASL_PLAINTEXT",
            "sasl.mechanism", "PLAIN",
            "sasl.jaas.config",
            "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"admin\" password=\"admin-secret\";"));
        AclCases first = new AclCases(-1);
        first.values.put("$topic", "other");
        first.createTopic();
        // These requests make the brokers create their internal topics.
        first.prepare("find-group-coordinator");
        first.prepare("find-transaction-coordinator");
        List<String> names = requests.properties().stream().map(Map.Entry::getKey).toList();
        for (long seed = Long.parseLong(arguments[1]); seed < Long.parseLong(arguments[2]); seed++) {
            new AclCases(seed).run(names.get((int) (seed % names.size())));
        }
        admin.close(Duration.ZERO);
    }

    private void run(String name) throws Exception {
        JsonNode request = requests.get(name);
        Set<AclBinding> acls = acls(request.get("rights"));
        String topic = request.path("topic").asText(chance(83) ? "present" : "absent");
        int turn = random.nextInt(1000);
        AclBindingFilter described = filter(acls);
        AclBindingFilter deleted = filter(acls);
        String shown = show(acls);

        set(acls);
        print("filter-to-describe", outcome(() -> admin.describeAcls(described).values().get()), described + " on " + shown);
        List<Short> versions = versions(request);
        short version = versions.get(turn % versions.size());
        String verdict;
        try (Wire alice = new Wire(address, "alice")) {
            if (topic.equals("present") && (request.has("topic") || request.toString().contains("$topic"))) {
                createTopic();
            }
            for (JsonNode before : request.path("before")) {
                prepare(before.asText());
            }
            verdict = verdict(request, send(alice, request, version).toString());
        } catch (IOException error) {
            superUser.close();
            superUser = new Wire(address, "admin");
            verdict = "failed: " + error;
        }
        print(name, verdict, "version " + version + ", topic " + topic + ", " + shown);
        print("filter-to-delete", outcome(() -> admin.deleteAcls(List.of(deleted)).all().get()), deleted + " on " + shown);
    }

    private void print(String name, String verdict, String circumstances) {
        System.out.println(seed + "\t" + name + "\t" + verdict + "\t" + circumstances);
    }

    /** Generates ACLs that mostly concern the request, and some that do not. */
    private Set<AclBinding> acls(JsonNode rights) {
        Set<AclBinding> acls = new LinkedHashSet<>();
        for (ResourceType type : TYPES) {
            List<AclOperation> relevant = new ArrayList<>();
            rights.path(type.name()).forEach(right -> relevant.add(AclOperation.valueOf(right.asText())));
            if (!relevant.isEmpty() && chance(rights.size() > 1 ? 55 : 30)) {
                var entry = new AccessControlEntry("User:alice", "*", pick(relevant), AclPermissionType.ALLOW);
                acls.add(new AclBinding(pattern(type), entry));
            }
            for (int left = random.nextInt(relevant.isEmpty() ? 2 : 4); left > 0; left--) {
                AclOperation operation =
                    chance(20) ? AclOperation.ALL : pick(!relevant.isEmpty() && chance(60) ? relevant : OPERATIONS);
                AclPermissionType permission = chance(65) ? AclPermissionType.ALLOW : AclPermissionType.DENY;
                acls.add(new AclBinding(pattern(type), new AccessControlEntry(principal(), host(), operation, permission)));
            }
        }
        return acls;
    }

    /** Returns a pattern that matches the case's resource, or narrowly misses it. */
    private ResourcePattern pattern(ResourceType type) {
        if (type == ResourceType.CLUSTER) {
            // Apache Kafka accepts no other name for the cluster.
            return new ResourcePattern(type, CLUSTER, chance(80) ? PatternType.LITERAL : PatternType.PREFIXED);
        }
        String name = name(type);
        String prefix = name.substring(0, random.nextInt(1, name.length() + 1));
        return switch (random.nextInt(20)) {
            case 0 -> new ResourcePattern(type, prefix, PatternType.LITERAL);
            case 1 -> new ResourcePattern(type, name + "s", PatternType.PREFIXED);
            case 2 -> new ResourcePattern(type, chance(50) ? "*" : name.toUpperCase(), PatternType.PREFIXED);
            case 3, 4, 5, 6 -> new ResourcePattern(type, "*", PatternType.LITERAL);
            case 7, 8, 9, 10, 11, 12 -> new ResourcePattern(type, prefix, PatternType.PREFIXED);
            default -> new ResourcePattern(type, name, PatternType.LITERAL);
        };
    }

    private String name(ResourceType type) {
        return (String) switch (type) {
            case TOPIC -> values.get("$topic");
            case GROUP -> values.get("$group");
            case TRANSACTIONAL_ID -> values.get("$transaction");
            default -> CLUSTER;
        };
    }

    private String principal() {
        return chance(85) ? pick(List.of("User:alice", "User:alice", "User:*")) : pick(List.of("User:bob", "User:ali", "Group:alice"));
    }

    private String host() {
        return chance(60) ? "*" : chance(65) ? "127.0.0.1" : "127.0.0.2";
    }

    /** Generates a filter, mostly from parts of one ACL so that it matches something. */
    private AclBindingFilter filter(Set<AclBinding> acls) {
        AclBinding near = acls.isEmpty() ? barrier() : pick(List.copyOf(acls));
        ResourceType type = near.pattern().resourceType();
        var pattern = new ResourcePatternFilter(
            chance(30) ? ResourceType.ANY : type,
            chance(25) ? null : chance(65) ? name(type) : near.pattern().name(),
            pick(List.of(PatternType.ANY, PatternType.MATCH, PatternType.MATCH, PatternType.LITERAL, PatternType.PREFIXED)));
        var entry = new AccessControlEntryFilter(
            chance(70) ? null : principal(),
            chance(80) ? null : host(),
            chance(70) ? AclOperation.ANY : chance(70) ? near.entry().operation() : pick(OPERATIONS),
            chance(70) ? AclPermissionType.ANY : near.entry().permissionType());
        return new AclBindingFilter(pattern, entry);
    }

    /**
     * Replaces all ACLs. Apache Kafka's broker and controller each learn of a change a moment later. Once the broker
     * shows a further change, both know the first.
     */
    private void set(Set<AclBinding> acls) throws Exception {
        admin.deleteAcls(List.of(AclBindingFilter.ANY)).all().get();
        Set<AclBinding> expected = new LinkedHashSet<>();
        for (Set<AclBinding> more : List.of(acls, Set.of(barrier()))) {
            admin.createAcls(more).all().get();
            expected.addAll(more);
            await("the ACLs " + expected, () -> Set.copyOf(admin.describeAcls(AclBindingFilter.ANY).values().get()).equals(expected));
        }
    }

    private AclBinding barrier() {
        return new AclBinding(
            new ResourcePattern(ResourceType.GROUP, "barrier-" + seed, PatternType.LITERAL),
            new AccessControlEntry("User:nobody", "*", AclOperation.READ, AclPermissionType.ALLOW));
    }

    private void createTopic() throws Exception {
        String topic = name(ResourceType.TOPIC);
        values.put("$topicId", admin.createTopics(List.of(new NewTopic(topic, 1, (short) 1))).topicId(topic).get());
        for (String name : List.of("list-offsets", "describe-topic-partitions")) {
            JsonNode request = requests.get(name);
            await("topic " + topic, () -> errors(send(superUser, request, newest(request)).toString()).isEmpty());
        }
    }

    /** Makes a request as the super user, which must succeed. */
    private void prepare(String name) throws Exception {
        ApiMessage response = send(superUser, requests.get(name), newest(requests.get(name)));
        if (!errors(response.toString()).isEmpty()) {
            throw new IOException("the super user's " + name + " gets " + response);
        }
        if (response instanceof InitProducerIdResponseData producer) {
            values.put("$producerId", producer.producerId());
            values.put("$epoch", producer.producerEpoch());
        }
    }

    private ApiMessage send(Wire wire, JsonNode request, short version) throws Exception {
        ApiKeys api = ApiKeys.valueOf(request.get("api").asText());
        SimpleRecord record = new SimpleRecord(System.currentTimeMillis(), "value".getBytes());
        values.put("$batch", MemoryRecords.withRecords(Compression.NONE, record));
        if (values.get("$producerId") instanceof Long id) {
            short epoch = (Short) values.get("$epoch");
            values.put("$transactionalBatch", MemoryRecords.withTransactionalRecords(Compression.NONE, id, epoch, 0, record));
        }
        ApiMessage[] response = {null};
        await("an answer to " + api, () -> {
            response[0] = wire.call(Wire.request(api, version, request.get("body"), values), version);
            return errors(response[0].toString()).stream().noneMatch(PASSING::contains);
        });
        return response[0];
    }

    /** Returns the versions of a request that all brokers speak. A broker that speaks none fails in the case. */
    private static List<Short> versions(JsonNode request) {
        ApiKeys api = ApiKeys.valueOf(request.get("api").asText());
        List<Short> all = new ArrayList<>(api.allVersions());
        all.removeIf(it -> it < request.path("versions").path(0).asInt(0) || it > request.path("versions").path(1).asInt(99));
        List<Short> shared = new ArrayList<>(all);
        for (ApiVersionCollection spoken : SPOKEN) {
            var range = spoken.find(api.id);
            shared.removeIf(it -> range == null || it < range.minVersion() || it > range.maxVersion());
        }
        return shared.isEmpty() ? all.subList(0, 1) : shared;
    }

    private static short newest(JsonNode request) {
        List<Short> versions = versions(request);
        return versions.get(versions.size() - 1);
    }

    /** Returns the errors of a response, its authorized operations, and whether it names the resource. */
    private String verdict(JsonNode request, String response) {
        List<String> parts = new ArrayList<>();
        for (Errors error : errors(response)) {
            if (!request.has("coarse") || error.name().endsWith("AUTHORIZATION_FAILED") && !parts.contains(error.name())) {
                parts.add(error.name());
            }
        }
        if (parts.isEmpty()) {
            parts.add("NONE");
        }
        for (Matcher found = AUTHORIZED.matcher(response); found.find(); ) {
            int bits = Integer.parseInt(found.group(1));
            parts.add("may " + OPERATIONS.stream().filter(it -> (bits >> it.code() & 1) == 1).toList());
        }
        if (request.has("lists")) {
            String text = request.get("lists").asText();
            parts.add(response.contains((String) values.getOrDefault(text, text)) ? "listed" : "not listed");
        }
        return String.join(", ", parts);
    }

    private static List<Errors> errors(String response) {
        return ERROR.matcher(response).results().map(it -> Errors.forCode(Short.parseShort(it.group(1)))).sorted().toList();
    }

    private static String outcome(Callable<Collection<AclBinding>> call) throws Exception {
        try {
            return show(call.call());
        } catch (ExecutionException error) {
            return "failed: " + error.getCause().getClass().getSimpleName();
        }
    }

    private static String show(Collection<AclBinding> acls) {
        return acls.stream().map(acl -> {
            AccessControlEntry entry = acl.entry();
            ResourcePattern pattern = acl.pattern();
            return String.format("%s %s@%s %s %s:%s:%s", entry.permissionType(), entry.principal(), entry.host(),
                entry.operation(), pattern.resourceType(), pattern.patternType(), pattern.name());
        }).sorted().toList().toString();
    }

    private static void await(String what, Callable<Boolean> condition) throws Exception {
        long started = System.nanoTime();
        while (!condition.call()) {
            if (System.nanoTime() - started > Duration.ofSeconds(60).toNanos()) {
                throw new IllegalStateException("waited in vain for " + what);
            }
            Thread.sleep(3);
        }
    }

    private boolean chance(int percent) {
        return random.nextInt(100) < percent;
    }

    private <T> T pick(List<T> of) {
        return of.get(random.nextInt(of.size()));
    }
}
