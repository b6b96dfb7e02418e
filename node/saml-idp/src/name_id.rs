//! Computes the `NameID` by which an SP knows a user.
//!
//! It depends only on the session, the service definition, the request, and the replicated
//! persistent ids that were imported from another IdP. Any node can therefore compute it again at
//! logout.

use std::cell::LazyCell;

use castor_proto::ticket::TicketKey;
use castor_saml::message::NameId;

use crate::SamlIdp;
use crate::issuer::SamlIssuer;
use crate::sp::SamlSp;
use castor_cluster::documents::name_ids;
use castor_config::Config;
use castor_services::saml::NameIdQualifier;
use castor_user::name::to_nfc;
use castor_user::{UserKey, UserName};

/// Context strings for BLAKE3 key derivation. The input is the session key, which only the nodes
/// know.
const TRANSIENT_ID_CONTEXT: &str = "castor 2026 saml transient name v1";
const SESSION_INDEX_CONTEXT: &str = "castor 2026 saml session index v1";

pub(crate) const TRANSIENT_FORMAT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:transient";
pub(crate) const PERSISTENT_FORMAT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent";
const REQUESTABLE_FORMATS: [&str; 6] = [
    TRANSIENT_FORMAT,
    PERSISTENT_FORMAT,
    "urn:oasis:names:tc:SAML:2.0:nameid-format:kerberos",
    "urn:oasis:names:tc:SAML:1.1:nameid-format:emailAddress",
    "urn:oasis:names:tc:SAML:1.1:nameid-format:X509SubjectName",
    "urn:oasis:names:tc:SAML:1.1:nameid-format:WindowsDomainQualifiedName",
];
/// The transient format of Shibboleth for SAML 1. Metadata for both versions still lists it.
const SHIBBOLETH_FORMAT: &str = "urn:mace:shibboleth:1.0:nameIdentifier";
/// Formats in an SP's metadata that are ignored, because they need more than a plain value or are
/// not for SAML 2.
const UNSUPPORTED_FORMATS: [&str; 3] = [
    "urn:oasis:names:tc:SAML:2.0:nameid-format:encrypted",
    "urn:oasis:names:tc:SAML:2.0:nameid-format:entity",
    SHIBBOLETH_FORMAT,
];

/// Why an SP cannot have the NameID format that it requests.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum NameIdFormatError {
    #[error("Castor does not know this format; set requiredNameIdFormat")]
    Unknown,
    #[error(
        "its metadata lists only the transient format; add this one there, or set requiredNameIdFormat"
    )]
    OnlyTransient,
    #[error(
        "its definition allows only transient and persistent NameIDs; give it a definition of its own"
    )]
    OnlyOpaque,
}

/// Maps a legacy URN, or one with the wrong SAML version, to the standard format. Many products
/// send these.
fn standard_format(format: &str) -> Option<&'static str> {
    let legacy = is_same_format(format, SHIBBOLETH_FORMAT).then_some(TRANSIENT_FORMAT);
    legacy.or_else(|| {
        REQUESTABLE_FORMATS
            .into_iter()
            .find(|standard| is_same_format(standard, format))
    })
}

/// Compares two format URNs, ignoring case and the SAML version.
fn is_same_format(a: &str, b: &str) -> bool {
    a.eq_ignore_ascii_case(b) || format_suffix(a).is_some_and(|a| format_suffix(b) == Some(a))
}

/// Returns the last part of a standard format URN, in lower case.
fn format_suffix(format: &str) -> Option<String> {
    let format = format.trim().to_ascii_lowercase();
    let (version, rest) = format
        .strip_prefix("urn:oasis:names:tc:saml:")?
        .split_once(':')?;
    // SAML 1.0 used `assertion#` instead of `nameid-format:`.
    let name = rest
        .strip_prefix("nameid-format:")
        .or(rest.strip_prefix("assertion#"))?;
    ["1.0", "1.1", "2.0"]
        .contains(&version)
        .then(|| name.to_owned())
}

/// Derives the `SessionIndex` by which an SP identifies a session, including in logout requests.
pub(crate) fn session_index(session: &TicketKey, entity_id: &str) -> String {
    derive_id(SESSION_INDEX_CONTEXT, session, entity_id)
}

fn derive_id(context: &str, session: &TicketKey, entity_id: &str) -> String {
    let mut hasher = blake3::Hasher::new_derive_key(context);
    hasher.update(&session.0);
    hasher.update(entity_id.as_bytes());
    let mut id = [0; 16];
    hasher.finalize_xof().fill(&mut id);
    format!("_{:032x}", u128::from_be_bytes(id))
}

/// The possible `NameID` values of a user at one SP. The format selects among them.
pub(crate) struct NameIdCandidates<'a> {
    /// The user name according to the service definition. `None` if there is no stable one.
    pub(crate) username: Option<String>,
    /// Looked up lazily, because most SPs do not need it.
    imported: LazyCell<Option<String>, Box<dyn FnOnce() -> Option<String> + 'a>>,
}

impl NameIdCandidates<'_> {
    /// Returns the persistent id that was imported from another IdP.
    pub(crate) fn imported_id(&self) -> Option<&str> {
        self.imported.as_deref()
    }
}

impl SamlIdp {
    /// Returns the user name under which this user's `NameID` was imported, if it differs in case.
    pub(crate) fn find_case_conflict(
        &self,
        config: &Config,
        entity_id: &str,
        user: &UserName,
    ) -> Option<String> {
        if config.authn.is_case_sensitive() {
            return None;
        }
        let documents = self.inner.resolver.documents();
        let key = user.key();
        let document = name_ids::find_shard(&documents.versions().read(), key.as_str())?;
        name_ids::find_owner(&document, entity_id, key.as_str())
            .filter(|owner| *owner != to_nfc(user.as_str()))
    }

    /// Creates the candidates for a user at an SP. The caller sets `username`.
    pub(crate) fn name_id_candidates<'a>(
        &'a self,
        config: &Config,
        entity_id: &'a str,
        user: &'a str,
    ) -> NameIdCandidates<'a> {
        let is_case_sensitive = config.authn.is_case_sensitive();
        let lookup = move || {
            let documents = self.inner.resolver.documents();
            let (exact_name, key) = (to_nfc(user), UserKey::new(user));
            let document = name_ids::find_shard(&documents.versions().read(), key.as_str())?;
            let exact_name = is_case_sensitive.then_some(&*exact_name);
            name_ids::find_name_id(&document, entity_id, key.as_str(), exact_name)
        };
        NameIdCandidates {
            username: None,
            imported: LazyCell::new(Box::new(lookup)),
        }
    }
}

impl SamlSp {
    /// Returns the string under which the SSO session records this SP. It includes a non-default
    /// `NameID` format, because the logout request must use the same format.
    pub(crate) fn service_url(&self, format: &str) -> String {
        let entity_id = &self.metadata.entity_id;
        if self.default_format() == format {
            entity_id.clone()
        } else {
            format!("{entity_id}#{format}")
        }
    }

    /// Splits the result of `service_url` into the entity id and the format.
    pub(crate) fn parse_service_url(url: &str) -> (&str, Option<&str>) {
        match url.split_once("#urn:") {
            Some((entity_id, _)) => (entity_id, url.get(entity_id.len() + 1..)),
            None => (url, None),
        }
    }

    /// Selects the format. The service definition takes precedence, then the request, then the
    /// metadata.
    pub(crate) fn select_name_id_format(
        &self,
        requested: Option<&str>,
    ) -> Result<String, NameIdFormatError> {
        let default = self.default_format();
        let is_negotiable = self.settings.name_id.format.is_none();
        // Match the suffix, because some SPs put version 2.0 into this URN.
        let is_unspecified = |requested: &str| {
            requested
                .to_ascii_lowercase()
                .ends_with(":nameid-format:unspecified")
        };
        let requested = requested.filter(|requested| is_negotiable && !is_unspecified(requested));
        let selected = match requested {
            None => default,
            Some(requested) if requested == default || REQUESTABLE_FORMATS.contains(&requested) => {
                requested
            }
            // Use the spelling from the SP's own metadata, which it recognizes.
            Some(requested) if is_same_format(requested, default) => default,
            Some(requested) => standard_format(requested).unwrap_or(requested),
        };
        // Anyone can forge an unsigned request, so a request must not obtain the user name for an
        // SP that lists only the transient format.
        let listed = &self.metadata.name_id_formats;
        let only_transient = !listed.is_empty()
            && listed
                .iter()
                .all(|format| is_same_format(format, TRANSIENT_FORMAT));
        if selected == default
            || (!only_transient && self.requestable_formats().contains(&selected))
        {
            Ok(selected.to_owned())
        } else if !REQUESTABLE_FORMATS.contains(&selected) {
            Err(NameIdFormatError::Unknown)
        } else if self.requestable_formats().contains(&selected) {
            Err(NameIdFormatError::OnlyTransient)
        } else {
            Err(NameIdFormatError::OnlyOpaque)
        }
    }

    fn requestable_formats(&self) -> &'static [&'static str] {
        if self.settings.name_id.is_opaque {
            &[TRANSIENT_FORMAT, PERSISTENT_FORMAT]
        } else {
            &REQUESTABLE_FORMATS
        }
    }

    /// Returns the format of an earlier `NameID`, given the one that `parse_service_url` found.
    pub(crate) fn issued_format(&self, recorded: Option<&str>) -> String {
        recorded.unwrap_or_else(|| self.default_format()).to_owned()
    }

    /// Returns the format for a request that specifies none.
    fn default_format(&self) -> &str {
        if let Some(required) = &self.settings.name_id.format {
            return required;
        }
        let listed = || self.metadata.name_id_formats.iter().map(String::as_str);
        let is_requestable = |format: &&str| self.requestable_formats().contains(format);
        let supported = if self.settings.name_id.is_opaque {
            listed()
                .find(is_requestable)
                .or_else(|| listed().filter_map(standard_format).find(is_requestable))
        } else {
            listed().find(|format| {
                !UNSUPPORTED_FORMATS
                    .iter()
                    .any(|other| is_same_format(format, other))
            })
        };
        // Normalize the transient format. With any other spelling, the value would be the user
        // name.
        let stable = supported.filter(|format| !is_same_format(format, TRANSIENT_FORMAT));
        stable.unwrap_or(TRANSIENT_FORMAT)
    }

    /// Builds the user's `NameID` in this format.
    pub(crate) fn name_id(
        &self,
        issuer: &SamlIssuer,
        session: &TicketKey,
        names: &NameIdCandidates<'_>,
        format: String,
    ) -> NameId {
        match self.stable_id(names, &format) {
            Some(name) => self.qualified_name_id(issuer, name.to_owned(), format),
            // A user without a stable id also gets the transient format, so that the SP does not
            // treat the value as stable.
            None => {
                let name = derive_id(TRANSIENT_ID_CONTEXT, session, &self.metadata.entity_id);
                self.qualified_name_id(issuer, name, TRANSIENT_FORMAT.to_owned())
            }
        }
    }

    /// Returns the value for this format, or `None` if it differs for each session.
    pub(crate) fn stable_id<'n>(
        &self,
        names: &'n NameIdCandidates<'_>,
        format: &str,
    ) -> Option<&'n str> {
        let uses_username = self.settings.name_id.transient_is_user_name;
        match format {
            TRANSIENT_FORMAT if !uses_username => None,
            PERSISTENT_FORMAT => names.imported_id().or(names.username.as_deref()),
            _ => names.username.as_deref(),
        }
    }

    /// Builds a `NameID` from a value, with the configured qualifiers.
    pub(crate) fn qualified_name_id(
        &self,
        issuer: &SamlIssuer,
        value: String,
        format: String,
    ) -> NameId {
        let settings = &self.settings.name_id;
        NameId {
            value,
            format: Some(format),
            name_qualifier: resolve_qualifier(&settings.qualifier, &self.idp_entity_id(issuer)),
            sp_name_qualifier: resolve_qualifier(&settings.sp_qualifier, &self.metadata.entity_id),
        }
    }
}

pub(crate) fn resolve_qualifier(setting: &NameIdQualifier, entity_id: &str) -> Option<String> {
    match setting {
        NameIdQualifier::EntityId => Some(entity_id.to_owned()),
        NameIdQualifier::Omitted => None,
        NameIdQualifier::Text(text) => Some(text.clone()),
    }
}
