//! `[saml]`: the SAML 2 identity provider, and fields of SAML 1.1 answers.

use super::schema::section;

section! {
    /// [SAML applications](../operating/saml.md), and the answers at `/samlValidate`.
    pub struct Saml("saml") {
        /// Entity id of the SAML 2 identity provider. By default `http.public_url`, followed by `/idp`. One of these
        /// two keys must be set, because applications compare the addresses in SAML messages.
        entity_id: Option<String> = "", Shared;
        /// Domains that may stand behind the `@` of people's attributes, for the metadata.
        scopes: Vec<String> = "", Shared;
        /// Whether well-known attributes get their official name, such as `urn:oid:0.9.2342.19200300.100.1.3`
        /// for `mail`. Applications that moved from a Shibboleth identity provider expect it.
        oid_names: bool = "false", Shared;
        /// Whether people are [told once what an application learns](../operating/saml.md#tell-people-what-an-application-learns)
        /// about them. `consentPolicy` in a definition counts more.
        attribute_notice: bool = "false", Shared;
        /// `Issuer` of the assertions at `/samlValidate`.
        issuer: String = "localhost", Shared;
        /// `AttributeNamespace` of every attribute in these assertions.
        attribute_namespace: String = "http://www.ja-sig.org/products/cas/", Shared;
    }
}
