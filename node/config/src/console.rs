//! `[console]`: the web console for operators.

use std::path::Path;

use super::schema::section;
use super::types::Cidr;
use super::value::{ListItem, SettingValue, ValueError, from_string};

section! {
    /// The administration [console](../operating/console.md), at `/console` under `http.prefix`. It
    /// is disabled if `admins`, `viewers` and `help_desk` are all empty.
    pub struct ConsoleConfig("console") {
        /// Users with full access. Each entry is a user name as Castor knows it, or
        /// `attribute=value` for all users with that attribute value.
        admins: Vec<UserSelector> = "", Reload;
        /// Users with read-only access to everything. The format is that of `console.admins`.
        viewers: Vec<UserSelector> = "", Reload;
        /// Users who may help others with MFA, clear lockouts after wrong passwords, and see why a
        /// request was refused. They see nothing else, and cannot reset the factors of `admins` and
        /// `viewers`. The format is that of `console.admins`.
        help_desk: Vec<UserSelector> = "", Reload;
        /// IP addresses that may access the console. The default is loopback and all private
        /// networks. A reverse proxy must be listed in `http.trusted_proxies`, or all requests
        /// appear to come from the proxy's address.
        allow: Vec<Cidr> = "127.0.0.0/8,::1,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,fc00::/7", Reload;
    }
}

impl ConsoleConfig {
    /// Returns whether any user has access. Otherwise the console is disabled.
    pub fn is_enabled(&self) -> bool {
        !(self.admins.is_empty() && self.viewers.is_empty() && self.help_desk.is_empty())
    }
}

/// Selects users by name or by attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserSelector {
    /// The user with this name.
    Name(String),
    /// All users whose attribute has this value.
    Attribute {
        /// Name of the attribute.
        attribute: String,
        /// The value, which must match exactly.
        value: String,
    },
}

impl SettingValue for UserSelector {
    const EXPECTED: &'static str = "a user name such as \"jane\", or \"attribute=value\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| match text.split_once('=') {
            None if text.trim().is_empty() => Err(ValueError::default()),
            None => Ok(Self::Name(text.to_owned())),
            Some((attribute, value)) if attribute.is_empty() || value.is_empty() => {
                Err(ValueError::default())
            }
            Some((attribute, value)) => Ok(Self::Attribute {
                attribute: attribute.to_owned(),
                value: value.to_owned(),
            }),
        })
    }
}

impl ListItem for UserSelector {
    const EXPECTED_LIST: &'static str = "a list such as [\"jane\", \"memberOf=cas-admins\"]";
}
