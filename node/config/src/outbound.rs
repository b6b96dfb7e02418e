//! `[outbound]`: HTTP requests that this node sends.

use std::fmt;
use std::path::{Path, PathBuf};

use super::schema::{SettingReader, section};
use super::types::{Cidr, ConfigDuration, HostPort};
use super::value::{ListItem, SettingValue, ValueError, from_string};

section! {
    /// Outbound HTTP requests to services, SAML metadata servers, external IdPs and Duo.
    pub struct OutboundConfig("outbound") {
        /// PEM file with CA certificates to trust for outbound requests, in addition to the
        /// system's.
        ca_file: Option<PathBuf> = "", Reload;
        /// HTTP proxy for outbound requests. If set, the proxy resolves host names, and its rules
        /// decide which addresses can be reached.
        proxy: Option<ProxyUrl> = "", Shared;
        /// File with `USER:PASSWORD`, for a proxy that requires basic authentication.
        proxy_credentials_file: Option<PathBuf> = "", Reload;
        /// Hosts that bypass the proxy. Each entry is a host name, an IP address, or a domain with
        /// a leading dot, which matches all hosts in that domain.
        no_proxy: Vec<HostSuffix> = "", Shared;
        /// Private networks in which Castor may call any registered service. In other private,
        /// loopback and link-local networks, it calls a service only if the service definition
        /// [names the host](http.md#private-addresses). This keeps a wildcard definition from
        /// exposing the internal network (SSRF).
        private_networks: Vec<Cidr> = "", Shared;
        /// Timeout for resolving the host name and, separately, for connecting, including the TLS
        /// handshake.
        connect_timeout: ConfigDuration = "3s" in "100ms"..="1m", Shared;
        /// Timeout for one request, including its time in the queue. Downloading a federation's
        /// metadata may take up to two hours, provided that at least 64 KiB arrive each minute.
        timeout: ConfigDuration = "5s" in "500ms"..="2m", Shared;
        /// Maximum number of concurrent requests. Further requests are queued. Requests to IdPs and
        /// Duo have a separate limit, which is at least 512.
        max_concurrent: usize = "64" in "1"..="1000", Shared;
        /// Maximum number of concurrent requests to one host. For IdPs and Duo, the limit is at
        /// least 256.
        max_per_host: usize = "8" in "1"..="1000", Shared;
    }
}

impl OutboundConfig {
    pub(super) fn validate(&self, reader: &mut SettingReader<'_>) {
        if self.proxy.is_none() && !self.no_proxy.is_empty() {
            reader.report("outbound.no_proxy", "has no effect without outbound.proxy");
        }
    }
}

/// Address of an HTTP proxy, such as `http://proxy.example.org:3128`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyUrl(pub HostPort);

impl SettingValue for ProxyUrl {
    const EXPECTED: &'static str = "a proxy such as \"http://proxy.example.org:3128\"";

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            let rest = text
                .strip_prefix("http://")
                .ok_or_else(ValueError::default)?;
            if rest.contains('@') {
                return Err(ValueError::with_detail(
                    "write USER:PASSWORD into a file, and name it in outbound.proxy_credentials_file",
                ));
            }
            let authority = rest.strip_suffix('/').unwrap_or(rest);
            HostPort::from_toml(&toml::Value::String(authority.to_owned()), base).map(Self)
        })
    }
}

/// A lowercase host name, or a domain with a leading dot that also matches its subdomains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostSuffix(String);

impl HostSuffix {
    /// Returns whether this entry matches `host`, which must be lowercase.
    pub fn matches(&self, host: &str) -> bool {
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

impl SettingValue for HostSuffix {
    const EXPECTED: &'static str = "a host such as \"app.example.org\" or \".example.org\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            let name = text.strip_prefix('.').unwrap_or(text);
            let valid = (1..=253).contains(&name.len())
                && name
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_' | b':'));
            valid
                .then(|| Self(text.to_ascii_lowercase()))
                .ok_or_else(ValueError::default)
        })
    }
}

impl ListItem for HostSuffix {
    const EXPECTED_LIST: &'static str = "a list such as [\"app.example.org\", \".intern.example\"]";
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse<T: SettingValue>(text: &str) -> Option<T> {
        T::from_toml(&toml::Value::String(text.to_owned()), Path::new("")).ok()
    }

    #[test]
    fn parses_proxy_urls_and_host_suffixes() {
        for good in [
            "http://p.example:3128",
            "http://p.example:3128/",
            "http://[::1]:8080",
        ] {
            assert!(parse::<ProxyUrl>(good).is_some(), "{good}");
        }
        for bad in [
            "p:3128",
            "https://p:3128",
            "http://u:p@p:3128",
            "http://p",
            "http://p:1/x",
        ] {
            assert!(parse::<ProxyUrl>(bad).is_none(), "{bad}");
        }
        let domain: HostSuffix = parse(".Intern.example").unwrap();
        assert!(domain.matches("a.intern.example") && domain.matches("intern.example"));
        assert!(!domain.matches("notintern.example"));
        let host: HostSuffix = parse("app.example").unwrap();
        assert!(host.matches("app.example") && !host.matches("x.app.example"));
        assert!(parse::<HostSuffix>("a b").is_none() && parse::<HostSuffix>("").is_none());
    }
}
