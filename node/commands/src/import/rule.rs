//! Classifies a property that has no corresponding setting.
//!
//! A rule can report "default anyway" only by listing the values for which that is true.

use super::convert::ImportStatus;

/// The strings that Spring parses as true.
pub(super) const TRUE_VALUES: &[&str] = &["true", "yes", "on", "1"];
/// The strings that Spring parses as false.
pub(super) const FALSE_VALUES: &[&str] = &["false", "no", "off", "0"];

const SAME_NOTE: &str = "Castor does the same";
const UNSET_NOTE: &str = "not set";

/// Property names or prefixes, each list with its rule.
pub(super) type Rules = &'static [(&'static [&'static str], Rule)];

/// How a property compares with Castor's behavior. The last field is the note for the operator,
/// which must be true of every property that the rule matches. Values are in lowercase.
#[derive(Clone, Copy)]
pub(super) enum Rule {
    /// The property configures internals, such as keys and connection pools. No value of it changes
    /// what users or services can do.
    Internal(&'static str),
    /// Castor behaves differently, but grants no more.
    Dropped(&'static str),
    /// Like `Dropped`, unless the value is one of these, which describe Castor's behavior.
    DroppedUnless(&'static [&'static str], &'static str),
    /// The operator has to act or decide. If the property restricts access, the note says who is no
    /// longer kept out, and how to keep them out.
    Manual(&'static str),
    /// Like `Manual`, unless the value is one of these, which describe Castor's behavior.
    ManualUnless(&'static [&'static str], &'static str),
}

impl Rule {
    /// Returns the result and the note for a value. `None` is a value that cannot be read.
    pub(super) fn classify(self, value: Option<&str>) -> (ImportStatus, String) {
        let value = value.map(|value| value.trim().to_ascii_lowercase());
        let is_one_of = |same: &[&str]| value.as_deref().is_some_and(|value| same.contains(&value));

        match self {
            _ if is_one_of(&[""]) => unset(),
            Self::DroppedUnless(same, _) | Self::ManualUnless(same, _) if is_one_of(same) => {
                same_behavior()
            }
            Self::Internal(note) => (ImportStatus::NotNeeded, note.to_owned()),
            Self::Dropped(note) | Self::DroppedUnless(_, note) => (
                ImportStatus::NotSupported { security: false },
                note.to_owned(),
            ),
            Self::Manual(note) | Self::ManualUnless(_, note) => (
                ImportStatus::NotSupported { security: true },
                note.to_owned(),
            ),
        }
    }
}

/// Returns the result for a property with an empty value.
pub(super) fn unset() -> (ImportStatus, String) {
    (ImportStatus::Default, UNSET_NOTE.to_owned())
}

/// Returns the result for a value that was found to describe Castor's behavior.
pub(super) fn same_behavior() -> (ImportStatus, String) {
    (ImportStatus::Default, SAME_NOTE.to_owned())
}
