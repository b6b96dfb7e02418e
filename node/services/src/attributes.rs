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

/// The values that rules about people see: those of the attribute, and the kind of credential of
/// the sign-in under the name that Apereo CAS uses.
pub fn seen_by_rules<'a>(
    attributes: &'a [(String, Vec<String>)],
    name: &str,
) -> impl Iterator<Item = &'a str> {
    let is_fact = name.eq_ignore_ascii_case("credentialType");
    let values = get(attributes, name).unwrap_or_default();
    // A sign-in at another provider has noted its kind among the attributes.
    let is_own = is_fact && get(attributes, super::upstream::MARK).is_none();
    let fact = is_own.then(|| match get(attributes, super::factors::PASSKEY) {
        Some(_) => "WebAuthnCredential",
        None => "UsernamePasswordCredential",
    });
    values.iter().map(String::as_str).chain(fact)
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
