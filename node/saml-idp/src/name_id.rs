//! The name by which a service knows a user.
//!
//! It follows from the session, the definition and the request, and from the persistent names that another identity provider
//! has given out, which all nodes have. So any node can write it again when the session ends.

use std::cell::LazyCell;

use castor_proto::ticket::TicketKey;
use castor_saml::message::NameId;

use crate::Saml;
use crate::application::Application;
use crate::issuer::Issuer;
use castor_cluster::documents::name_ids;
use castor_config::Config;
use castor_services::saml::Qualifier;
use castor_user::name::to_nfc;
use castor_user::{UserKey, UserName};

/// Context strings of BLAKE3's key derivation. The key of a session is known to the nodes alone.
const TRANSIENT: &str = "castor 2026 saml transient name v1";
const SESSION_INDEX: &str = "castor 2026 saml session index v1";

pub(crate) const TRANSIENT_FORMAT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:transient";
pub(crate) const PERSISTENT_FORMAT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent";
/// Formats that a request may choose.
const CHOICE: [&str; 6] = [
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
const IMPOSSIBLE: [&str; 3] = [
    "urn:oasis:names:tc:SAML:2.0:nameid-format:encrypted",
    "urn:oasis:names:tc:SAML:2.0:nameid-format:entity",
    SHIBBOLETH_FORMAT,
];

/// Why an SP cannot have the NameID format that it requests.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum FormatError {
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
fn official(format: &str) -> Option<&'static str> {
    let old = is_same(format, SHIBBOLETH_FORMAT).then_some(TRANSIENT_FORMAT);
    old.or_else(|| CHOICE.into_iter().find(|one| is_same(one, format)))
}

/// Whether two names of formats differ at most in letter case and in the version of SAML.
fn is_same(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other) || short(one).is_some_and(|one| short(other) == Some(one))
}

/// The last part of the name of a standard format, in lower case.
fn short(format: &str) -> Option<String> {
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
pub(crate) fn session_index(session: &TicketKey, application: &str) -> String {
    derived(SESSION_INDEX, session, application)
}

fn derived(context: &str, session: &TicketKey, application: &str) -> String {
    let mut hasher = blake3::Hasher::new_derive_key(context);
    hasher.update(&session.0);
    hasher.update(application.as_bytes());
    let mut id = [0; 16];
    hasher.finalize_xof().fill(&mut id);
    format!("_{:032x}", u128::from_be_bytes(id))
}

/// The names of a user at one service, from which the format selects.
pub(crate) struct Names<'a> {
    /// The user name that the definition makes; `None` if it makes none that may last.
    pub(crate) user: Option<String>,
    /// The persistent name that another identity provider has given out. Most services never need it.
    known: LazyCell<Option<String>, Box<dyn FnOnce() -> Option<String> + 'a>>,
}

impl Names<'_> {
    /// The persistent name that another identity provider has given out.
    pub(crate) fn known(&self) -> Option<&str> {
        self.known.as_deref()
    }
}

impl Saml {
    /// The name for which the user's NameID was imported, if it differs from the user's in case.
    pub(crate) fn find_namesake(
        &self,
        config: &Config,
        entity_id: &str,
        user: &UserName,
    ) -> Option<String> {
        if config.authn.case_matters() {
            return None;
        }
        let (documents, key) = (self.inner.providers.documents()?, user.key());
        let document = name_ids::find(&documents.versions().read(), key.as_str())?;
        name_ids::find_owner(&document, entity_id, key.as_str())
            .filter(|owner| *owner != to_nfc(user.as_str()))
    }

    /// The names of a user at a service, still without the user name.
    pub(crate) fn names<'a>(
        &'a self,
        config: &Config,
        entity_id: &'a str,
        user: &'a str,
    ) -> Names<'a> {
        let case_matters = config.authn.case_matters();
        let known = move || {
            let documents = self.inner.providers.documents()?;
            let (written, person) = (to_nfc(user), UserKey::of(user));
            let document = name_ids::find(&documents.versions().read(), person.as_str())?;
            let written = case_matters.then_some(&*written);
            name_ids::name_in(&document, entity_id, person.as_str(), written)
        };
        Names {
            user: None,
            known: LazyCell::new(Box::new(known)),
        }
    }
}

impl Application {
    /// What the session remembers of this service. The format of the name belongs to it if the request chose it,
    /// because the request to log out must use the same.
    pub(crate) fn address(&self, format: &str) -> String {
        let entity_id = &self.provider.entity_id;
        if self.usual_format() == format {
            entity_id.clone()
        } else {
            format!("{entity_id}#{format}")
        }
    }

    /// The entity id and the format in such an address.
    pub(crate) fn of_address(address: &str) -> (&str, Option<&str>) {
        match address.split_once("#urn:") {
            Some((entity_id, _)) => (entity_id, address.get(entity_id.len() + 1..)),
            None => (address, None),
        }
    }

    /// The format of the name: the definition decides, then the request, then the metadata.
    pub(crate) fn name_format(&self, wanted: Option<&str>) -> Result<String, FormatError> {
        let usual = self.usual_format();
        let is_open = self.terms.name_id.format.is_none();
        // Some services write 2.0 in it.
        let is_inconclusive = |wanted: &str| {
            wanted
                .to_ascii_lowercase()
                .ends_with(":nameid-format:unspecified")
        };
        let wanted = wanted.filter(|wanted| is_open && !is_inconclusive(wanted));
        let chosen = match wanted {
            None => usual,
            Some(wanted) if wanted == usual || CHOICE.contains(&wanted) => wanted,
            // It gets the spelling of its own metadata, which it knows.
            Some(wanted) if is_same(wanted, usual) => usual,
            Some(wanted) => official(wanted).unwrap_or(wanted),
        };
        // Anybody can write an unsigned request, so it gets no user name for a service that needs none.
        let offered = &self.provider.name_id_formats;
        let needs_none =
            !offered.is_empty() && offered.iter().all(|one| is_same(one, TRANSIENT_FORMAT));
        if chosen == usual || (!needs_none && self.choice().contains(&chosen)) {
            Ok(chosen.to_owned())
        } else if !CHOICE.contains(&chosen) {
            Err(FormatError::Unknown)
        } else if self.choice().contains(&chosen) {
            Err(FormatError::OnlyTransient)
        } else {
            Err(FormatError::OnlyOpaque)
        }
    }

    /// The formats that a request may choose.
    fn choice(&self) -> &'static [&'static str] {
        match self.terms.name_id.is_opaque {
            true => &[TRANSIENT_FORMAT, PERSISTENT_FORMAT],
            false => &CHOICE,
        }
    }

    /// The format of a name that the service has got already, as [`of_address`](Self::of_address) tells it.
    pub(crate) fn issued_format(&self, chosen: Option<&str>) -> String {
        chosen.unwrap_or_else(|| self.usual_format()).to_owned()
    }

    /// The format where the request chooses none.
    fn usual_format(&self) -> &str {
        if let Some(required) = &self.terms.name_id.format {
            return required;
        }
        let offered = || self.provider.name_id_formats.iter().map(String::as_str);
        let is_choice = |one: &&str| self.choice().contains(one);
        let possible = match self.terms.name_id.is_opaque {
            true => offered()
                .find(is_choice)
                .or_else(|| offered().filter_map(official).find(is_choice)),
            false => offered().find(|one| !IMPOSSIBLE.iter().any(|other| is_same(one, other))),
        };
        // Under another spelling, a transient name would be the user name.
        let lasting = possible.filter(|one| !is_same(one, TRANSIENT_FORMAT));
        lasting.unwrap_or(TRANSIENT_FORMAT)
    }

    /// The name of a user in this format.
    pub(crate) fn name_id(
        &self,
        issuer: &Issuer,
        session: &TicketKey,
        names: &Names<'_>,
        format: String,
    ) -> NameId {
        match self.lasting_name(names, &format) {
            Some(name) => self.name(issuer, name.to_owned(), format),
            // Also for a user who can have no lasting name: the service must not take this one for it.
            None => {
                let name = derived(TRANSIENT, session, &self.provider.entity_id);
                self.name(issuer, name, TRANSIENT_FORMAT.to_owned())
            }
        }
    }

    /// The name of a user in this format; `None` if each session has another one.
    pub(crate) fn lasting_name<'n>(&self, names: &'n Names<'_>, format: &str) -> Option<&'n str> {
        let is_user = self.terms.name_id.names_user_when_transient;
        match format {
            TRANSIENT_FORMAT if !is_user => None,
            PERSISTENT_FORMAT => names.known().or(names.user.as_deref()),
            _ => names.user.as_deref(),
        }
    }

    /// A name that is known, with what stands around it.
    pub(crate) fn name(&self, issuer: &Issuer, value: String, format: String) -> NameId {
        let terms = &self.terms.name_id;
        NameId {
            value,
            format: Some(format),
            name_qualifier: qualifier(&terms.qualifier, &self.issuer(issuer)),
            sp_name_qualifier: qualifier(&terms.sp_qualifier, &self.provider.entity_id),
        }
    }
}

pub(crate) fn qualifier(terms: &Qualifier, entity_id: &str) -> Option<String> {
    match terms {
        Qualifier::EntityId => Some(entity_id.to_owned()),
        Qualifier::Omitted => None,
        Qualifier::Text(text) => Some(text.clone()),
    }
}
