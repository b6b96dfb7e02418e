//! Values that select what a request ends, deletes or changes.

use std::fmt;
use std::ops::Deref;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A name, id or filter that is not blank.
///
/// *Security*: an unset shell variable expands to an empty string. As a filter, that would match
/// everything or count as absent, and so widen the selection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Selector(String);

/// A selector is empty, or consists of white space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must not be empty; if it comes from a variable, check that the variable is set")]
pub struct BlankSelectorError;

impl TryFrom<String> for Selector {
    type Error = BlankSelectorError;

    fn try_from(text: String) -> Result<Self, BlankSelectorError> {
        if text.trim().is_empty() {
            Err(BlankSelectorError)
        } else {
            Ok(Self(text))
        }
    }
}

impl FromStr for Selector {
    type Err = BlankSelectorError;

    fn from_str(text: &str) -> Result<Self, BlankSelectorError> {
        text.to_owned().try_into()
    }
}

impl From<Selector> for String {
    fn from(selector: Selector) -> Self {
        selector.0
    }
}

impl Deref for Selector {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
