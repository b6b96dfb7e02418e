//! The name by which a service knows a user.
//!
//! It follows from the session, the definition and the request, and from the persistent names that another identity provider
//! has given out, which all nodes have. So any node can write it again when the session ends.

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

/// Context strings of BLAKE3's key derivation. The key of a session is known to the nodes alone.
const TRANSIENT_ID_CONTEXT: &str = "castor 2026 saml transient name v1";
const SESSION_INDEX_CONTEXT: &str = "castor 2026 saml session index v1";

pub(crate) const TRANSIENT_FORMAT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:transient";
pub(crate) const PERSISTENT_FORMAT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent";
/// Formats that a request may choose.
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
/// Formats that metadata cannot choose: they need more than a name, or are not for SAML 2.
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

/// The format that is meant by an older name, or by one with another version of SAML in it. Many products write that.
fn standard_format(format: &str) -> Option<&'static str> {
    let legacy = is_same_format(format, SHIBBOLETH_FORMAT).then_some(TRANSIENT_FORMAT);
    legacy.or_else(|| {
        REQUESTABLE_FORMATS
            .into_iter()
            .find(|standard| is_same_format(standard, format))
    })
}

/// Whether two names of formats differ at most in letter case and in the version of SAML.
fn is_same_format(a: &str, b: &str) -> bool {
    a.eq_ignore_ascii_case(b) || format_suffix(a).is_some_and(|a| format_suffix(b) == Some(a))
}

/// The last part of the name of a standard format, in lower case.
fn format_suffix(format: &str) -> Option<String> {
    let format = format.trim().to_ascii_lowercase();
    let (version, rest) = format
        .strip_prefix("urn:oasis:names:tc:saml:")?
        .split_once(':')?;
    // SAML 1.0 had the second form.
    let name = rest
        .strip_prefix("nameid-format:")
        .or(rest.strip_prefix("assertion#"))?;
    ["1.0", "1.1", "2.0"]
        .contains(&version)
        .then(|| name.to_owned())
}

/// What a service calls a session, also in its request to end it.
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

/// The names of a user at one service, from which the format selects.
pub(crate) struct NameIdCandidates<'a> {
    /// The user name that the definition makes; `None` if it makes none that may last.
    pub(crate) username: Option<String>,
    /// The persistent name that another identity provider has given out. Most services never need it.
    imported: LazyCell<Option<String>, Box<dyn FnOnce() -> Option<String> + 'a>>,
}

impl NameIdCandidates<'_> {
    /// The persistent name that another identity provider has given out.
    pub(crate) fn imported_id(&self) -> Option<&str> {
        self.imported.as_deref()
    }
}

impl SamlIdp {
    /// The name for which the user's NameID was imported, if it differs from the user's in case.
    pub(crate) fn find_case_conflict(
        &self,
        config: &Config,
        entity_id: &str,
        user: &UserName,
    ) -> Option<String> {
        if config.authn.is_case_sensitive() {
            return None;
        }
        let (documents, key) = (self.inner.providers.documents()?, user.key());
        let document = name_ids::find_shard(&documents.versions().read(), key.as_str())?;
        name_ids::find_owner(&document, entity_id, key.as_str())
            .filter(|owner| *owner != to_nfc(user.as_str()))
    }

    /// The names of a user at a service, still without the user name.
    pub(crate) fn name_id_candidates<'a>(
        &'a self,
        config: &Config,
        entity_id: &'a str,
        user: &'a str,
    ) -> NameIdCandidates<'a> {
        let case_matters = config.authn.is_case_sensitive();
        let lookup = move || {
            let documents = self.inner.providers.documents()?;
            let (exact_name, key) = (to_nfc(user), UserKey::new(user));
            let document = name_ids::find_shard(&documents.versions().read(), key.as_str())?;
            let exact_name = case_matters.then_some(&*exact_name);
            name_ids::find_name_id(&document, entity_id, key.as_str(), exact_name)
        };
        NameIdCandidates {
            username: None,
            imported: LazyCell::new(Box::new(lookup)),
        }
    }
}

impl SamlSp {
    /// What the session remembers of this service. The format of the name belongs to it if the request chose it,
    /// because the request to log out must use the same.
    pub(crate) fn service_url(&self, format: &str) -> String {
        let entity_id = &self.metadata.entity_id;
        if self.default_format() == format {
            entity_id.clone()
        } else {
            format!("{entity_id}#{format}")
        }
    }

    /// The entity id and the format in such an address.
    pub(crate) fn parse_service_url(url: &str) -> (&str, Option<&str>) {
        match url.split_once("#urn:") {
            Some((entity_id, _)) => (entity_id, url.get(entity_id.len() + 1..)),
            None => (url, None),
        }
    }

    /// The format of the name: the definition decides, then the request, then the metadata.
    pub(crate) fn select_name_id_format(
        &self,
        requested: Option<&str>,
    ) -> Result<String, NameIdFormatError> {
        let default = self.default_format();
        let is_negotiable = self.settings.name_id.format.is_none();
        // Some services write 2.0 in it.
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
            // It gets the spelling of its own metadata, which it knows.
            Some(requested) if is_same_format(requested, default) => default,
            Some(requested) => standard_format(requested).unwrap_or(requested),
        };
        // Anybody can write an unsigned request, so it gets no user name for a service that needs none.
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

    /// The formats that a request may choose.
    fn requestable_formats(&self) -> &'static [&'static str] {
        match self.settings.name_id.is_opaque {
            true => &[TRANSIENT_FORMAT, PERSISTENT_FORMAT],
            false => &REQUESTABLE_FORMATS,
        }
    }

    /// The format of a name that the service has got already, as [`parse_service_url`](Self::parse_service_url) tells it.
    pub(crate) fn issued_format(&self, recorded: Option<&str>) -> String {
        recorded.unwrap_or_else(|| self.default_format()).to_owned()
    }

    /// The format where the request chooses none.
    fn default_format(&self) -> &str {
        if let Some(required) = &self.settings.name_id.format {
            return required;
        }
        let listed = || self.metadata.name_id_formats.iter().map(String::as_str);
        let is_requestable = |format: &&str| self.requestable_formats().contains(format);
        let supported = match self.settings.name_id.is_opaque {
            true => listed()
                .find(is_requestable)
                .or_else(|| listed().filter_map(standard_format).find(is_requestable)),
            false => listed().find(|format| {
                !UNSUPPORTED_FORMATS
                    .iter()
                    .any(|other| is_same_format(format, other))
            }),
        };
        // Under another spelling, a transient name would be the user name.
        let stable = supported.filter(|format| !is_same_format(format, TRANSIENT_FORMAT));
        stable.unwrap_or(TRANSIENT_FORMAT)
    }

    /// The name of a user in this format.
    pub(crate) fn name_id(
        &self,
        issuer: &SamlIssuer,
        session: &TicketKey,
        names: &NameIdCandidates<'_>,
        format: String,
    ) -> NameId {
        match self.stable_id(names, &format) {
            Some(name) => self.qualified_name_id(issuer, name.to_owned(), format),
            // Also for a user who can have no lasting name: the service must not take this one for it.
            None => {
                let name = derive_id(TRANSIENT_ID_CONTEXT, session, &self.metadata.entity_id);
                self.qualified_name_id(issuer, name, TRANSIENT_FORMAT.to_owned())
            }
        }
    }

    /// The name of a user in this format; `None` if each session has another one.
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

    /// A name that is known, with what stands around it.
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
