//! Determines a user's operator roles, for the console, the commands and the help desk.

use std::borrow::Cow;

use castor_config::{Config, UserSelector};
use castor_user::{AttributeOrigin, User};

use super::rules::{AttributeCondition, Truth, is_listed};

/// Whether a user is in each role list of `[console]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OperatorRoles {
    /// `console.admins`
    pub admin: Truth,
    /// `console.viewers`
    pub viewer: Truth,
    /// `console.help_desk`
    pub help_desk: Truth,
}

impl OperatorRoles {
    /// Evaluates a user's roles. Attributes from an external IdP apply only with `grants_rights`,
    /// and those from the login hook never do.
    pub fn for_user(user: &User, config: &Config) -> Self {
        let without_hook = user.without_origin(AttributeOrigin::Hook);
        let user = without_untrusted_attributes(&without_hook, config);
        let is_in = |list: &[UserSelector]| {
            user.as_ref()
                .map_or(Truth::False, |user| is_listed(list, user))
        };
        let console = &config.console;
        Self {
            admin: is_in(&console.admins),
            viewer: is_in(&console.viewers),
            help_desk: is_in(&console.help_desk),
        }
    }

    /// Returns whether the user has more privileges than the help desk.
    pub fn exceeds_help_desk(self) -> Truth {
        self.admin.max(self.viewer)
    }
}

/// Returns the `attribute=value` entries of `console.admins` and `console.viewers` that may match
/// because of an external IdP's attributes.
pub fn find_upstream_roles(user: &User, config: &Config) -> Vec<(String, String)> {
    let Some(user) = without_untrusted_attributes(user, config) else {
        return Vec::new();
    };

    let may_match = |entry: &&UserSelector| {
        AttributeCondition::from_entry(entry)
            .is_some_and(|condition| condition.evaluate(&user).is_possible())
    };
    let entries = config
        .console
        .admins
        .iter()
        .chain(&config.console.viewers)
        .filter(may_match);
    let granted = entries.filter_map(|entry| match entry {
        UserSelector::Attribute { attribute, value }
            if user.attributes.origin(attribute) == AttributeOrigin::Idp =>
        {
            Some((attribute.clone(), value.clone()))
        }
        UserSelector::Attribute { .. } | UserSelector::Name(_) => None,
    });
    granted.collect()
}

/// Removes the attributes from an IdP that may not grant roles. Returns `None` if the user is known
/// only to such an IdP, or the IdP is no longer configured.
fn without_untrusted_attributes<'u>(user: &'u User, config: &Config) -> Option<Cow<'u, User>> {
    let Some(login) = user.login.upstream() else {
        return Some(Cow::Borrowed(user));
    };
    let mut providers = config.authn.upstream.0.iter();
    if providers
        .find(|provider| provider.name == login.provider)?
        .grants_rights
    {
        return Some(Cow::Borrowed(user));
    }
    login
        .has_account
        .then(|| user.without_origin(AttributeOrigin::Idp))
}
