#!/usr/bin/env python3
"""Signs and encrypts response.xml in the ways of identity providers. Needs the programs xmlsec1 and openssl."""
import base64
import pathlib
import re
import subprocess
import tempfile

HERE = pathlib.Path(__file__).parent
DS, XENC = "http://www.w3.org/2000/09/xmldsig#", "http://www.w3.org/2001/04/xmlenc#"
XENC11, EXCLUSIVE = "http://www.w3.org/2009/xmlenc11#", "http://www.w3.org/2001/10/xml-exc-c14n#"
SAML = "urn:oasis:names:tc:SAML:2.0:"
VALUE = "<e:CipherData><e:CipherValue/></e:CipherData>"
MGF1P = f'<e:EncryptionMethod Algorithm="{XENC}rsa-oaep-mgf1p"/>'


def run(*command: object, given: bytes = b"") -> bytes:
    return subprocess.run([str(part) for part in command], input=given, check=True, stdout=subprocess.PIPE).stdout


def part(pattern: str, text: str) -> str:
    return re.findall(pattern, text, re.S)[0]


def sign(text: str, name: str) -> str:
    """Signs the element with this ID."""
    template = (
        f'<Signature xmlns="{DS}"><SignedInfo><CanonicalizationMethod Algorithm="{EXCLUSIVE}"/>'
        '<SignatureMethod Algorithm="http://www.w3.org/2001/04/xmldsig-more#rsa-sha256"/>'
        f'<Reference URI="#{name}"><Transforms><Transform Algorithm="{DS}enveloped-signature"/>'
        f'<Transform Algorithm="{EXCLUSIVE}"><InclusiveNamespaces xmlns="{EXCLUSIVE}" PrefixList="xs"/></Transform>'
        f'</Transforms><DigestMethod Algorithm="{XENC}sha256"/><DigestValue/></Reference></SignedInfo>'
        "<SignatureValue/></Signature>"
    )
    ids = ["--id-attr:ID", f"{SAML}protocol:Response", "--id-attr:ID", f"{SAML}assertion:Assertion"]
    given = text.replace(f"<!--{name}-->", template).encode()
    return run("xmlsec1", "--sign", "--privkey-pem", HERE / "idp.key", *ids, "-", given=given).decode()


def encrypt(text: str, name: str, wrapper: str, cipher: str) -> str:
    """Encrypts the first element of this name. Its prefixes stay declared outside."""
    element = part(f"<saml:{name} .*?</saml:{name}>", text)
    template = (
        f'<e:EncryptedData xmlns:e="{XENC}" Type="{XENC}Element"><e:EncryptionMethod Algorithm="{cipher}"/>'
        f'<KeyInfo xmlns="{DS}"><e:EncryptedKey>{MGF1P}{VALUE}</e:EncryptedKey></KeyInfo>{VALUE}</e:EncryptedData>'
    )
    with tempfile.NamedTemporaryFile("w") as data:
        data.write(text.replace(element, f"<saml:{wrapper}>{element}</saml:{wrapper}>"))
        data.flush()
        key = ["--pubkey-cert-pem", HERE / "sp.crt", "--session-key", "aes-" + part(r"aes(\d+)", cipher)]
        place = ["--xml-data", data.name, "--node-name", f"{SAML}assertion:{name}"]
        return run("xmlsec1", "--encrypt", *key, *place, "-", given=template.encode()).decode()


def with_sha256(text: str) -> str:
    """Encrypts the key anew, in a form that xmlsec1 1.2 lacks."""
    old = part("<e:CipherValue>(.*?)<", text)
    oaep = ["openssl", "pkeyutl", "-inkey", HERE / "sp.key", "-pkeyopt", "rsa_padding_mode:oaep"]
    key = run(*oaep, "-decrypt", given=base64.b64decode(old))
    new = run(*oaep, "-encrypt", "-pkeyopt", "rsa_oaep_md:sha256", "-pkeyopt", "rsa_mgf1_md:sha256", given=key)
    method = (
        f'<e:EncryptionMethod Algorithm="{XENC11}rsa-oaep"><DigestMethod Algorithm="{XENC}sha256"/>'
        f'<MGF xmlns="{XENC11}" Algorithm="{XENC11}mgf1sha256"/></e:EncryptionMethod>'
    )
    return text.replace(old, base64.b64encode(new).decode()).replace(MGF1P, method)


def with_key_beside(text: str) -> str:
    key = part("<e:EncryptedKey>.*?</e:EncryptedKey>", text)
    beside = key.replace("<e:EncryptedKey>", f'<e:EncryptedKey xmlns:e="{XENC}" Id="key">')
    text = text.replace(key, f'<RetrievalMethod Type="{XENC}EncryptedKey" URI="#key"/>')
    return text.replace("</e:EncryptedData>", "</e:EncryptedData>" + beside)


def main() -> None:
    plain = (HERE / "response.xml").read_text()
    signed = sign(plain, "_a")
    name = sign(encrypt(plain, "NameID", "EncryptedID", XENC + "aes128-cbc"), "_a")
    assertion = ("Assertion", "EncryptedAssertion")
    for file, text in {
        "assertion-signed": signed,
        "gcm128-signed": sign(encrypt(plain, *assertion, XENC11 + "aes128-gcm"), "_r"),
        "gcm192-name": with_key_beside(encrypt(name, *assertion, XENC11 + "aes192-gcm")),
        "gcm256-sha256": with_sha256(encrypt(signed, *assertion, XENC11 + "aes256-gcm")),
        "cbc256": encrypt(signed, *assertion, XENC + "aes256-cbc"),
    }.items():
        (HERE / f"response-{file}.xml").write_text(text)


main()
