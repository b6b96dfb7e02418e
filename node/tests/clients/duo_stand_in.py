"""A stand-in for Duo's Universal Prompt on loopback: health check, a page to allow or deny, and tokens.

`duo.py` checks it against Duo's own library. It knows nothing of enrolment and policies.
"""

import base64
import hmac
import html
import json
import secrets
import ssl
import subprocess
import threading
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

CLIENT_ID = "DISTANDIN00000000001"
CLIENT_SECRET = "a-secret-of-forty-characters-for-testing"
ASSERTION_TYPE = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"
LONGEST_LIFE_S = 300
PROMPT = """<!DOCTYPE html><html lang="en"><meta charset="utf-8"><title>Stand-in for Duo</title>
<h1>Is this you, {user}?</h1>
<form method="post" action="/prompt"><input type="hidden" name="prompt" value="{prompt}">
<button name="answer" value="allow">Allow</button> <button name="answer" value="deny">Deny</button></form></html>"""

Claims = dict[str, Any]
Fields = dict[str, str]
Reply = tuple[int, Fields, str]


class Refusal(Exception):
    """A request that Duo would not take."""


def require(holds: object, otherwise: str) -> None:
    if not holds:
        raise Refusal(otherwise)


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def signature(text: str) -> str:
    return encoded(hmac.digest(CLIENT_SECRET.encode(), text.encode(), "sha512"))


def signed(claims: Claims) -> str:
    text = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "HS512", "typ": "JWT"}, claims))
    return f"{text}.{signature(text)}"


def verified(token: str, audience: str) -> Claims:
    text, _, given = token.rpartition(".")
    require(hmac.compare_digest(given.encode(), signature(text).encode()), "the signature is wrong")
    header, claims = (json.loads(base64.urlsafe_b64decode(part + "==")) for part in text.split("."))
    require(header.get("alg") == "HS512", "alg is not HS512")
    require(claims.get("iss") == CLIENT_ID and claims.get("aud") == audience, "iss or aud is wrong")
    require(0 < claims.get("exp", 0) - time.time() <= LONGEST_LIFE_S, "exp is not within five minutes")
    return dict(claims)


def as_json(status: int, content: Claims) -> Reply:
    return status, {"Content-Type": "application/json"}, json.dumps(content)


class StandIn(ThreadingHTTPServer):
    """Serves until `shutdown`. Its certificate comes from the authority in `ca_file`."""

    def __init__(self, folder: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.host = f"localhost:{self.server_port}"
        self.ca_file = str(folder / "duo-ca.pem")
        self.is_down = False
        self.used: set[str] = set()
        self.prompts: dict[str, Claims] = {}
        self.codes: dict[str, Claims] = {}
        make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
        for arguments in (
            "-subj /CN=stand-in -keyout duo-ca.key -out duo-ca.pem -addext keyUsage=keyCertSign",
            "-subj /CN=localhost -keyout duo.key -out duo.pem -CA duo-ca.pem -CAkey duo-ca.key"
            " -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE",
        ):
            subprocess.run(f"{make} {arguments}".split(), cwd=folder, check=True, capture_output=True)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(folder / "duo.pem", folder / "duo.key")
        self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def reply(self, method: str, path: str, fields: Fields) -> Reply:
        if self.is_down:
            return as_json(503, {"stat": "FAIL", "code": 50301, "message": "Service unavailable"})
        try:
            match method, path:
                case "POST", "/oauth/v1/health_check":
                    self._check_client(path, fields)
                    return as_json(200, {"stat": "OK", "response": {"timestamp": int(time.time())}})
                case "GET", "/oauth/v1/authorize":
                    return self._authorize(fields)
                case "POST", "/prompt":
                    return self._decide(fields)
                case "POST", "/oauth/v1/token":
                    self._check_client(path, fields)
                    return self._token(fields)
            return as_json(404, {})
        except Refusal as why:
            if path == "/oauth/v1/token":
                return as_json(400, {"error": "invalid_grant", "error_description": str(why)})
            says = {"stat": "FAIL", "code": 40002, "message": "invalid_client", "message_detail": str(why)}
            return as_json(400, says)

    def _check_client(self, path: str, fields: Fields) -> None:
        claims = verified(fields.get("client_assertion", ""), f"https://{self.host}{path}")
        require(fields.get("client_id") == claims.get("sub") == CLIENT_ID, "client_id or sub is wrong")
        require(len(claims.get("jti", "")) == 36 and claims["jti"] not in self.used, "jti is wrong, or was used")
        self.used.add(claims["jti"])

    def _authorize(self, fields: Fields) -> Reply:
        request = verified(fields.get("request", ""), f"https://{self.host}")
        require(fields.get("client_id") == request.get("client_id") == CLIENT_ID, "client_id is wrong")
        require(fields.get("response_type") == request.get("response_type") == "code", "response_type is not code")
        require(request.get("scope") == "openid" and request.get("duo_uname"), "scope or duo_uname is wrong")
        require(request.get("redirect_uri", "").startswith("https://"), "redirect_uri is not https")
        require(22 <= len(request.get("state", "")) <= 1024, "state has a wrong length")
        prompt = secrets.token_hex(16)
        self.prompts[prompt] = {"nonce": fields.get("nonce")} | request
        return 200, {"Content-Type": "text/html"}, PROMPT.format(user=html.escape(request["duo_uname"]), prompt=prompt)

    def _decide(self, fields: Fields) -> Reply:
        request = self.prompts.pop(fields.get("prompt", ""), {})
        require(request, "this prompt is over")
        back = {"error": "access_denied", "error_description": "The user declined."}
        if fields.get("answer") == "allow":
            code = secrets.token_hex(16)
            self.codes[code] = request
            back = {"duo_code" if request.get("use_duo_code_attribute") else "code": code}
        return 303, {"Location": f"{request['redirect_uri']}?{urlencode(back | {'state': request['state']})}"}, ""

    def _token(self, fields: Fields) -> Reply:
        require(fields.get("grant_type") == "authorization_code", "grant_type is wrong")
        require(fields.get("client_assertion_type") == ASSERTION_TYPE, "client_assertion_type is wrong")
        request = self.codes.pop(fields.get("code", ""), {})
        require(request, "the code is unknown, or was used")
        require(fields.get("redirect_uri") == request["redirect_uri"], "redirect_uri differs")
        now = int(time.time())
        claims = {
            "iss": f"https://{self.host}/oauth/v1/token",
            "aud": CLIENT_ID,
            "sub": request["duo_uname"],
            "preferred_username": request["duo_uname"],
            "iat": now,
            "auth_time": now,
            "exp": now + LONGEST_LIFE_S,
            "nonce": request["nonce"],
            "auth_result": {"result": "allow", "status": "allow", "status_msg": "Login Successful"},
            "auth_context": {"txid": str(uuid.uuid4()), "factor": "duo_push", "reason": "user_approved"},
        }
        return as_json(200, {"id_token": signed(claims), "token_type": "Bearer", "expires_in": LONGEST_LIFE_S})


class Handler(BaseHTTPRequestHandler):
    server: StandIn

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        # Duo's library for Python sends the fields of a token request in the query.
        status, headers, text = self.server.reply(self.command, url.path, dict(parse_qsl(f"{url.query}&{body}")))
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(len(text.encode()))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text.encode())

    do_POST = do_GET

    def log_message(self, format: str, *args: Any) -> None:
        """Addresses have codes in them."""
