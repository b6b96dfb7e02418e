//! `[console]`: the console for operators in the browser.

use std::path::Path;

use unicode_normalization::UnicodeNormalization as _;

use super::schema::section;
use super::types::Cidr;
use super::value::{ListItem, Mismatch, Value, from_string};

section! {
    /// The [console](../operating/console.md) for operators in the browser, at `/console` below
    /// `http.prefix`. It does not exist while `admins`, `viewers` and `help_desk` are empty.
    pub struct Console("console") {
        /// Who may see and change everything: user names as Castor knows them, or
        /// `attribute=value` for everybody whose attribute has this value.
        admins: Vec<Operator> = "", Reload;
        /// Who may see everything and change nothing, written in the same way.
        viewers: Vec<Operator> = "", Reload;
        /// Who may help people with their second factors, let them try again after wrong passwords, and see why
        /// something was refused. They see nothing else, and cannot reset `admins` and `viewers`. Written in the
        /// same way.
        help_desk: Vec<Operator> = "", Reload;
        /// Addresses from which the console can be opened. The default is this machine and all private
        /// networks. Behind a proxy, `http.trusted_proxies` must name it, because otherwise every
        /// address is that of the proxy.
        allow: Vec<Cidr> = "127.0.0.0/8,::1,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,fc00::/7", Reload;
    }
}

impl Console {
    /// Whether there is a console at all.
    pub fn is_on(&self) -> bool {
        !(self.admins.is_empty() && self.viewers.is_empty() && self.help_desk.is_empty())
    }
}

/// People who may use the console.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operator {
    /// The person with this user name.
    Named(String),
    /// Everybody whose attribute has this value.
    With {
        /// Name of the attribute.
        attribute: String,
        /// The value, exactly.
        value: String,
    },
}

impl Operator {
    /// Whether this entry is this user name.
    pub fn has_name(&self, user: &str) -> bool {
        matches!(self, Self::Named(name) if composed(name) == composed(user))
    }
}

/// A name in one spelling: keyboards write the same letter in different ways.
fn composed(name: &str) -> String {
    name.nfc().collect()
}

impl Value for Operator {
    const EXPECTED: &'static str = "a user name such as \"jane\", or \"attribute=value\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        from_string(value, |text| match text.split_once('=') {
            None if text.trim().is_empty() => Err(Mismatch::default()),
            None => Ok(Self::Named(text.to_owned())),
            Some((attribute, value)) if attribute.is_empty() || value.is_empty() => {
                Err(Mismatch::default())
            }
            Some((attribute, value)) => Ok(Self::With {
                attribute: attribute.to_owned(),
                value: value.to_owned(),
            }),
        })
    }
}

impl ListItem for Operator {
    const EXPECTED_LIST: &'static str = "a list such as [\"jane\", \"memberOf=cas-admins\"]";
}
