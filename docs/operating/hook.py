#!/usr/bin/env python3
"""An example of a login hook. It adds an attribute, and asks each user once to accept terms."""
import hmac, json, os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

EXPECTED = ("Bearer " + os.environ["HOOK_SECRET"]).encode()
accepted = set()  # A real hook keeps this in a database.

def decide(login):
    user = login["user"]["name"]
    if login["resumed"] == {"kind": "terms", "state": "terms-1"}:
        accepted.add(user)
    if user not in accepted:
        return {"result": "interrupt", "kind": "terms", "state": "terms-1",
                "text": "Use the network for study and research only.",
                "links": [{"text": "Full terms", "url": "https://www.example.edu/terms"}]}
    return {"result": "allow", "attributes": {"termsVersion": ["1"]}}

class Hook(BaseHTTPRequestHandler):
    def do_POST(self):
        if not hmac.compare_digest(self.headers.get("Authorization", "").encode(), EXPECTED):
            return self.send_error(401)
        login = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        body = json.dumps(decide(login)).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("HOOK_PORT", 8099))), Hook).serve_forever()
