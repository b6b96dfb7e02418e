//! The attributes that one release policy of a chain can choose from.

use castor_user::attributes::{Attribute, Attributes};

/// Borrows them, so that a validation copies only what it releases.
pub(super) struct Available<'a>(Vec<&'a Attribute>);

impl<'a> Available<'a> {
    /// The user's own attributes, overridden by those that earlier policies have released.
    pub(super) fn new(own: &'a [Attribute], released: &'a Attributes) -> Self {
        let mut all = Vec::with_capacity(own.len() + released.len());
        all.extend(own);
        for attribute in released {
            match all
                .iter()
                .position(|(name, _)| name.eq_ignore_ascii_case(&attribute.0))
            {
                Some(at) => all[at] = attribute,
                None => all.push(attribute),
            }
        }
        Self(all)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &'a Attribute> {
        self.0.iter().copied()
    }

    pub(super) fn get(&self, name: &str) -> Option<&'a [String]> {
        let (_, values) = self
            .iter()
            .find(|(other, _)| other.eq_ignore_ascii_case(name))?;
        Some(values)
    }
}
