"""Lets people sign in at three nodes by way of real providers: `make clients`.

Usage: upstream.py CASTOR [oidc|saml|federation|kerberos|apereo...]. `.ci/install-tools clients` must have installed
them. Prints a line for each check, and exits with 1 if one of them failed. The logs are in target/clients-upstream.
"""

import shutil
import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import requests
from cluster import Cluster
from providers.apereo import Apereo
from providers.castor import Castor, Check
from providers.federation import Federation
from providers.kerberos import Kerberos
from providers.keycloak import Keycloak
from providers.programs import FOLDER, Certificate
from providers.through_keycloak import ByOidc, BySaml

NAMES = ["oidc", "saml", "federation", "kerberos", "apereo"]


class Report:
    def __init__(self) -> None:
        self.failed: list[str] = []

    @contextmanager
    def trying(self, what: str) -> Iterator[None]:
        try:
            yield
        except (AssertionError, requests.RequestException) as problem:
            self.failed.append(what)
            print(f"{what}: FAILED: {problem}", flush=True)

    def run(self, name: str, checks: Iterator[Check]) -> None:
        """Goes on after a check that fails, but not after a provider that cannot be set up."""
        with self.trying(name):
            for check in checks:
                with self.trying(f"{name}/{check.__name__}"):
                    print(f"{name}: {check()}", flush=True)


def check_all(chosen: list[str], castor: Castor, running: ExitStack, report: Report) -> None:
    slow: dict[str, Iterator[Check]] = {}
    # Apereo CAS is last, and starts meanwhile.
    if "apereo" in chosen:
        apereo = Apereo(castor)
        running.callback(apereo.program.stop)
    if {"oidc", "saml", "federation"} & set(chosen):
        keycloak = Keycloak(castor)
        running.callback(keycloak.program.stop)
        keycloak.wait()
        for name, protocol in (("oidc", ByOidc(castor, keycloak)), ("saml", BySaml(castor, keycloak))):
            if name in chosen:
                report.run(name, protocol.checks())
                with report.trying(f"{name}/replayed"):
                    slow[name] = protocol.begin_slow_checks()
        if "federation" in chosen:
            report.run("federation", Federation(castor, keycloak).checks())
    if "kerberos" in chosen:
        report.run("kerberos", Kerberos(castor, running).checks())
    if "apereo" in chosen:
        report.run("apereo", apereo.checks())
    for name, checks in slow.items():
        report.run(name, checks)


def main() -> int:
    chosen = sys.argv[2:] or list(NAMES)
    if len(sys.argv) < 2 or set(chosen) - set(NAMES):
        print(f"usage: upstream.py CASTOR [{'|'.join(NAMES)}...]", file=sys.stderr)
        return 2
    shutil.rmtree(FOLDER, ignore_errors=True)
    FOLDER.mkdir(parents=True)
    for end in (signal.SIGINT, signal.SIGTERM):
        signal.signal(end, lambda *_: sys.exit(1))
    report = Report()
    with ExitStack() as running:
        cluster = Cluster(Path(sys.argv[1]).resolve(), FOLDER / "demo")
        running.callback(cluster.stop)
        cluster.wait()
        check_all(chosen, Castor(cluster, Certificate()), running, report)
    if report.failed:
        print(
            f"FAILED: {' '.join(report.failed)}. The logs are in {FOLDER}, those of the nodes in demo/node*/castor.log"
        )
    return 1 if report.failed else 0


if __name__ == "__main__":
    sys.exit(main())
