"""Runs the programs of others, and makes their keys."""

import os
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import requests

ROOT = Path(__file__).resolve().parents[4]
TARGET = ROOT / "target"
FOLDER = TARGET / "clients-upstream"
# Java needs minutes to start on a busy machine.
LONGEST_START_S = 900
SMALL_JAVA = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"]
ENVIRONMENT = os.environ | {"PATH": f"{os.environ['PATH']}:/usr/sbin"}


def run(*command: str | Path, environment: dict[str, str] | None = None) -> str:
    """What a command prints. It must succeed."""
    done = subprocess.run(command, env=ENVIRONMENT | (environment or {}), capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, f"{command[0]} failed: {done.stderr}"
    return done.stdout


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def secret_file(name: str, secret: str) -> Path:
    file = FOLDER / name
    file.touch(0o600)
    file.write_text(secret + "\n")
    return file


def make_key(key: Path, certificate: Path, *more: str | Path) -> None:
    new = ["-newkey", "rsa:3072", "-nodes", "-days", "30", "-subj", f"/CN={certificate.stem}"]
    run("openssl", "req", "-x509", *new, "-keyout", key, "-out", certificate, *more)


class Certificate:
    """For the providers at 127.0.0.1, from an authority that Castor knows only by `outbound.ca_file`."""

    def __init__(self) -> None:
        self.authority, self.file, self.key = FOLDER / "authority.pem", FOLDER / "tls.pem", FOLDER / "tls.key"
        make_key(FOLDER / "authority.key", self.authority)
        signed = ["-CA", str(self.authority), "-CAkey", str(FOLDER / "authority.key")]
        extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
        make_key(self.key, self.file, *signed, *extensions)


class Program:
    """A server with all its processes."""

    def __init__(self, name: str, command: list[str], environment: dict[str, str]) -> None:
        self.log = FOLDER / f"{name}.log"
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                command, cwd=FOLDER, env=ENVIRONMENT | environment, stdout=log, stderr=log, start_new_session=True
            )

    def wait_for(self, url: str, authorities: Path) -> None:
        end = time.monotonic() + LONGEST_START_S
        while True:
            assert self.process.poll() is None and time.monotonic() < end, f"it does not run; see {self.log}"
            try:
                if requests.get(url, verify=str(authorities), timeout=60).ok:
                    return
            except requests.RequestException:
                pass
            time.sleep(0.5)

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """Meanwhile it takes connections, and answers none."""
        os.killpg(self.process.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.killpg(self.process.pid, signal.SIGCONT)

    def stop(self) -> None:
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGTERM)
            self.process.wait()


class Site:
    """A small web server in this process."""

    def __init__(self) -> None:
        site = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                posted = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
                status, kind, body = site.answer(self.path, posted)
                self.send_response(status)
                self.send_header("Content-Type", kind)
                self.end_headers()
                self.wfile.write(body.encode())

            do_POST = do_GET

            def log_message(self, format: str, *args: Any) -> None:
                pass

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def answer(self, path: str, posted: str) -> tuple[int, str, str]:
        """The status, the type of the content, and the content."""
        raise NotImplementedError
