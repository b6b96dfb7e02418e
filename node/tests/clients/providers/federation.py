"""A federation whose one member is Keycloak: a discovery service, and signed metadata on demand (MDQ)."""

import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from html import escape
from urllib.parse import parse_qsl, unquote, urlencode, urlsplit
from xml.etree import ElementTree

from .browser import Browser, before
from .castor import Castor, Check
from .keycloak import Keycloak
from .programs import FOLDER, Site, make_key, run
from .through_keycloak import key_files

NAME, TITLE = "federation", "Another institution"
SIGNER, KEY = FOLDER / "signer.pem", FOLDER / "signer.key"
DISCOVERY = "urn:oasis:names:tc:SAML:profiles:SSO:idp-discovery-protocol"
SCOPE = """<md:Extensions>
<shibmd:Scope xmlns:shibmd="urn:mace:shibboleth:metadata:1.0" regexp="false">member.example</shibmd:Scope>
</md:Extensions>"""
SIGNATURE = """<Signature xmlns="http://www.w3.org/2000/09/xmldsig#"><SignedInfo>
<CanonicalizationMethod Algorithm="http://www.w3.org/2001/10/xml-exc-c14n#"/>
<SignatureMethod Algorithm="http://www.w3.org/2001/04/xmldsig-more#rsa-sha256"/>
<Reference URI="#entity"><Transforms>
<Transform Algorithm="http://www.w3.org/2000/09/xmldsig#enveloped-signature"/>
<Transform Algorithm="http://www.w3.org/2001/10/xml-exc-c14n#"/>
</Transforms><DigestMethod Algorithm="http://www.w3.org/2001/04/xmlenc#sha256"/><DigestValue/></Reference>
</SignedInfo><SignatureValue/></Signature>"""


class Federation(Site):
    def __init__(self, castor: Castor, keycloak: Keycloak) -> None:
        super().__init__()
        self.castor, self.keycloak = castor, keycloak
        self.entities: dict[str, str] = {}
        # What the discovery service lists. The metadata has no stranger, and was changed after signing for the forger.
        self.listed = {"Member": keycloak.realm, "Stranger": f"{self.url}/stranger", "Forger": f"{self.url}/forger"}

    def checks(self) -> Iterator[Check]:
        make_key(KEY, SIGNER)
        member = signed(self.castor.get(f"{self.keycloak.realm}/protocol/saml/descriptor").text)
        forger = member.replace(f'entityID="{self.keycloak.realm}"', f'entityID="{self.listed["Forger"]}"')
        self.entities = {self.listed["Member"]: member, self.listed["Forger"]: forger}
        keys = f"""saml.metadata_url = "{self.url}/entities/{{0}}"
            saml.signer_file = "{SIGNER}"
            saml.discovery_url = "{self.url}/ds"
            {key_files()}
            user = "subject-id"
            lower_case = true
            account = "none"
            attributes = {{ mail = "mail" }}"""
        self.castor.add_provider(NAME, TITLE, keys)
        self.keycloak.import_client(NAME)
        yield from (self.member, self.foreign_scope, self.no_member)

    def member(self) -> str:
        page = self.keycloak.sign_in(self._choose("Member"), "ada")
        self.castor.validate(page, "a1815@member.example", {"mail": "ada@mail.example", "clientName": NAME})
        return "signed in at the institution that was chosen at the discovery service"

    def foreign_scope(self) -> str:
        browser = self._choose("Member")
        page = self.keycloak.sign_in(browser, "eve")
        assert page.url.startswith(self.castor.url) and not self.castor.has_session(browser), f"not refused: {page}"
        return "a name with a foreign scope was refused"

    def no_member(self) -> str:
        for institution in ("Stranger", "Forger"):
            browser = self.castor.choose(TITLE)
            page = browser.click(institution, before(self.keycloak.url))
            assert page.url.startswith(self.castor.url) and not browser.stopped_at, f"{institution} counts: {page}"
        return "nobody was sent to an institution without metadata, or with a wrong signature"

    def answer(self, path: str, posted: str) -> tuple[int, str, str]:
        url = urlsplit(path)
        if url.path == "/ds":
            return self._discovery(dict(parse_qsl(url.query)))
        entity = self.entities.get(unquote(url.path.removeprefix("/entities/")))
        return (200, "application/samlmetadata+xml", entity) if entity else (404, "text/plain", "no such entity")

    def _discovery(self, query: dict[str, str]) -> tuple[int, str, str]:
        """Like the real ones, it sends people back only to an address in the service's metadata."""
        metadata = ElementTree.fromstring(self.castor.get(f"{self.castor.url}/sp/{NAME}/metadata").content)
        allowed = [one.attrib["Location"].split("?")[0] for one in metadata.iter(f"{{{DISCOVERY}}}DiscoveryResponse")]
        back = query.get("return", "")
        if query.get("entityID") != metadata.get("entityID") or back.split("?")[0] not in allowed:
            return 400, "text/plain", f"Castor's metadata does not allow {query}"
        back += "&" if "?" in back else "?"
        parameter = query.get("returnIDParam", "entityID")
        links = [
            f'<a href="{escape(back + urlencode({parameter: id}))}">{name}</a>' for name, id in self.listed.items()
        ]
        return 200, "text/html", "<br>".join(links)

    def _choose(self, institution: str) -> Browser:
        browser = self.castor.choose(TITLE)
        browser.click(institution)
        return browser


def signed(metadata: str) -> str:
    """Keycloak's metadata as a federation publishes it: with a scope, an end and a signature."""
    end = f"{datetime.now(UTC) + timedelta(days=7):%Y-%m-%dT%H:%M:%SZ}"
    metadata = re.sub(r"(<md:EntityDescriptor [^>]*)>", rf'\1 ID="entity" validUntil="{end}">{SIGNATURE}', metadata)
    file = FOLDER / "member.xml"
    file.write_text(re.sub(r"<md:IDPSSODescriptor [^>]*>", rf"\g<0>{SCOPE}", metadata))
    return run("xmlsec1", "--sign", "--privkey-pem", KEY, "--id-attr:ID", "EntityDescriptor", file)
