//! The roles of operators. The console, the commands and the help desk all ask here.

use std::borrow::Cow;

use castor_config::{Config, UserSelector};
use castor_user::{AttributeOrigin, User};

use super::rules::{AttributeCondition, Truth, is_listed};

/// Which lists of `[console]` have a user.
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
    /// The roles of a user. Attributes from an IdP count only with `grants_rights`, and those of the login hook never.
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

    /// Whether the user may see or change more than the help desk.
    pub fn exceeds_help_desk(self) -> Truth {
        self.admin.max(self.viewer)
    }
}

/// The entries of `console.admins` and `console.viewers` that may hold because of what the IdP sent, as attribute and value.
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

/// The user without what an IdP cannot vouch for; `None` if that is everything, or the IdP is gone.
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
