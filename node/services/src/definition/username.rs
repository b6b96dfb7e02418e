//! Parses `usernameAttributeProvider`.

use zeroize::Zeroizing;

use super::reader::{FieldReader, UnknownKeys};
use super::{ServiceProtocol, is_script, oidc};
use crate::pattern::{MatchMode, Pattern};
use crate::release::{
    PersistentIdGenerator, PseudonymEncoding, UsernameCase, UsernameProvider, UsernameSource,
};

/// Reads the provider. Without one, the service receives the principal's id.
pub(super) fn read(
    fields: &mut FieldReader<'_, '_>,
    protocol: ServiceProtocol,
) -> UsernameProvider {
    let mut username = UsernameProvider::default();
    let Some(mut provider) = fields.object("usernameAttributeProvider") else {
        return username;
    };
    username.source = match provider.short_class().as_str() {
        "DefaultRegisteredServiceUsernameProvider" => UsernameSource::Principal,
        "PrincipalAttributeRegisteredServiceUsernameProvider" => {
            let attribute = provider.required_text("usernameAttribute", 255);
            let attribute = attribute.unwrap_or_default();
            if attribute.contains(',') {
                let message = "names several attributes, so the user name is the principal's id, as in Apereo CAS 6 \
                            (newer versions use the first attribute that has a value); name one";
                provider.warn_at("usernameAttribute", message);
            }
            UsernameSource::Attribute(attribute)
        }
        "AnonymousRegisteredServiceUsernameAttributeProvider" => read_anonymous(&mut provider),
        "StaticRegisteredServiceUsernameProvider" => {
            let value = provider.required_text("value", 255).unwrap_or_default();
            if value.contains("${") || value.contains("#{") || is_script(&value) {
                provider.error_at("value", "expressions are not evaluated; write the name");
            }
            UsernameSource::Static(value)
        }
        // Parsed in the `oidc` module.
        oidc::PAIRWISE_CLASS if protocol == ServiceProtocol::Oidc => {
            provider.ignore_rest();
            return username;
        }
        other => {
            provider.unsupported_class(
                other,
                "supported are Default..., PrincipalAttribute..., Anonymous... and \
                 StaticRegisteredServiceUsernameProvider",
            );
            provider.ignore_rest();
            return username;
        }
    };
    username.case = match provider.text("canonicalizationMode").as_deref() {
        None | Some("NONE") => UsernameCase::AsIs,
        Some("UPPER") => UsernameCase::Upper,
        Some("LOWER") => UsernameCase::Lower,
        Some(_) => {
            provider.error_at("canonicalizationMode", "must be NONE, UPPER or LOWER");
            UsernameCase::AsIs
        }
    };
    username.scope = provider.text("scope");
    username.encrypt = provider.flag("encryptUsername", false);
    // Apereo CAS lets `.` match line ends in this pattern.
    let remove = provider.text("removePattern");
    match remove.map(|source| Pattern::compile(&format!("(?s){source}"), MatchMode::Partial, false))
    {
        Some(Ok(pattern)) => username.remove = Some(pattern),
        Some(Err(e)) => provider.error_at("removePattern", &e.to_string()),
        None => {}
    }
    provider.finish(UnknownKeys::Reject);
    username
}

fn read_anonymous(provider: &mut FieldReader<'_, '_>) -> UsernameSource {
    let Some(mut generator) = provider.object("persistentIdGenerator") else {
        provider.error_at(
            "persistentIdGenerator",
            "is required, with a salt: a random one would differ from node to node",
        );
        return UsernameSource::Principal;
    };
    let class = generator.short_class();
    if class != "ShibbolethCompatiblePersistentIdGenerator" {
        generator.unsupported_class(
            &class,
            "supported is ShibbolethCompatiblePersistentIdGenerator",
        );
        generator.ignore_rest();
        return UsernameSource::Principal;
    }
    let salt = generator.salt();
    let attribute = generator.text("attribute");
    // Apereo CAS has no such member, but institutions that come from Shibboleth need it.
    let encoding = match generator.text("encoding").as_deref() {
        None | Some("BASE64") => PseudonymEncoding::Base64,
        Some("BASE32") => PseudonymEncoding::Base32,
        Some(_) => {
            generator.error_at("encoding", "must be BASE64 or BASE32");
            PseudonymEncoding::Base64
        }
    };
    generator.finish(UnknownKeys::Reject);
    UsernameSource::Anonymous(PersistentIdGenerator {
        salt: Zeroizing::new(salt),
        attribute,
        encoding,
    })
}
