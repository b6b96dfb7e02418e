//! One version of a document, as it stands on disks and travels between nodes: a JSON object.
//!
//! A later release may add fields. So nodes keep and pass on the text as it was made, and never write it anew.

use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, OnceLock};

use castor_proto::ids::TicketTime;
use serde::{Deserialize, Serialize};

use crate::stamp::Stamp;

/// Longest text of a version, in bytes: its content, escaped, and the rest.
pub const TEXT_MAX: usize = 1 << 20;
/// Longest kind and key, in bytes.
const NAME_MAX: usize = 200;
/// From this length on, in bytes, a content is only in the text of its version, until somebody borrows it.
const LONG: usize = 128 << 10;

/// The name of a document: its kind, and a key within this kind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Id {
    /// Such as `service`.
    pub kind: String,
    /// Such as `1001`.
    pub key: String,
}

impl Id {
    /// The document of this kind with this key.
    pub fn new(kind: impl Into<String>, key: impl Into<String>) -> Self {
        Self {
            kind: kind.into(),
            key: key.into(),
        }
    }

    fn is_bounded(&self) -> bool {
        let fits =
            |name: &str| (1..=NAME_MAX).contains(&name.len()) && !name.contains(char::is_control);
        fits(&self.kind) && fits(&self.key)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.key)
    }
}

/// The text is not a version of a document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// It is too long.
    #[error("a document is limited to {TEXT_MAX} bytes")]
    TooLong,
    /// The name is empty, too long, or has control characters.
    #[error("a document name must have 1 to {NAME_MAX} bytes and no control characters")]
    Name,
    /// It is not such an object.
    #[error("invalid document version: {0}")]
    Syntax(String),
}

#[derive(Serialize, Deserialize)]
struct Fields {
    #[serde(flatten)]
    id: Id,
    stamp: Stamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    based_on: Option<Stamp>,
    #[serde(default)]
    by: String,
    /// Absent in a version that deletes the document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content: Option<String>,
    /// See [`Version::revokes_until`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    revokes_until: Option<TicketTime>,
}

impl Fields {
    fn parse(text: &str) -> Result<Self, Invalid> {
        serde_json::from_str(text).map_err(|error| Invalid::Syntax(error.to_string()))
    }

    fn to_version(&self) -> Result<Version, Invalid> {
        let text = serde_json::to_string(self);
        Version::parse(&text.map_err(|error| Invalid::Syntax(error.to_string()))?)
    }
}

/// One immutable version of a document; cheap to clone.
#[derive(Clone)]
pub struct Version(Arc<Inner>);

struct Inner {
    text: String,
    digest: [u8; 16],
    /// Without a long content.
    fields: Fields,
    /// The place for a content that is [`LONG`].
    long: Option<OnceLock<String>>,
}

impl Version {
    /// Makes a version. Without a content it deletes the document.
    ///
    /// # Errors
    /// [`Invalid`].
    pub fn new(
        id: Id,
        stamp: Stamp,
        based_on: Option<Stamp>,
        by: &str,
        content: Option<String>,
    ) -> Result<Self, Invalid> {
        let fields = Fields {
            id,
            stamp,
            based_on,
            by: by.to_owned(),
            content,
            revokes_until: None,
        };
        fields.to_version()
    }

    /// Returns this version with a value for [`Self::revokes_until`]. Call it before the version is stored.
    ///
    /// # Errors
    /// [`Invalid`].
    pub fn with_revocation(&self, until: TicketTime) -> Result<Self, Invalid> {
        let fields = Fields {
            revokes_until: Some(until),
            ..Fields::parse(self.text())?
        };
        fields.to_version()
    }

    /// Reads what [`Self::text`] gave.
    ///
    /// # Errors
    /// [`Invalid`].
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        if text.len() > TEXT_MAX {
            return Err(Invalid::TooLong);
        }
        let mut fields = Fields::parse(text)?;
        if !fields.id.is_bounded() {
            return Err(Invalid::Name);
        }
        let mut digest = [0; 16];
        digest.copy_from_slice(&blake3::hash(text.as_bytes()).as_bytes()[..16]);
        let long = fields.content.take_if(|content| content.len() >= LONG);
        Ok(Self(Arc::new(Inner {
            long: long.map(|_| OnceLock::new()),
            text: text.to_owned(),
            digest,
            fields,
        })))
    }

    /// The version as text.
    pub fn text(&self) -> &str {
        &self.0.text
    }

    /// Identifies the text.
    pub fn digest(&self) -> [u8; 16] {
        self.0.digest
    }

    /// The document.
    pub fn id(&self) -> &Id {
        &self.0.fields.id
    }

    /// When it was made.
    pub fn stamp(&self) -> &Stamp {
        &self.0.fields.stamp
    }

    /// The version that its author had before him.
    pub fn based_on(&self) -> Option<&Stamp> {
        self.0.fields.based_on.as_ref()
    }

    /// Who made it.
    pub fn by(&self) -> &str {
        &self.0.fields.by
    }

    /// Credentials that were issued under this document until this time are revoked. Only the versions of a service that
    /// has been disabled or deleted have it.
    pub fn revokes_until(&self) -> Option<TicketTime> {
        self.0.fields.revokes_until
    }

    /// What the document says; `None` if this version deletes it.
    pub fn content(&self) -> Option<&str> {
        match &self.0.long {
            Some(long) => Some(long.get_or_init(|| self.content_of_text())),
            None => self.0.fields.content.as_deref(),
        }
    }

    /// The same for somebody who reads it once: a long content does not stay in memory a second time.
    pub fn content_once(&self) -> Option<Cow<'_, str>> {
        match &self.0.long {
            Some(long) if long.get().is_none() => Some(self.content_of_text().into()),
            _ => self.content().map(Cow::Borrowed),
        }
    }

    /// Whether this version deletes the document.
    pub fn is_deletion(&self) -> bool {
        self.0.long.is_none() && self.0.fields.content.is_none()
    }

    fn content_of_text(&self) -> String {
        // Cannot fail: the text was parsed before.
        let fields = Fields::parse(self.text()).ok();
        fields.and_then(|fields| fields.content).unwrap_or_default()
    }

    /// The place among the versions of a document. Two versions have the same stamp only when a machine was cloned; then
    /// their contents decide, the same way on every node.
    pub(crate) fn place(&self) -> (&Stamp, [u8; 16]) {
        (self.stamp(), self.0.digest)
    }
}

impl PartialEq for Version {
    fn eq(&self, other: &Self) -> bool {
        self.0.digest == other.0.digest
    }
}

impl Eq for Version {}

/// Without the content: it may be a secret.
impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Version({}, {})", self.id(), self.stamp())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revocation_is_part_of_the_text_and_changes_no_other_field() {
        for content in ["short".to_owned(), "x".repeat(LONG)] {
            let plain = crate::versions::tests::version(1, 1, 1, Some(&content));
            assert!(!plain.text().contains("revokes_until"));
            let received = Version::parse(plain.with_revocation(7).unwrap().text()).unwrap();
            assert_eq!(received.revokes_until(), Some(7));
            assert_eq!(received.stamp(), plain.stamp());
            assert!(received.content() == Some(&*content));
        }
    }

    #[test]
    fn a_long_content_is_in_memory_once_until_somebody_borrows_it() {
        let content = "\"ü".repeat(LONG);
        let version = crate::versions::tests::version(1, 1, 1, Some(&content));
        assert!(!version.is_deletion());
        assert!(version.content_once().unwrap() == content);
        assert!(version.0.fields.content.is_none());
        assert!(version.0.long.as_ref().unwrap().get().is_none());
        assert!(version.content() == Some(&*content));
    }
}
