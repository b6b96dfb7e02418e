"""Writes signatures.txt: one entity, signed by xmlsec1 in each usual form. An empty line separates the documents."""

import subprocess
from pathlib import Path

HERE = Path(__file__).parent
METADATA = "urn:oasis:names:tc:SAML:2.0:metadata"
EXCLUSIVE = "http://www.w3.org/2001/10/xml-exc-c14n#"
INCLUSIVE = "http://www.w3.org/TR/2001/REC-xml-c14n-20010315"
INCLUSIVE_11 = "http://www.w3.org/2006/12/xml-c14n11"
SHA256 = "xmlenc#sha256"


def sign(uri, form, transform, digest=SHA256, prolog=""):
    identifier = ' ID="_1"' if "_1" in uri else ""
    transform = f'<ds:Transform Algorithm="{transform}"/>' if transform else ""
    text = (
        f'{prolog}<EntityDescriptor xmlns="{METADATA}" xmlns:unused="urn:a" entityID="sp"{identifier}>'
        '<ds:Signature xmlns:ds="http://www.w3.org/2000/09/xmldsig#"><ds:SignedInfo>'
        f'<ds:CanonicalizationMethod Algorithm="{form}"/>'
        '<ds:SignatureMethod Algorithm="http://www.w3.org/2001/04/xmldsig-more#rsa-sha256"/>'
        f'<ds:Reference URI="{uri}"><ds:Transforms>'
        f'<ds:Transform Algorithm="http://www.w3.org/2000/09/xmldsig#enveloped-signature"/>{transform}</ds:Transforms>'
        f'<ds:DigestMethod Algorithm="http://www.w3.org/2001/04/{digest}"/><ds:DigestValue/></ds:Reference>'
        '</ds:SignedInfo><ds:SignatureValue/></ds:Signature><SPSSODescriptor xmlns:unused="urn:b"><!-- a -->'
        '<AssertionConsumerService Binding="urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST" Location="https://sp.example.org/acs"/>'
        '<other xmlns="" xmlns:unused="urn:b"/></SPSSODescriptor></EntityDescriptor>'
    )
    command = ["xmlsec1", "--sign", "--privkey-pem", HERE / "sp.key", "--id-attr:ID", f"{METADATA}:EntityDescriptor", "-"]
    signed = subprocess.run(command, input=text, text=True, stdout=subprocess.PIPE, check=True).stdout
    return signed.split("\n", 1)[1].strip()


STYLE = '<?xml-stylesheet href="a.xsl"?>'
documents = [
    sign("", EXCLUSIVE, EXCLUSIVE),
    sign("", INCLUSIVE, None, prolog=STYLE),
    sign("#_1", INCLUSIVE, INCLUSIVE, "xmlenc#sha512", STYLE),
    sign("#xpointer(/)", INCLUSIVE_11, INCLUSIVE_11 + "#WithComments", "xmldsig-more#sha384"),
    sign("#xpointer(id('_1'))", INCLUSIVE + "#WithComments", EXCLUSIVE + "WithComments", "xmldsig-more#sha224"),
]
(HERE / "signatures.txt").write_text("\n\n".join(documents) + "\n")
