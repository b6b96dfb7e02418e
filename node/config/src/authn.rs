//! `[authn.*]`: how people sign in.

use std::path::{Path, PathBuf};

use super::attributes::AttributeSources;
use super::ldap::Directories;
use super::schema::{Reader, section};
use super::types::{Cidr, Period};
use super::upstream::Upstreams;
use super::value::{ListItem, Mismatch, Value, from_string};

section! {
    /// How people sign in.
    pub struct Authn("authn") {
        /// LDAP directories, with one table `[[authn.ldap]]` for each. Castor asks the users file
        /// first, then the directories in this order. [Directories](../operating/directory.md)
        /// lists the keys of such a table.
        ldap: Directories = "", Reload;
        /// Further sources of attributes: databases, files and directories, with one table
        /// `[[authn.attributes]]` for each. [Attributes](../operating/attributes.md) lists the keys
        /// of such a table.
        attributes: AttributeSources = "", Reload;
        /// Other providers at which people sign in, with one table `[[authn.upstream]]` for each.
        /// [Other providers](../operating/upstream.md) lists the keys of such a table.
        upstream: Upstreams = "", Reload;
        /// Whether the login page asks for a password beside the providers of `authn.upstream`. If not,
        /// operators find the form at `/login?choose=password`.
        show_password: bool = "true", Reload;
        /// Domains that people may type with their user name. With `EXAMPLE` and `example.edu`,
        /// Castor takes `EXAMPLE\ada` and `ada@example.edu` for `ada`. Names with other domains stay
        /// as they are. Leave it empty if the accounts themselves have such names. Must be the same
        /// on every node.
        drop_domains: Vec<Domain> = "", Shared;
    }
    sections {
        /// The users file.
        file: AuthnFile,
        /// Password hashing.
        password: AuthnPassword,
        /// Throttling of failed sign-ins.
        throttle: AuthnThrottle,
    }
}

section! {
    /// The users file.
    pub struct AuthnFile("authn.file") {
        /// TOML file with users, their password hashes (Argon2id, made by `castor password hash`)
        /// and attributes. A changed file takes effect without a restart.
        path: PathBuf = "/etc/castor/users.toml", Restart;
        /// Whether people may type their user name in upper or lower case. Applications get the
        /// name as the file has it. If two names differ only in case, people must type them
        /// exactly. Must be the same on every node.
        ignore_case: bool = "false", Shared;
    }
}

section! {
    /// Password hashing.
    pub struct AuthnPassword("authn.password") {
        /// Threads that check passwords. They run at low priority, so that many sign-ins do not
        /// slow down validations. Each needs about 19 MiB of memory while it works. If unset, one
        /// for each processor.
        threads: Option<usize> = "" in "1"..="64", Restart;
        /// Largest number of sign-ins that wait for such a thread. Further ones get a page that
        /// asks to try again.
        queue: usize = "64" in "1"..="10000", Shared;
    }
}

section! {
    /// [Throttling](../operating/throttling.md) of failed sign-ins, counted for the whole cluster.
    /// After too many failures Castor refuses sign-ins for a while with 423 and does not check the
    /// password. These keys must be the same on every node.
    pub struct AuthnThrottle("authn.throttle") {
        /// Whether Castor counts wrong passwords and throttles. Switch it off for a load test that
        /// signs in many people, or with wrong passwords, from one address. Wrong codes of second
        /// factors always count.
        enabled: bool = "true", Shared;
        /// Failures of one user name from one address within `authn.throttle.window` that start a
        /// pause.
        user_failures: usize = "5" in "1"..="1000", Shared;
        /// Failures from one address within `authn.throttle.window`, with any user names, that
        /// start a pause for everybody at that address. All IPv6 addresses with the same first 64
        /// bits count as one.
        address_failures: usize = "100" in "1"..="100000", Shared;
        /// How long a failure counts, in whole minutes.
        window: Period = "15m" in "1m"..="1h", Shared;
        /// Length of the first pause. Each further failure doubles it.
        first_delay: Period = "5s" in "1s"..="10m", Shared;
        /// Longest pause.
        max_delay: Period = "5m" in "1s"..="1h", Shared;
        /// Addresses that many people share, such as the gateway of a campus. There failures count
        /// for a user name at an address only, not for the whole address.
        shared_addresses: Vec<Cidr> = "", Shared;
    }
}

impl Authn {
    /// Whether `Jane` and `jane` can be two people. Directories do not tell them apart.
    pub fn case_matters(&self) -> bool {
        self.ldap.0.is_empty() && !self.file.ignore_case
    }

    /// The user name that is meant by a typed one: without blanks around it, and without the domains
    /// that `drop_domains` names. Whatever takes a name from a person or a program asks here, so that
    /// sign-in, throttle, audit log and operators' commands see the same name.
    pub fn user_name<'a>(&self, typed: &'a str) -> &'a str {
        let mut name = typed.trim();
        let shorter = |name| {
            let mut domains = self.drop_domains.iter();
            domains.find_map(|domain| domain.dropped_from(name))
        };
        while let Some(rest) = shorter(name) {
            name = rest;
        }
        name
    }

    /// Notes values that do not fit together.
    pub(super) fn check(&self, reader: &mut Reader<'_>) {
        self.throttle.check(reader);
        let sources = self.attributes.0.iter().map(|source| &source.name);
        for name in sources.filter(|name| self.ldap.0.iter().any(|other| other.name == **name)) {
            let says = format!(
                "{name:?} is also the name of a directory in authn.ldap; give each its own name"
            );
            reader.note_key("authn.attributes", &says);
        }
        let wanted = self.attributes.0.iter().flat_map(|source| &source.handlers);
        let is_there = |name: &&String| {
            *name == "file" || self.ldap.0.iter().any(|other| other.name == **name)
        };
        for name in wanted.filter(|name| !is_there(name)) {
            let says = format!(
                "handlers: there is no handler {name:?}; give \"file\" or the name of a directory in authn.ldap"
            );
            reader.note_key("authn.attributes", &says);
        }
    }
}

impl AuthnThrottle {
    /// Notes values that do not fit together.
    fn check(&self, reader: &mut Reader<'_>) {
        if self.first_delay > self.max_delay {
            reader.note_key(
                "authn.throttle.first_delay",
                "is longer than authn.throttle.max_delay; make it at most as long",
            );
        }
        if self.max_delay > self.window {
            reader.note_key(
                "authn.throttle.max_delay",
                "is longer than authn.throttle.window, after which nothing counts; make it at most as long",
            );
        }
    }
}

/// A domain of user names: `EXAMPLE` of `EXAMPLE\ada`, or `example.edu` of `ada@example.edu`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Domain(String);

impl Domain {
    /// The rest of a name that has this domain.
    fn dropped_from<'a>(&self, name: &'a str) -> Option<&'a str> {
        let is_this = |domain: &str| domain.trim().eq_ignore_ascii_case(&self.0);
        let after = name.split_once('\\').filter(|(domain, _)| is_this(domain));
        let before = name.rsplit_once('@').filter(|(_, domain)| is_this(domain));
        let rest = after.map(|(_, rest)| rest);
        let rest = rest.or(before.map(|(rest, _)| rest))?.trim();
        (!rest.is_empty()).then_some(rest)
    }
}

impl Value for Domain {
    const EXPECTED: &'static str = "a domain such as \"example.edu\" or \"EXAMPLE\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        from_string(value, |text| {
            let symbol = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
            let is_good = (1..=253).contains(&text.len()) && text.chars().all(symbol);
            let domain = is_good.then(|| Self(text.to_owned()));
            domain.ok_or_else(Mismatch::default)
        })
    }
}

impl ListItem for Domain {
    const EXPECTED_LIST: &'static str = "a list such as [\"EXAMPLE\", \"example.edu\"]";
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    #[test]
    fn only_the_domains_that_are_named_are_dropped() {
        let mut authn = Config::defaults().unwrap().authn;
        for typed in ["EXAMPLE\\ada", "ada@example.edu"] {
            assert_eq!(authn.user_name(typed), typed, "off by default");
        }
        let domains = ["EXAMPLE", "example.edu"].map(|domain| Domain(domain.to_owned()));
        authn.drop_domains = domains.to_vec();
        for typed in [
            "ada",
            " ada ",
            "EXAMPLE\\ada",
            "example\\ada",
            "ada@example.edu",
            "ada@EXAMPLE.EDU ",
            "example.edu\\ada",
            "ada@example",
            "EXAMPLE\\ada@example.edu",
            "ada@example.edu@example.edu",
        ] {
            assert_eq!(authn.user_name(typed), "ada", "{typed}");
        }
        for typed in [
            "ada@other.edu",
            "ada@mail.example.edu",
            "ada@example.edu.org",
            "OTHER\\ada",
            "EXAMPLE/ada",
            "ada@",
            "@example.edu",
            "EXAMPLE\\",
            "example.edu",
            "",
        ] {
            assert_eq!(authn.user_name(typed), typed);
        }
        assert_eq!(authn.user_name("EXAMPLE\\ada@other.edu"), "ada@other.edu");
    }

    #[test]
    fn a_domain_is_no_pattern() {
        for text in ["", "*", "@example.edu", "EXAMPLE\\", "a b", "(.+)"] {
            let value = toml::Value::String(text.to_owned());
            assert!(Domain::from_toml(&value, "".as_ref()).is_err(), "{text}");
        }
    }
}
