//! The attributes that one release policy of a chain can choose from.

use castor_user::attributes::{Attribute, Attributes};

/// Borrows the attributes, so that a validation copies only what it releases.
pub(super) struct AvailableAttributes<'a>(Vec<&'a Attribute>);

impl<'a> AvailableAttributes<'a> {
    /// Overlays the user's attributes with those that earlier policies have released.
    pub(super) fn new(source: &'a [Attribute], released: &'a Attributes) -> Self {
        let mut merged = Vec::with_capacity(source.len() + released.len());
        merged.extend(source);
        for attribute in released {
            match merged
                .iter()
                .position(|(name, _)| name.eq_ignore_ascii_case(&attribute.0))
            {
                Some(index) => merged[index] = attribute,
                None => merged.push(attribute),
            }
        }
        Self(merged)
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
