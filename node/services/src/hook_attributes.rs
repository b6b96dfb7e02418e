//! Restricts the attributes that the login hook may add to a user.

use super::attribute_names::is_identifier;
use castor_user::{AttributeOrigin, UnknownCause, User};

/// Adds an attribute from the login hook, or marks it as unknown if `values` is `None`. The hook
/// cannot set an identifier or the IdP's name, and cannot override an attribute source, even one
/// that is down.
pub fn add_hook_attribute(user: &mut User, name: &str, values: Option<&[String]>) {
    if is_identifier(name)
        || name.eq_ignore_ascii_case("clientName")
        || user.attributes.find_unknown(name).is_some()
    {
        return;
    }
    let values = values
        .map(<[String]>::to_vec)
        .ok_or(UnknownCause::SourceDown);
    user.attributes.add(AttributeOrigin::Hook, name, values);
}
