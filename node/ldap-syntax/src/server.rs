//! Parses LDAP server URLs.

use castor_url::Url;
use std::fmt;

/// Whether and when a connection uses TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsMode {
    /// LDAPS: the connection starts with the TLS handshake.
    Tls,
    /// TLS starts after an extended operation. There is no fallback to plaintext.
    StartTls,
    /// No encryption.
    Plain,
}

/// One server of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LdapServer {
    /// The host name or IP address, which the certificate must match.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The encryption of the connection.
    pub tls_mode: TlsMode,
}

/// Why a server URL is invalid.
#[derive(Debug, thiserror::Error)]
pub enum LdapUrlError {
    #[error("is not an LDAP URL: use ldaps://HOST")]
    Malformed,
    #[error("already uses TLS: remove start_tls")]
    RedundantStartTls,
    #[error("begins with neither ldaps:// nor ldap://")]
    UnsupportedScheme,
    #[error("must have only a host and a port: base and filter are separate settings")]
    ExtraComponents,
    #[error("has a `[` without `]`")]
    UnclosedBracket,
    #[error("has no host, or an invalid port")]
    InvalidAuthority,
}

impl fmt::Display for LdapServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl LdapServer {
    /// Parses `ldaps://HOST[:PORT]` or `ldap://HOST[:PORT]`.
    ///
    /// # Errors
    /// The URL is invalid, or conflicts with `start_tls`. The message includes a remedy.
    pub fn parse(url: &str, start_tls: bool) -> Result<Self, LdapUrlError> {
        let Some(parts) = Url::parse(url.trim()) else {
            return Err(LdapUrlError::Malformed);
        };
        let (tls_mode, default_port) =
            match (parts.scheme().to_ascii_lowercase().as_str(), start_tls) {
                ("ldaps", false) => (TlsMode::Tls, 636),
                ("ldaps", true) => return Err(LdapUrlError::RedundantStartTls),
                ("ldap", true) => (TlsMode::StartTls, 389),
                ("ldap", false) => (TlsMode::Plain, 389),
                _ => return Err(LdapUrlError::UnsupportedScheme),
            };
        if parts
            .without_scheme()
            .trim_end_matches('/')
            .contains(['/', '\\', '?', '#', '@', ' '])
        {
            return Err(LdapUrlError::ExtraComponents);
        }
        let host = match parts
            .host()
            .strip_prefix('[')
            .map(|rest| rest.strip_suffix(']'))
        {
            Some(Some(address)) => address,
            Some(None) => return Err(LdapUrlError::UnclosedBracket),
            None => parts.host(),
        };
        let port = parts.port().map_or(Some(default_port), |port| {
            port.parse().ok().filter(|port| *port > 0)
        });
        let (Some(port), false) = (port, host.is_empty()) else {
            return Err(LdapUrlError::InvalidAuthority);
        };
        Ok(Self {
            host: host.to_owned(),
            port,
            tls_mode,
        })
    }

    /// Whether the server is on loopback, where plaintext cannot be intercepted by another host.
    pub fn is_local(&self) -> bool {
        let address = self.host.parse::<std::net::IpAddr>();
        address.map_or(self.host == "localhost", |address| address.is_loopback())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_ldap_urls_parse() {
        for (url, start_tls, address, tls_mode) in [
            (
                "ldaps://ldap.example.edu",
                false,
                "ldap.example.edu:636",
                TlsMode::Tls,
            ),
            (
                "ldaps://ldap.example.edu:3269/",
                false,
                "ldap.example.edu:3269",
                TlsMode::Tls,
            ),
            ("LDAP://10.0.0.1", true, "10.0.0.1:389", TlsMode::StartTls),
            ("ldap://[::1]:1389", false, "[::1]:1389", TlsMode::Plain),
        ] {
            let server = LdapServer::parse(url, start_tls).unwrap();
            assert_eq!(
                (server.to_string().as_str(), server.tls_mode),
                (address, tls_mode)
            );
        }
        for url in [
            "ldap.example.edu",
            "https://ldap.example.edu",
            "ldaps://",
            "ldaps://host:0",
            "ldaps://host:99999",
            "ldaps://host/dc=example",
            "ldaps://[::1",
        ] {
            assert!(LdapServer::parse(url, false).is_err(), "{url}");
        }
        assert!(LdapServer::parse("ldaps://host", true).is_err());
    }
}
