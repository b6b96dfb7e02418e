//! The roles of operators. The console, the commands and the help desk all ask here.

use std::borrow::Cow;

use castor_config::{Config, Operator};
use castor_user::{AttributeOrigin, User};

use super::rules::{Condition, Truth, is_listed};

/// Which lists of `[console]` have a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    /// `console.admins`
    pub admin: Truth,
    /// `console.viewers`
    pub viewer: Truth,
    /// `console.help_desk`
    pub help_desk: Truth,
}

impl Roles {
    /// The roles of a user. Attributes from an IdP count only with `grants_rights`, and those of the login hook never.
    pub fn of(user: &User, config: &Config) -> Self {
        let own = user.without(AttributeOrigin::Hook);
        let user = trusted_part(&own, config);
        let is_in = |list: &[Operator]| {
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
    let Some(user) = trusted_part(user, config) else {
        return Vec::new();
    };

    let holds = |entry: &&Operator| {
        Condition::of_entry(entry).is_some_and(|one| one.evaluate(&user).is_possible())
    };
    let entries = config
        .console
        .admins
        .iter()
        .chain(&config.console.viewers)
        .filter(holds);
    let granted = entries.filter_map(|entry| match entry {
        Operator::With { attribute, value }
            if user.attributes.origin(attribute) == AttributeOrigin::Idp =>
        {
            Some((attribute.clone(), value.clone()))
        }
        Operator::With { .. } | Operator::Named(_) => None,
    });
    granted.collect()
}

/// The user without what an IdP cannot vouch for; `None` if that is everything, or the IdP is gone.
fn trusted_part<'u>(user: &'u User, config: &Config) -> Option<Cow<'u, User>> {
    let Some(login) = user.login.upstream() else {
        return Some(Cow::Borrowed(user));
    };
    let mut providers = config.authn.upstream.0.iter();
    if providers
        .find(|one| one.name == login.provider)?
        .grants_rights
    {
        return Some(Cow::Borrowed(user));
    }
    login
        .has_account
        .then(|| user.without(AttributeOrigin::Idp))
}
