//! The attributes of a user, as the sources have them. The gate decides which of them fit into a session.

/// Attributes: names with their values.
pub type Attributes = Vec<(String, Vec<String>)>;

/// Sorts attributes by name, and removes repeated names and those without values.
pub fn normalize(mut attributes: Attributes) -> Attributes {
    attributes.retain(|(_, values)| !values.is_empty());
    attributes.sort_by(|a, b| a.0.cmp(&b.0));
    attributes.dedup_by(|a, b| a.0 == b.0);
    attributes
}
