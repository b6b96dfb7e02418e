"""Keycloak with the realm `people`, and what its administrator does."""

from typing import Any

import requests

from .browser import Browser, Page, Stop, never
from .castor import Castor
from .programs import SMALL_JAVA, TARGET, Program, free_port

HOME = TARGET / "keycloak"
PASSWORD = "only at Keycloak"
USERS = {
    "casuser": {"department": "Physics"},
    "ada": {"eppn": "ada@other.example", "subject": "A1815@member.example"},
    "eve": {"eppn": "eve@foreign.example", "subject": "e1@foreign.example"},
}
# The SAML attribute for each of a user's.
RELEASED = {
    "eppn": "urn:oid:1.3.6.1.4.1.5923.1.1.1.6",
    "subject": "urn:oasis:names:tc:SAML:attribute:subject-id",
    "email": "urn:oid:0.9.2342.19200300.100.1.3",
}
Json = dict[str, Any]


class Keycloak:
    def __init__(self, castor: Castor) -> None:
        self.castor = castor
        port = free_port()
        self.url = f"https://127.0.0.1:{port}"
        self.realm = f"{self.url}/realms/people"
        self.token = ""
        options = {
            "cache": "local",
            "hostname": self.url,
            "http-host": "127.0.0.1",
            "https-port": port,
            "https-certificate-file": castor.certificate.file,
            "https-certificate-key-file": castor.certificate.key,
            "truststore-paths": castor.cluster.says["ca_file"],
        }
        command = [
            str(HOME / "bin/kc.sh"),
            "start",
            "--optimized",
            *(f"--{name}={value}" for name, value in options.items()),
        ]
        environment = {
            "JAVA_OPTS": " ".join(SMALL_JAVA),
            "KC_BOOTSTRAP_ADMIN_USERNAME": "admin",
            "KC_BOOTSTRAP_ADMIN_PASSWORD": PASSWORD,
        }
        self.program = Program("keycloak", command, environment)

    def wait(self) -> None:
        """Waits until it runs, and makes the realm anew. The database stays between runs, because making it is slow."""
        self.program.wait_for(f"{self.url}/realms/master", self.castor.authorities)
        if any(realm["realm"] == "people" for realm in self.admin("GET", "?briefRepresentation=true").json()):
            self.admin("DELETE", "/people")
        users = [
            {
                "id": name,
                "username": name,
                "enabled": True,
                "firstName": name.title(),
                "lastName": "Example",
                "email": f"{name}@mail.example",
                "emailVerified": True,
                "attributes": {key: [value] for key, value in attributes.items()},
                "credentials": [{"type": "password", "value": PASSWORD}],
            }
            for name, attributes in USERS.items()
        ]
        cheap = "hashAlgorithm(pbkdf2-sha256) and hashIterations(1000)"
        self.admin("POST", "", json={"realm": "people", "enabled": True, "passwordPolicy": cheap, "users": users})

    def admin(self, method: str, path: str, **content: Any) -> requests.Response:
        """A request to the administration's API, below /admin/realms."""
        common: Json = {"verify": str(self.castor.authorities), "timeout": 300}

        def ask() -> requests.Response:
            headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
            return requests.request(method, f"{self.url}/admin/realms{path}", headers=headers, **content, **common)

        answer = ask()
        if answer.status_code == 401:
            grant = {"grant_type": "password", "client_id": "admin-cli", "username": "admin", "password": PASSWORD}
            tokens = requests.post(f"{self.url}/realms/master/protocol/openid-connect/token", grant, **common)
            self.token = tokens.json()["access_token"]
            answer = ask()
        assert answer.ok, f"Keycloak refuses {method} {path}: {answer.status_code} {answer.text}"
        return answer

    def add_client(self, client: Json) -> str:
        """The path of the new client in the API."""
        return (
            "/people/clients/" + self.admin("POST", "/people/clients", json=client).headers["location"].split("/")[-1]
        )

    def import_client(self, provider: str) -> str:
        """The same for what *Import client* makes of Castor's metadata, with the attributes of `RELEASED`."""
        metadata = self.castor.get(f"{self.castor.url}/sp/{provider}/metadata")
        assert metadata.ok, f"no metadata, but {Page(metadata)}"
        client = self.admin("POST", "/people/client-description-converter", data=metadata.content).json()
        client["protocolMappers"] = [
            {
                "name": own,
                "protocol": "saml",
                "protocolMapper": "saml-user-attribute-mapper",
                "config": {"user.attribute": own, "attribute.name": name, "attribute.nameformat": "URI Reference"},
            }
            for own, name in RELEASED.items()
        ]
        return self.add_client(client)

    def change_client(self, path: str, attributes: dict[str, str], **members: bool) -> None:
        client = self.admin("GET", path).json() | members
        client["attributes"] |= attributes
        self.admin("PUT", path, json=client)

    def sign_in(self, browser: Browser, user: str, stop: Stop = never) -> Page:
        return browser.type_password(self.url, user, PASSWORD, stop)

    def sign_out(self, browser: Browser) -> Page:
        page = browser.open(f"{self.realm}/protocol/openid-connect/logout")
        assert page.forms, f"Keycloak does not ask whether to sign out: {page}"
        return browser.submit(page.forms[0], {})

    def sessions(self, user: str) -> int:
        return len(self.admin("GET", f"/people/users/{user}/sessions").json())

    def end_sessions(self, user: str) -> None:
        self.admin("POST", f"/people/users/{user}/logout")
