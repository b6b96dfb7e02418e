//! Which attributes the login hook may add to a user.

use super::attribute_names::is_identifier;
use castor_user::{AttributeOrigin, UnknownCause, User};

/// Adds an attribute of the login hook; without `values` it is unknown. The hook cannot set an identifier or the name of the
/// IdP, nor change what a source has returned or would return if it answered.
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
