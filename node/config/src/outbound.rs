//! `[outbound]`: requests that this node sends to applications.

use std::fmt;
use std::path::{Path, PathBuf};

use super::schema::{Reader, section};
use super::types::{Cidr, HostPort, Period};
use super::value::{ListItem, Mismatch, Value, from_string};

section! {
    /// HTTP requests that Castor sends: to services, SAML metadata servers, external IdPs and Duo.
    pub struct Outbound("outbound") {
        /// PEM file with certificate authorities to trust for applications, in addition to those of
        /// the system.
        ca_file: Option<PathBuf> = "", Reload;
        /// HTTP proxy for these requests. The proxy then resolves host names, and its rules decide
        /// which addresses may be called.
        proxy: Option<ProxyUrl> = "", Shared;
        /// File with `USER:PASSWORD`, for a proxy that asks for basic authentication.
        proxy_credentials_file: Option<PathBuf> = "", Reload;
        /// Hosts that Castor calls without the proxy: a name, an address, or a domain with a
        /// leading dot for all names in it.
        no_proxy: Vec<HostSuffix> = "", Shared;
        /// Private networks in which Castor may call any registered application. In other private,
        /// loopback and link-local networks it calls an application only if its definition [names
        /// the host](http.md#private-addresses), so that a definition for all hosts does not open
        /// the internal network.
        private_networks: Vec<Cidr> = "", Shared;
        /// Longest time to resolve the host name, and again to connect, TLS included.
        connect_timeout: Period = "3s" in "100ms"..="1m", Shared;
        /// Longest time for one request, including the time that it waits for its turn. The metadata of a
        /// federation may take two hours, as long as each minute brings 64 KiB of it.
        timeout: Period = "5s" in "500ms"..="2m", Shared;
        /// Largest number of requests at the same time. Further ones wait for their turn. Requests to IdPs and Duo are counted
        /// apart, with a limit of at least 512.
        max_concurrent: usize = "64" in "1"..="1000", Shared;
        /// Largest number of requests to one host at the same time. For IdPs and Duo it is at least 256.
        max_per_host: usize = "8" in "1"..="1000", Shared;
    }
}

impl Outbound {
    /// Notes values that do not fit together.
    pub(super) fn check(&self, reader: &mut Reader<'_>) {
        if self.proxy.is_none() && !self.no_proxy.is_empty() {
            reader.note_key("outbound.no_proxy", "has no meaning without outbound.proxy");
        }
    }
}

/// Address of an HTTP proxy, such as `http://proxy.example.org:3128`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyUrl(pub HostPort);

impl Value for ProxyUrl {
    const EXPECTED: &'static str = "a proxy such as \"http://proxy.example.org:3128\"";

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, Mismatch> {
        from_string(value, |text| {
            let rest = text.strip_prefix("http://").ok_or_else(Mismatch::default)?;
            if rest.contains('@') {
                return Err(Mismatch::because(
                    "write USER:PASSWORD into a file, and name it in outbound.proxy_credentials_file",
                ));
            }
            let place = rest.strip_suffix('/').unwrap_or(rest);
            HostPort::from_toml(&toml::Value::String(place.to_owned()), base).map(Self)
        })
    }
}

/// A host name, or a domain with a leading dot for all names in it; in lower case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostSuffix(String);

impl HostSuffix {
    /// Whether this entry applies to a host, given in lower case.
    pub fn covers(&self, host: &str) -> bool {
        match self.0.strip_prefix('.') {
            Some(parent) => host == parent || host.ends_with(&self.0),
            None => host == self.0,
        }
    }
}

impl fmt::Display for HostSuffix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Value for HostSuffix {
    const EXPECTED: &'static str = "a host such as \"app.example.org\" or \".example.org\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        from_string(value, |text| {
            let name = text.strip_prefix('.').unwrap_or(text);
            let valid = (1..=253).contains(&name.len())
                && name
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_' | b':'));
            valid
                .then(|| Self(text.to_ascii_lowercase()))
                .ok_or_else(Mismatch::default)
        })
    }
}

impl ListItem for HostSuffix {
    const EXPECTED_LIST: &'static str = "a list such as [\"app.example.org\", \".intern.example\"]";
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read<T: Value>(text: &str) -> Option<T> {
        T::from_toml(&toml::Value::String(text.to_owned()), Path::new("")).ok()
    }

    #[test]
    fn proxies_and_hosts_are_read_as_people_write_them() {
        for good in [
            "http://p.example:3128",
            "http://p.example:3128/",
            "http://[::1]:8080",
        ] {
            assert!(read::<ProxyUrl>(good).is_some(), "{good}");
        }
        for bad in [
            "p:3128",
            "https://p:3128",
            "http://u:p@p:3128",
            "http://p",
            "http://p:1/x",
        ] {
            assert!(read::<ProxyUrl>(bad).is_none(), "{bad}");
        }
        let all: HostSuffix = read(".Intern.example").unwrap();
        assert!(all.covers("a.intern.example") && all.covers("intern.example"));
        assert!(!all.covers("notintern.example"));
        let one: HostSuffix = read("app.example").unwrap();
        assert!(one.covers("app.example") && !one.covers("x.app.example"));
        assert!(read::<HostSuffix>("a b").is_none() && read::<HostSuffix>("").is_none());
    }
}
