//! Attributes of a person: names with values, in order. As in Apereo CAS, upper and lower case of a
//! name make no difference, and each name appears once.

/// Names with their values.
pub type Attributes = Vec<(String, Vec<String>)>;

/// The values of an attribute.
pub fn get<'a>(attributes: &'a [(String, Vec<String>)], name: &str) -> Option<&'a [String]> {
    attributes
        .iter()
        .find(|(other, _)| other.eq_ignore_ascii_case(name))
        .map(|(_, values)| values.as_slice())
}

/// Sets an attribute; an existing one keeps its place.
pub fn set(attributes: &mut Attributes, name: String, values: Vec<String>) {
    let place = attributes
        .iter_mut()
        .find(|(other, _)| other.eq_ignore_ascii_case(&name));
    match place {
        Some(place) => *place = (name, values),
        None => attributes.push((name, values)),
    }
}
