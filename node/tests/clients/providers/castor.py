"""The demo as its operator and an application see it."""

import json
import re
from collections.abc import Callable, Mapping
from pathlib import Path
from urllib.parse import parse_qs, urlencode, urlsplit

import requests
from cluster import Cluster, until

from .browser import Browser, Page, Stop, before, never
from .programs import FOLDER, Certificate, Site

# Returns what it has seen.
Check = Callable[[], str]


class Application(Site):
    """Takes tickets, and remembers the logout requests."""

    def __init__(self) -> None:
        self.logouts: list[str] = []
        super().__init__()

    def answer(self, path: str, posted: str) -> tuple[int, str, str]:
        self.logouts += parse_qs(posted).get("logoutRequest", [])
        return 200, "text/plain", "the application"


class Castor:
    def __init__(self, cluster: Cluster, certificate: Certificate) -> None:
        self.cluster, self.certificate = cluster, certificate
        self.url: str = cluster.says["front"]
        self.authorities = FOLDER / "authorities.pem"
        self.authorities.write_text(Path(cluster.says["ca_file"]).read_text() + certificate.authority.read_text())
        self.application = Application()
        self.service = self.application.url + "/"
        self.login = f"{self.url}/login?{urlencode({'service': self.service})}"
        definition = {
            "@class": "org.apereo.cas.services.CasRegisteredService",
            "id": 1000,
            "name": "Library",
            "serviceId": f"^{re.escape(self.service)}$",
            "evaluationOrder": 1,
            "attributeReleasePolicy": {"@class": "org.apereo.cas.services.ReturnAllAttributeReleasePolicy"},
        }
        (FOLDER / "definition.json").write_text(json.dumps(definition))
        cluster.command("services", "put", str(FOLDER / "definition.json"))
        self._configure(f'[outbound]\nca_file = "{certificate.authority}"')

    def add_provider(self, name: str, title: str, keys: str) -> None:
        """Adds a table, and waits until all nodes have read it by themselves."""
        self._configure(f'[[authn.upstream]]\nname = "{name}"\ntitle = "{title}"\n{keys}')
        pages = [node["url"] + "/login" for node in self.cluster.says["nodes"]]
        until(f"all nodes offer {name}", lambda: all(title in self.get(page).text for page in pages))

    def get(self, url: str) -> requests.Response:
        return requests.get(url, verify=str(self.authorities), timeout=60)

    def browser(self) -> Browser:
        return Browser(self.authorities)

    def choose(self, title: str, stop: Stop = never) -> Browser:
        """A new browser that comes from the application, and follows the link of a provider."""
        browser = self.browser()
        browser.open(self.login)
        browser.click(title, stop)
        return browser

    def validate(self, page: Page | str, user: str, attributes: Mapping[str, object], renew: bool = False) -> str:
        """The ticket with which a way has ended at the application. It must be for this user, with these attributes."""
        url = page if isinstance(page, str) else page.url
        assert url.startswith(self.service + "?ticket="), f"no ticket, but {page}"
        ticket = parse_qs(urlsplit(url).query)["ticket"][0]
        query = {"service": self.service, "ticket": ticket, "format": "JSON"} | ({"renew": "true"} if renew else {})
        answer = self.get(f"{self.url}/p3/serviceValidate?{urlencode(query)}").json()["serviceResponse"]
        success = answer.get("authenticationSuccess", {})
        assert success.get("user") == user, f"not {user}: {answer}"
        for name, value in attributes.items():
            assert success["attributes"].get(name) == [value], f"{name} is not {value}: {answer}"
        return ticket

    def has_session(self, browser: Browser) -> bool:
        page = browser.open(self.login + "&gateway=true", lambda step: not before(self.url)(step))
        assert browser.next_step().url.startswith(self.service), f"not back at the application: {page}"
        return "ticket=" in browser.next_step().url

    def await_sign_out(self, browser: Browser, ticket: str) -> None:
        """Waits until the application knows that the session of this ticket has ended. No node may go on with it."""
        until("the application is told", lambda: any(ticket in logout for logout in self.application.logouts))
        # nginx asks the nodes in turn.
        for _ in self.cluster.says["nodes"]:
            assert not self.has_session(browser), "the session at Castor goes on"

    def sign_in_with_password(self) -> None:
        browser, says = self.browser(), self.cluster.says
        browser.open(self.login)
        self.validate(browser.type_password(self.url, says["username"], says["password"]), says["username"], {})

    def _configure(self, table: str) -> None:
        for node in self.cluster.says["nodes"]:
            with open(node["config"], "a") as file:
                file.write("\n" + "".join(line.strip() + "\n" for line in table.splitlines()))
