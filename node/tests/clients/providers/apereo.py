"""Apereo CAS as the provider."""

import os
from collections.abc import Iterator
from pathlib import Path

from .browser import Browser, before
from .castor import Castor, Check
from .programs import FOLDER, SMALL_JAVA, TARGET, Program, free_port, run

LIBRARIES = Path(os.environ.get("CARGO_TARGET_DIR", TARGET)).resolve() / "apereo/WEB-INF/lib"
NAME, TITLE = "apereo", "Neighbouring college"
PASSWORD = "OnlyAtApereo"


class Apereo:
    def __init__(self, castor: Castor) -> None:
        self.castor = castor
        port = free_port()
        self.url = f"https://127.0.0.1:{port}/cas"
        keys, trusted = FOLDER / "apereo.p12", FOLDER / "apereo-trusts.p12"
        pair = ["-in", str(castor.certificate.file), "-inkey", str(castor.certificate.key)]
        run("openssl", "pkcs12", "-export", *pair, "-passout", "pass:changeit", "-out", keys)
        authority = castor.cluster.says["ca_file"]
        run("keytool", "-importcert", "-noprompt", "-storepass", "changeit", "-file", authority, "-keystore", trusted)
        settings = {
            "server.address": "127.0.0.1",
            "server.port": port,
            "server.ssl.key-store": f"file:{keys}",
            "cas.server.name": self.url.removesuffix("/cas"),
            "cas.server.prefix": self.url,
            # Its example definition covers every address with HTTPS.
            "cas.service-registry.core.init-from-json": "true",
            "cas.authn.accept.users": f"grace::{PASSWORD}",
            "cas.authn.attribute-repository.stub.attributes.mail": "grace@mail.example",
            "cas.authn.attribute-repository.core.default-attributes-to-release": "mail",
            "cas.logout.follow-service-redirects": "true",
            "cas.http-client.allow-local-urls": "true",
        }
        java = f"{os.environ['JAVA_HOME']}/bin/java" if "JAVA_HOME" in os.environ else "java"
        trust = [f"-Djavax.net.ssl.trustStore={trusted}", "-Djavax.net.ssl.trustStorePassword=changeit"]
        command = [java, *SMALL_JAVA, *trust, f"-Djava.io.tmpdir={FOLDER}", "org.apereo.cas.web.CasWebApplication"]
        command += [f"--{name}={value}" for name, value in settings.items()]
        # One node needs no Hazelcast.
        libraries = [str(jar) for jar in sorted(LIBRARIES.glob("*.jar")) if "hazelcast" not in jar.name]
        self.program = Program("apereo", command, {"CLASSPATH": ":".join(libraries)})

    def checks(self) -> Iterator[Check]:
        self.program.wait_for(f"{self.url}/login", self.castor.authorities)
        keys = f"""cas.url = "{self.url}"
            user = "user"
            prefix = "college:"
            account = "none"
            attributes = {{ mail = "mail" }}
            sign_out = "always" """
        self.castor.add_provider(NAME, TITLE, keys)
        yield from (self.node_dies, self.renew, self.sign_out_here, self.sign_out_there)

    def node_dies(self) -> str:
        browser = self.castor.choose(TITLE, before(self.url))
        self.castor.cluster.kill(browser.page.answer)
        try:
            browser.go_on()
            self._sign_in(browser)
        finally:
            self.castor.cluster.heal()
        return "signed in although the node that sent the person away was killed"

    def renew(self) -> str:
        browser = self.castor.choose(TITLE)
        self._sign_in(browser)
        if browser.open(self.castor.login + "&renew=true").url.startswith(self.castor.url):
            browser.click(TITLE)
        self._sign_in(browser, renew=True)
        return "renew=true made Apereo CAS ask for the password again"

    def sign_out_here(self) -> str:
        browser = self.castor.choose(TITLE)
        ticket = self._sign_in(browser)
        assert not browser.open(f"{self.url}/login").asks_for_password(self.url), "Apereo CAS has no session"
        page = browser.open(f"{self.castor.url}/logout")
        assert page.url.startswith(self.castor.url) and page.answer.ok, f"not back at Castor: {page}"
        assert browser.open(f"{self.url}/login").asks_for_password(self.url), "the session at Apereo CAS goes on"
        self.castor.await_sign_out(browser, ticket)
        return "a sign-out at Castor ended the session of Apereo CAS and the application's"

    def sign_out_there(self) -> str:
        browser = self.castor.choose(TITLE)
        ticket = self._sign_in(browser)
        browser.open(f"{self.url}/logout")
        self.castor.await_sign_out(browser, ticket)
        return "a sign-out at Apereo CAS ended Castor's session and the application's"

    def _sign_in(self, browser: Browser, renew: bool = False) -> str:
        page = browser.type_password(self.url, "grace", PASSWORD)
        return self.castor.validate(page, "college:grace", {"mail": "grace@mail.example", "clientName": NAME}, renew)
