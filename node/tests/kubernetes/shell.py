"""Runs commands, and waits for conditions."""

import subprocess
import time
from collections.abc import Callable


def attempt(*command: object, given: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run([str(word) for word in command], input=given, capture_output=True, text=True, timeout=600)


def run(*command: object, given: str = "") -> str:
    done = attempt(*command, given=given)
    assert done.returncode == 0, f"{done.args} exited with {done.returncode}: {done.stdout}{done.stderr}"
    return done.stdout


def wait_until(what: str, condition: Callable[[], object], seconds: int = 180) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"after {seconds} s, not yet: {what}"
        time.sleep(0.5)
