"""A browser without scripts that crosses sites: it holds cookies back as real ones do, and can stop on the way."""

from collections.abc import Callable
from dataclasses import dataclass, field
from html.parser import HTMLParser
from http.cookiejar import Cookie
from pathlib import Path
from urllib.parse import urljoin, urlsplit

import requests
from person import MOST_STEPS, seen
from requests.cookies import RequestsCookieJar


@dataclass
class Step:
    """A request that a browser is about to send."""

    url: str
    fields: dict[str, str] | None = None
    """What it posts."""
    comes_from: str = ""
    """The page on which it began."""


@dataclass
class Form:
    action: str
    fields: dict[str, str] = field(default_factory=dict)
    asks_for_password: bool = False


class Page(HTMLParser):
    """The forms, links and words of an answer."""

    def __init__(self, answer: requests.Response) -> None:
        super().__init__()
        self.answer, self.url = answer, answer.url
        self.forms: list[Form] = []
        self.links: dict[str, str] = {}
        """The text of the links by their address."""
        self.words = ""
        self._link = ""
        self.feed(answer.text)

    def __str__(self) -> str:
        return f"{self.answer.status_code} at {self.url.split('?')[0]}: {' '.join(self.words.split())[:400]}"

    def asks_for_password(self, site: str) -> bool:
        return self.url.startswith(site) and any(form.asks_for_password for form in self.forms)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        of = {name: value or "" for name, value in attrs}
        if tag == "a":
            self._link = urljoin(self.url, of.get("href", ""))
        elif tag == "form":
            self.forms.append(Form(urljoin(self.url, of.get("action", ""))))
        elif tag == "input" and self.forms:
            kind = of.get("type", "").lower()
            self.forms[-1].asks_for_password |= kind == "password"
            if kind == "hidden" and "name" in of:
                self.forms[-1].fields[of["name"]] = of.get("value", "")

    def handle_endtag(self, tag: str) -> None:
        if tag == "a":
            self._link = ""

    def handle_data(self, data: str) -> None:
        if self.lasttag not in ("script", "style"):
            self.words += data
        if self._link:
            self.links[self._link] = self.links.get(self._link, "") + data


Stop = Callable[[Step], bool]


def before(site: str) -> Stop:
    return lambda step: step.url.startswith(site)


def never(_: Step) -> bool:
    return False


class Browser:
    """Each way ends at a page, or before the first later step for which `stop` holds."""

    page: Page

    def __init__(self, authorities: Path) -> None:
        self.authorities = authorities
        self.cookies = RequestsCookieJar()
        self.stopped_at: Step | None = None

    def open(self, url: str, stop: Stop = never) -> Page:
        return self.send(Step(url), stop)

    def click(self, text: str, stop: Stop = never) -> Page:
        found = [url for url, says in self.page.links.items() if text in says]
        assert found, f"no link says {text!r}: {self.page}"
        return self.send(Step(found[0], comes_from=self.page.url), stop)

    def submit(self, form: Form, typed: dict[str, str], stop: Stop = never) -> Page:
        return self.send(Step(form.action, form.fields | typed, self.page.url), stop)

    def type_password(self, site: str, username: str, password: str, stop: Stop = never) -> Page:
        assert self.page.asks_for_password(site), f"no login page of {site}, but {self.page}"
        form = next(form for form in self.page.forms if form.asks_for_password)
        return self.submit(form, {"username": username, "password": password}, stop)

    def next_step(self) -> Step:
        assert self.stopped_at, f"it ended too early: {self.page}"
        return self.stopped_at

    def go_on(self) -> Page:
        return self.send(self.next_step())

    def send(self, step: Step, stop: Stop = never) -> Page:
        for _ in range(MOST_STEPS):
            self.page = Page(self._request(step))
            self.stopped_at = following(step, self.page)
            if not self.stopped_at or stop(self.stopped_at):
                return self.page
            step = self.stopped_at
        raise AssertionError(f"sent on for ever, last {seen(self.page.answer)}")

    def _request(self, step: Step) -> requests.Response:
        to, came = urlsplit(step.url), urlsplit(step.comes_from)
        site = (
            "same-origin" if to.netloc == came.netloc else "same-site" if to.hostname == came.hostname else "cross-site"
        )
        headers = {"Accept": "text/html", "Sec-Fetch-Site": site if step.comes_from else "none"}
        posts = step.fields is not None
        if posts:
            headers["Origin"] = f"{came.scheme}://{came.netloc}"
        held_back = {"strict", "lax"} if posts else {"strict"}
        with requests.Session() as session:
            session.trust_env = False
            session.cookies = self.cookies
            request = requests.Request("POST" if posts else "GET", step.url, headers, data=step.fields)
            prepared = session.prepare_request(request)
            if headers["Sec-Fetch-Site"] == "cross-site":
                sent = RequestsCookieJar()
                for cookie in self.cookies:
                    if same_site(cookie) not in held_back:
                        sent.set_cookie(cookie)
                prepared.headers.pop("Cookie", None)
                prepared.prepare_cookies(sent)
            return session.send(prepared, allow_redirects=False, verify=str(self.authorities), timeout=120)


def same_site(cookie: Cookie) -> str:
    return (cookie.get_nonstandard_attr("SameSite") or "lax").lower()


def following(step: Step, page: Page) -> Step | None:
    """Where a page sends the browser by itself."""
    if page.answer.is_redirect:
        fields = step.fields if page.answer.status_code in (307, 308) else None
        return Step(urljoin(page.url, page.answer.headers["location"]), fields, step.comes_from)
    for form in page.forms:
        if form.fields.keys() & {"SAMLRequest", "SAMLResponse"}:
            return Step(form.action, form.fields, page.url)
    return None
