"""Users who log in, with and without TOTP, and a service that validates their tickets. No request is retried."""

import base64
import hmac
import http.client
import json
import random
import re
import ssl
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from html import unescape
from itertools import cycle
from pathlib import Path
from urllib.parse import urlencode, urlsplit

PASSWORD = "correct horse battery"
SERVICE = "https://app.example.org/"
DEFINITION = json.dumps({"@class": "org.apereo.cas.services.CasRegisteredService", "serviceId": SERVICE, "name": "app", "id": 1})
# A code works once, so each of them logs in less often than every 30 s. Replays also count against a user's rate limit.
MFA_USERS = [f"mfa{number}" for number in range(600)]
SETTINGS = f"[factors]\ndemanded_of = {json.dumps(MFA_USERS)}\n"
NO_SESSION = "FAILED: session lost"
SECRET = "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP"
DEVICES = json.dumps([{"username": user, "secretKey": SECRET, "name": "phone"} for user in MFA_USERS])


def make_users_file(password_hash: str) -> str:
    users = "".join(f'[[user]]\nname = "{name}"\npassword = "{password_hash}"\n' for name in [*MFA_USERS, "plain", "large"])
    return users + f"[user.attributes]\ngroups = {json.dumps([f'{number:0200}' for number in range(130)])}\n"


def make_code() -> str:
    digest = hmac.digest(base64.b32decode(SECRET), int(time.time() // 30).to_bytes(8, "big"), "sha1")
    offset = digest[-1] & 15
    return f"{(int.from_bytes(digest[offset : offset + 4], 'big') & 0x7FFFFFFF) % 1_000_000:06}"


class Browser:
    def __init__(self, url: str, ca_file: Path, pod: str = "") -> None:
        """With the address of a pod, it takes the place of the proxy."""
        self.url, self.pod = urlsplit(url), pod
        self.tls = ssl.create_default_context(cafile=ca_file)
        self.address = f"127.1.{random.randrange(256)}.{random.randrange(1, 255)}" if self.url.hostname == "10.244.0.1" else ""
        self.cookies: dict[str, str] = {}

    def send(self, path: str, form: dict[str, str] | None = None) -> tuple[int, str]:
        """The status, and the page or the target of the redirect."""
        headers = {"Host": self.url.netloc, "Cookie": "; ".join(f"{name}={value}" for name, value in self.cookies.items())}
        if self.pod:
            connection = http.client.HTTPConnection(self.pod, 8443, timeout=3)
            headers |= {"X-Forwarded-For": self.address, "X-Forwarded-Proto": "https"}
        else:
            connection = http.client.HTTPSConnection(self.url.netloc, context=self.tls, timeout=20, source_address=(self.address, 0))
        if form:
            headers |= {"Content-Type": "application/x-www-form-urlencoded", "Origin": f"https://{self.url.netloc}"}
        try:
            connection.request("POST" if form else "GET", self.url.path + path, urlencode(form) if form else None, headers)
            answer = connection.getresponse()
            for cookie in answer.headers.get_all("set-cookie", []):
                name, _, value = cookie.split(";")[0].partition("=")
                self.cookies[name] = value
            return answer.status, answer.getheader("location") or answer.read().decode()
        except (OSError, http.client.HTTPException) as error:
            return 0, str(error)
        finally:
            connection.close()

    def submit(self, page: str, typed: dict[str, str]) -> tuple[int, str]:
        hidden = {name: unescape(value) for name, value in re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', page)}
        return self.send("/login?" + urlencode({"service": SERVICE}), hidden | typed)

    def log_in(self, user: str, code: str = "") -> str:
        """Returns "login", or what failed."""
        status, page = self.send("/login?" + urlencode({"service": SERVICE}))
        if status == 200:
            status, page = self.submit(page, {"username": user, "password": PASSWORD})
        if user not in MFA_USERS:
            return "login" if "ticket=" in page else f"FAILED login: {status}"
        if 'name="code"' not in page:
            return f"FAILED login: {status}"
        status, page = self.submit(page, {"code": code or make_code()})
        # A user without recovery codes gets a notice before the service.
        return "code" if self.cookies.get("TGC") else f"FAILED code: {status} {re.findall('(?s)id=.failure.*?<p>(.*?)</p>', page)}"

    def visit(self) -> str:
        """Gets a ticket by SSO, and validates it."""
        status, target = self.send("/login?" + urlencode({"service": SERVICE}))
        if "ticket=" not in target:
            return NO_SESSION if status == 200 else f"FAILED ticket: {status}"
        status, answer = self.send("/p3/serviceValidate?" + urlencode({"service": SERVICE, "ticket": target.split("ticket=")[1]}))
        return "validation" if "authenticationSuccess" in answer else f"FAILED validation: {status} {' '.join(answer.split())[-200:]}"


class Users:
    """Browsers with sessions."""

    def __init__(self, url: str, ca_file: Path, list_pods: Callable[[], list[str]] = list) -> None:
        self.url, self.ca_file, self.list_pods = url, ca_file, list_pods
        self.replays = 0
        self.ended_cookies: list[dict[str, str]] = []
        self.mfa_users = cycle(MFA_USERS)
        self.browsers = [Browser(url, ca_file) for _ in range(12)]
        assert {browser.log_in("plain") for browser in self.browsers} == {"login"}

    def check_sessions(self) -> None:
        outcomes = Counter(browser.visit() for browser in self.browsers)
        assert set(outcomes) == {"validation"}, outcomes
        for cookies in self.ended_cookies:
            for pod in self.list_pods() or [""]:
                browser = Browser(self.url, self.ca_file, pod)
                browser.cookies = dict(cookies)
                assert (outcome := browser.visit()) == NO_SESSION, f"after a logout: {outcome}"

    def end_session(self) -> None:
        """Logs one browser out, but keeps its cookie."""
        browser = self.browsers.pop(0)
        self.ended_cookies.append(dict(browser.cookies))
        assert browser.send("/logout")[0] == 200

    def log_in_and_replay(self, user: str) -> str:
        """Logs in through the proxy, and then tries the same code at every pod."""
        code = make_code()
        outcome = Browser(self.url, self.ca_file).log_in(user, code)
        pods = self.list_pods() if outcome == "code" else []
        for pod in random.sample(pods, len(pods)):
            replay = Browser(self.url, self.ca_file, pod).log_in(user, code)
            if replay == "code":
                return "FAILED: code accepted twice"
            self.replays += replay.startswith("FAILED code: 401")
        return outcome

    @contextmanager
    def under_load(self, with_codes: bool = True) -> Iterator[None]:
        """Five tickets and one TOTP login a second, of which none may fail."""
        outcomes: list[str] = []
        stop = threading.Event()
        browsers, names = cycle(self.browsers), self.mfa_users if with_codes else cycle(["plain"])

        def repeat(pause: float, action: Callable[[], str]) -> None:
            while not stop.wait(pause):
                began = time.time()
                outcomes.append(outcome := action())
                if outcome.startswith("FAILED"):
                    print(f"  {time.strftime('%T', time.gmtime(began))}, after {time.time() - began:.1f} s: {outcome}")

        threads = [
            threading.Thread(target=repeat, args=(0.2, lambda: next(browsers).visit())),
            threading.Thread(target=repeat, args=(1.0, lambda: self.log_in_and_replay(next(names)))),
        ]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join()
            print("  load:", dict(Counter(outcomes)), "replays refused so far:", self.replays)
        assert self.replays or not with_codes
        assert outcomes and not any(outcome.startswith("FAILED") for outcome in outcomes)
        self.check_sessions()
