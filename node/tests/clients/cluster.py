"""A demo of three nodes behind nginx, some of which are killed."""

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import requests

LONGEST_WAIT_S = 60


def until(what: str, holds: Callable[[], object]) -> None:
    end = time.monotonic() + LONGEST_WAIT_S
    while not holds():
        assert time.monotonic() < end, f"not within {LONGEST_WAIT_S} s: {what}"
        time.sleep(0.1)


def answers(url: str) -> bool:
    try:
        return requests.get(url, allow_redirects=False, timeout=5).ok
    except requests.ConnectionError:
        return False


class Cluster:
    def __init__(self, castor: Path, folder: Path) -> None:
        self.castor = castor
        self.folder = folder
        self.returned: list[subprocess.Popen[bytes]] = []
        self.log = open(folder.with_suffix(".log"), "wb")
        self.demo = self._start("demo", "--dir", str(folder))
        self.says: dict[str, Any] = {}

    def wait(self) -> None:
        """Waits until the cluster runs."""
        file = self.folder / "cluster.json"
        until(f"the demo runs; see {self.log.name}", lambda: file.exists() or self.demo.poll() is not None)
        assert file.exists(), f"the demo ended; see {self.log.name}"
        self.says = json.loads(file.read_text())

    def pids(self) -> dict[str, int | None]:
        """The process of each node by the name of the node, if it runs."""
        nodes = json.loads((self.folder / "cluster.json").read_text())["nodes"]
        return {node["name"]: node["pid"] for node in nodes}

    def command(self, *arguments: str) -> None:
        socket = self.says["nodes"][0]["admin_socket"]
        done = subprocess.run([self.castor, *arguments, "--socket", socket], stdout=self.log, stderr=self.log)
        assert done.returncode == 0, f"castor {' '.join(arguments)} failed; see {self.log.name}"

    def kill(self, answer: requests.Response) -> None:
        """Kills the node that gave this answer."""
        address = answer.headers["castor-demo-upstream"].split(",")[-1].strip()
        nodes = self.says["nodes"]
        name = {urlsplit(node[url]).netloc: node["name"] for node in nodes for url in ("url", "primary_url")}[address]
        pid = self.pids()[name]
        assert pid, f"{name} does not run, and has answered"
        os.kill(pid, signal.SIGKILL)
        until(f"the demo notices that {name} has ended", lambda: self.pids()[name] is None)

    def heal(self) -> None:
        """Starts the nodes again that were killed."""
        for node in self.says["nodes"]:
            name, ready = node["name"], node["ops_url"] + "/ready"
            if self.pids()[name] is None:
                self.returned.append(self._start("serve", "--config", node["config"]))
                until(f"{name} is ready again", lambda: self.pids()[name] and answers(ready))

    def tokens_given(self, client: str) -> int:
        """How often an application got tokens, by the audit logs."""
        event = f'"what":"tokens for {client}","action":"OAUTH2_ACCESS_TOKEN_RESPONSE_CREATED"'
        return sum(log.read_text().count(event) for log in self.folder.glob("node*/audit/*.log"))

    def stop(self) -> None:
        for process in [*self.returned, self.demo]:
            process.terminate()
        for process in [*self.returned, self.demo]:
            process.wait()

    def _start(self, *arguments: str) -> subprocess.Popen[bytes]:
        # A session of its own, so that Ctrl-C reaches only the program that stops all others.
        return subprocess.Popen([self.castor, *arguments], stdout=self.log, stderr=self.log, start_new_session=True)
