//! The namespaces of SAML and of XML security, with the prefixes that most products write.

use crate::xml::Namespace;

pub const PROTOCOL: Namespace = Namespace::new("saml2p", "urn:oasis:names:tc:SAML:2.0:protocol");
pub const ASSERTION: Namespace = Namespace::new("saml2", "urn:oasis:names:tc:SAML:2.0:assertion");
pub const SIGNATURE: Namespace = Namespace::new("ds", "http://www.w3.org/2000/09/xmldsig#");
pub const ENCRYPTION: Namespace = Namespace::new("xenc", "http://www.w3.org/2001/04/xmlenc#");
pub const ENCRYPTION_11: Namespace = Namespace::new("xenc11", "http://www.w3.org/2009/xmlenc11#");
pub const EXCLUSIVE_C14N: Namespace =
    Namespace::new("ec", "http://www.w3.org/2001/10/xml-exc-c14n#");
/// The Enhanced Client or Proxy profile, for clients other than browsers.
pub const ECP: Namespace = Namespace::new("ecp", "urn:oasis:names:tc:SAML:2.0:profiles:SSO:ecp");
