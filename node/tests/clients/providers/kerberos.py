"""Kerberos: nginx passes one path to Apache, which checks the ticket as the manual says. curl is the browser."""

import os
import re
import secrets
import signal
from collections.abc import Iterator
from contextlib import ExitStack
from urllib.parse import urlencode

from cluster import until

from .castor import Castor, Check
from .programs import FOLDER, ROOT, Program, free_port, run, secret_file

NAME, TITLE = "kerberos", "Account of this computer"
HOME = FOLDER / "kerberos"
ENVIRONMENT = {
    "KRB5_CONFIG": str(HOME / "krb5.conf"),
    "KRB5_KDC_PROFILE": str(HOME / "krb5.conf"),
    "KRB5CCNAME": f"FILE:{HOME}/tickets",
    "KRB5RCACHEDIR": str(HOME),
}
MODULES = "mpm_event authn_core authz_core authz_user auth_gssapi headers proxy proxy_http".split()
NEGOTIATE = ["--negotiate", "--user", ":"]
FORGED = ["--header", "Remote-User: casadmin@EXAMPLE.EDU"]


class Kerberos:
    def __init__(self, castor: Castor, running: ExitStack) -> None:
        self.castor, self.running = castor, running
        self.secret = secrets.token_hex(32)
        self.node: str = castor.cluster.says["nodes"][0]["url"]
        self.start = f"{castor.url}/clientredirect?{urlencode({'client_name': NAME, 'service': castor.service})}"

    def checks(self) -> Iterator[Check]:
        HOME.mkdir()
        self._start_kdc()
        self._start_apache()
        keys = f"""header.proxies = ["127.0.0.1"]
            header.secret_file = "{secret_file("proxy.secret", self.secret)}"
            user = "Remote-User"
            user_pattern = '([a-z0-9]+)@EXAMPLE\\.EDU'
            account = "required" """
        self.castor.add_provider(NAME, TITLE, keys)
        yield from (self.ticket, self.no_ticket, self.past_apache)

    def ticket(self) -> str:
        for more in ([], FORGED):
            _, url = self._new_browser(self.start, *NEGOTIATE, *more)
            self.castor.validate(url, "casuser", {"mail": "casuser@example.org", "clientName": NAME})
            assert self._has_session(), "a ticket, but no session"
        return "signed in as the owner of the Kerberos ticket, also where the browser sent another name"

    def no_ticket(self) -> str:
        status, url = self._new_browser(self.start, *FORGED)
        assert status == 401 and not self._has_session(), f"not refused: {status} at {url}"
        self.castor.sign_in_with_password()
        return "a forged header without a ticket gave no session, and passwords worked"

    def past_apache(self) -> str:
        secret = ["--header", f"Castor-Proxy-Secret: {self.secret}"]

        def signs_in(site: str, path: str, *more: str) -> bool:
            # The browser begins as usual, and leaves the way where it would come to Apache.
            _, url = self._new_browser(self.start)
            query = url.partition("?")[2]
            jar = (line.split("\t") for line in (HOME / "cookies").read_text().splitlines())
            cookies = "; ".join(f"{cookie[5]}={cookie[6]}" for cookie in jar if len(cookie) == 7)
            headers = ["--header", f"Cookie: {cookies}", "--header", "X-Forwarded-Proto: https", *FORGED, *more]
            answer = run(
                "curl", "--silent", "--include", "--cacert", self.castor.authorities, *headers, site + path + query
            )
            return "ticket=ST-" in answer or re.search(r"(?i)set-cookie: \S*TGC=[^;]", answer) is not None

        path = f"/login/{NAME}?"
        assert signs_in(self.node, path, *secret), "even what Apache sends does not count, so a refusal shows nothing"
        assert not signs_in(self.node, path), "it counts without the secret"
        assert not signs_in(self.node, path, "--header", f"Castor-Proxy-Secret: {'0' * 64}"), "any secret counts"
        assert not signs_in(self.node, path, *secret, "--interface", "127.0.0.2"), "it counts from another address"
        assert not signs_in(self.castor.url, f"/login?client_name={NAME}&", *secret), "it counts at another path"
        return "a header past Apache gave no session: without the secret, from another address, at another path"

    def _new_browser(self, url: str, *more: str) -> tuple[int, str]:
        (HOME / "cookies").write_text("")
        return self._curl(url, *more)

    def _curl(self, url: str, *more: str) -> tuple[int, str]:
        """The status and the address of the last page."""
        jar = ["--cookie", str(HOME / "cookies"), "--cookie-jar", str(HOME / "cookies")]
        output = [
            "--silent",
            "--show-error",
            "--output",
            str(HOME / "page"),
            "--write-out",
            "%{http_code} %{url_effective}",
        ]
        command = ["curl", "--location", "--cacert", str(self.castor.authorities), *jar, *output, *more, url]
        status, last = run(*command, environment=ENVIRONMENT).split()
        return int(status), last

    def _has_session(self) -> bool:
        return "ticket=" in self._curl(self.castor.login + "&gateway=true")[1]

    def _start_kdc(self) -> None:
        address = f"127.0.0.1:{free_port()}"
        (HOME / "krb5.conf").write_text(
            f"""
            [libdefaults]
            default_realm = EXAMPLE.EDU
            dns_lookup_kdc = false
            dns_canonicalize_hostname = false
            qualify_shortname = ""
            [realms]
            EXAMPLE.EDU = {{
              kdc = {address}
              kdc_listen = {address}
              kdc_tcp_listen = {address}
              database_name = {HOME}/principals
              key_stash_file = {HOME}/stash
            }}
            [logging]
            kdc = STDERR
            """.replace("\n            ", "\n")
        )
        run("kdb5_util", "create", "-s", "-P", self.secret, environment=ENVIRONMENT)
        for principal, keytab in (("casuser", "casuser.keytab"), ("HTTP/localhost", "http.keytab")):
            run("kadmin.local", "addprinc", "-randkey", principal, environment=ENVIRONMENT)
            run("kadmin.local", "ktadd", "-k", HOME / keytab, principal, environment=ENVIRONMENT)
        kdc = Program("kdc", ["krb5kdc", "-n"], ENVIRONMENT)
        self.running.callback(kdc.stop)
        until(f"the KDC runs; see {kdc.log}", lambda: "commencing operation" in kdc.log.read_text())
        run("kinit", "-k", "-t", HOME / "casuser.keytab", "casuser", environment=ENVIRONMENT)

    def _start_apache(self) -> None:
        port = free_port()
        manual = (ROOT / "docs/operating/upstream.md").read_text().split("```apache\n")[1].split("```")[0]
        lines = [
            *(f"LoadModule {name}_module /usr/lib/apache2/modules/mod_{name}.so" for name in MODULES),
            f'ServerRoot "{HOME}"\nPidFile httpd.pid\nErrorLog /dev/stderr',
            f"ServerName localhost\nListen 127.0.0.1:{port}",
            f"ProxyPreserveHost On\nProxyPass /cas {self.node}",
            manual.replace("/etc/apache2", str(HOME)).replace("THE-SECRET", self.secret),
        ]
        (HOME / "httpd.conf").write_text("\n".join(lines))
        apache = Program("apache", ["apache2", "-X", "-f", str(HOME / "httpd.conf")], ENVIRONMENT)
        self.running.callback(apache.stop)
        apache.wait_for(f"http://127.0.0.1:{port}/cas/login", self.castor.authorities)
        nginx = self.castor.cluster.folder / "nginx"
        location = f"location = /cas/login/{NAME} {{ proxy_pass http://127.0.0.1:{port}; }}\n    location /cas/ {{"
        (nginx / "nginx.conf").write_text((nginx / "nginx.conf").read_text().replace("location /cas/ {", location))
        os.kill(int((nginx / "nginx.pid").read_text()), signal.SIGHUP)
        until(
            "nginx passes the path to Apache",
            lambda: self.castor.get(f"{self.castor.url}/login/{NAME}").status_code == 401,
        )
