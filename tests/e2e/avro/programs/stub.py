"""A registry that misbehaves to order: stub.py PORT RULES [CERTIFICATE KEY].

RULES is JSON. It maps a path to its responses, [status, body], of which the last repeats; status 0 never answers.
The entry "authorization" is the header that each request must have.
"""

import http.server
import json
import ssl
import sys
import time

with open(sys.argv[2], encoding="utf-8") as file:
    rules = json.load(file)


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        responses = rules.get(self.path, [[404, "<html>Not Found</html>"]])
        status, body = responses.pop(0) if len(responses) > 1 else responses[0]
        if self.headers.get("Authorization") != rules.get("authorization"):
            status, body = 401, {"error_code": 401, "message": "Unauthorized"}
        if status == 0:
            time.sleep(600)
        body = (body if isinstance(body, str) else json.dumps(body)).encode()
        self.send_response(status)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)


server = http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler)
if len(sys.argv) > 3:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*sys.argv[3:])
    server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
