//! Value types that have their own syntax.
//!
//! Each type validates a single value. Consistency between settings is checked by the sections.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use castor_proto::ids::NodeName;
use castor_url::Url;

use super::value::{ListItem, SettingValue, ValueError, from_string};

/// A duration, written as `"500ms"`, `"10s"`, `"90m"`, `"8h"` or `"14d"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConfigDuration(pub Duration);

impl ConfigDuration {
    /// Returns the duration in milliseconds, saturating at `u64::MAX`.
    pub fn as_millis(self) -> u64 {
        u64::try_from(self.0.as_millis()).unwrap_or(u64::MAX)
    }
}

impl std::ops::Deref for ConfigDuration {
    type Target = Duration;

    fn deref(&self) -> &Duration {
        &self.0
    }
}

impl SettingValue for ConfigDuration {
    const EXPECTED: &'static str = "a duration such as \"500ms\", \"10s\" or \"8h\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            let (number, unit) = split_number_and_unit(text).ok_or_else(ValueError::default)?;
            let ms_per_unit = match unit {
                "ms" => 1,
                "s" => 1_000,
                "m" | "min" => 60_000,
                "h" => 3_600_000,
                "d" => 86_400_000,
                _ => return Err(ValueError::with_detail("the units are ms, s, m, h and d")),
            };
            number
                .checked_mul(ms_per_unit)
                .map(|ms| Self(Duration::from_millis(ms)))
                .ok_or_else(|| ValueError::with_detail("too long"))
        })
    }

    fn magnitude(&self) -> Option<u128> {
        Some(self.0.as_millis())
    }
}

/// A number of bytes, written as `"512B"`, `"64KiB"`, `"1MiB"` or `"2GiB"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub usize);

impl SettingValue for ByteSize {
    const EXPECTED: &'static str = "a size such as \"64KiB\" or \"1MiB\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            let (number, unit) = split_number_and_unit(text).ok_or_else(ValueError::default)?;
            let bytes_per_unit: u64 = match unit {
                "B" => 1,
                "KiB" => 1 << 10,
                "MiB" => 1 << 20,
                "GiB" => 1 << 30,
                _ => return Err(ValueError::with_detail("the units are B, KiB, MiB and GiB")),
            };
            number
                .checked_mul(bytes_per_unit)
                .and_then(|bytes| usize::try_from(bytes).ok())
                .map(Self)
                .ok_or_else(|| ValueError::with_detail("too large"))
        })
    }

    fn magnitude(&self) -> Option<u128> {
        Some(self.0 as u128)
    }
}

fn split_number_and_unit(text: &str) -> Option<(u64, &str)> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at_checked(digits)?;
    Some((number.parse().ok()?, unit.trim_start()))
}

/// The address of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenAddress {
    /// An address and port; port 0 lets the system choose.
    Tcp(SocketAddr),
    /// The path of a Unix socket.
    Unix(PathBuf),
}

impl ListenAddress {
    /// Returns whether the listener is reachable only from this machine.
    pub fn is_local(&self) -> bool {
        match self {
            Self::Tcp(address) => address.ip().to_canonical().is_loopback(),
            Self::Unix(_) => true,
        }
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

impl SettingValue for ListenAddress {
    const EXPECTED: &'static str =
        "an address such as \"127.0.0.1:8443\", \"[::1]:8443\" or \"unix:/run/castor/http.sock\"";

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| match text.strip_prefix("unix:") {
            Some("") => Err(ValueError::default()),
            Some(path) => Ok(Self::Unix(base.join(path))),
            None => text
                .parse()
                .map(Self::Tcp)
                .map_err(|_| ValueError::default()),
        })
    }
}

impl SettingValue for SocketAddr {
    const EXPECTED: &'static str = "an address and port such as \"192.0.2.10:8445\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            text.parse().map_err(|_| ValueError::default())
        })
    }
}

/// A host name or address, and a port; the name is looked up for each new connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// Name or address, without brackets.
    pub host: String,
    /// Port, 1 to 65535.
    pub port: u16,
}

impl HostPort {
    /// Returns the socket address if `host` is an IP address.
    pub fn address(&self) -> Option<SocketAddr> {
        let ip: IpAddr = self.host.parse().ok()?;
        Some(SocketAddr::new(ip, self.port))
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl SettingValue for HostPort {
    const EXPECTED: &'static str = "a host and port such as \"sso1.example.org:8445\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            let (host, port) = text.rsplit_once(':').ok_or_else(ValueError::default)?;
            let port: u16 = port.parse().map_err(|_| ValueError::default())?;
            let bracketed = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
            let valid = match bracketed {
                Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
                None => is_host_name(host),
            };
            if !valid || port == 0 {
                return Err(ValueError::default());
            }
            Ok(Self {
                host: bracketed.unwrap_or(host).to_owned(),
                port,
            })
        })
    }
}

fn is_host_name(host: &str) -> bool {
    (1..=253).contains(&host.len())
        && host.split('.').all(|label| {
            (1..=63).contains(&label.len())
                && label
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
        })
}

impl ListItem for HostPort {
    const EXPECTED_LIST: &'static str = "a list such as [\"sso1.example.org:8445\"]";
}

/// An IP address range, written as `10.0.0.0/8` or as a single address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cidr {
    network: IpAddr,
    prefix: u8,
}

impl Cidr {
    /// Returns whether `address` is in the range. An IPv4-mapped IPv6 address is treated as IPv4.
    pub fn contains(&self, address: IpAddr) -> bool {
        match (self.network, address.to_canonical()) {
            (IpAddr::V4(network), IpAddr::V4(address)) => {
                let shift = 32 - u32::from(self.prefix);
                let prefix_bits = |bits: u32| bits.checked_shr(shift).unwrap_or(0);
                prefix_bits(network.to_bits()) == prefix_bits(address.to_bits())
            }
            (IpAddr::V6(network), IpAddr::V6(address)) => {
                let shift = 128 - u32::from(self.prefix);
                let prefix_bits = |bits: u128| bits.checked_shr(shift).unwrap_or(0);
                prefix_bits(network.to_bits()) == prefix_bits(address.to_bits())
            }
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => false,
        }
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.network, self.prefix)
    }
}

impl SettingValue for Cidr {
    const EXPECTED: &'static str = "an IP address range such as \"10.0.0.0/8\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            let (address, prefix) = match text.split_once('/') {
                Some((address, prefix)) => (address, Some(prefix)),
                None => (text, None),
            };
            let network: IpAddr = address.parse().map_err(|_| ValueError::default())?;
            let max_prefix = if network.is_ipv4() { 32 } else { 128 };
            let prefix = match prefix {
                Some(digits) => digits.parse().map_err(|_| ValueError::default())?,
                None => max_prefix,
            };
            if prefix > max_prefix {
                return Err(ValueError::with_detail(format!(
                    "the prefix length must be 0 to {max_prefix}"
                )));
            }
            // An IPv4 address mapped into IPv6 is compared as IPv4.
            Ok(match network.to_canonical() {
                ipv4 @ IpAddr::V4(_) if network.is_ipv6() && prefix >= 96 => Self {
                    network: ipv4,
                    prefix: prefix - 96,
                },
                _ => Self { network, prefix },
            })
        })
    }
}

impl ListItem for Cidr {
    const EXPECTED_LIST: &'static str = "a list such as [\"10.0.0.0/8\", \"192.0.2.7\"]";
}

/// Declares an enum whose variants are written as keywords.
macro_rules! words {
    ($(#[doc = $doc:literal])+ pub enum $Name:ident expected $expected:literal {
        $($(#[doc = $vdoc:literal])+ $Variant:ident = $word:literal,)+
    }) => {
        $(#[doc = $doc])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $Name { $($(#[doc = $vdoc])+ $Variant,)+ }

        impl $Name {
            /// Returns the keyword used in the configuration.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$Variant => $word,)+ }
            }
        }

        impl SettingValue for $Name {
            const EXPECTED: &'static str = $expected;

            fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
                from_string(value, |text| match text {
                    $($word => Ok(Self::$Variant),)+
                    _ => Err(ValueError::default()),
                })
            }
        }
    };
}

words! {
    /// Where the claim `preferred_username` comes from, unless it is mapped to an attribute.
    pub enum PreferredUsername expected "\"attribute\" or \"user_name\"" {
        /// The attribute `uid` or `sAMAccountName`, or else the user name.
        Attribute = "attribute",
        /// The user name that the service definition produces.
        UserName = "user_name",
    }
}

words! {
    /// A kind of second factor, by its provider id in Apereo CAS.
    pub enum MfaProvider expected "one of \"mfa-webauthn\", \"mfa-gauth\", \"mfa-duo\"" {
        /// A security key or passkey.
        SecurityKey = "mfa-webauthn",
        /// A code from a TOTP authenticator.
        Totp = "mfa-gauth",
        /// Duo.
        Duo = "mfa-duo",
    }
}

impl ListItem for MfaProvider {
    const EXPECTED_LIST: &'static str = "a list such as [\"mfa-webauthn\", \"mfa-duo\"]";
}

words! {
    /// What happens while Duo is unavailable.
    pub enum DuoFailureMode expected "\"closed\" or \"open\"" {
        /// Logins that require Duo fail.
        Closed = "closed",
        /// The password is enough.
        Open = "open",
    }
}

words! {
    /// The protocol of the login hook's endpoint.
    pub enum HookProtocol expected "one of \"castor\", \"apereo-interrupt\", \"apereo-attributes\", \"apereo-access\"" {
        /// Castor's own protocol.
        Castor = "castor",
        /// The REST interrupt of Apereo CAS.
        ApereoInterrupt = "apereo-interrupt",
        /// The REST attribute repository of Apereo CAS.
        ApereoAttributes = "apereo-attributes",
        /// The remote endpoint access strategy of Apereo CAS.
        ApereoAccess = "apereo-access",
    }
}

words! {
    /// The `SameSite` attribute of Castor's cookies.
    pub enum SameSite expected "one of \"none\", \"lax\", \"strict\"" {
        /// Sent with every request, also from a frame in another site.
        None = "none",
        /// Also sent when the user follows a link from another site.
        Lax = "lax",
        /// Sent only from Castor's own pages.
        Strict = "strict",
    }
}

words! {
    /// The protocol by which a user or API client logs in to a service.
    pub enum AccessProtocol expected "one of \"cas\", \"saml\", \"oidc\", \"rest\", \"ecp\"" {
        /// CAS, in the browser.
        Cas = "cas",
        /// SAML 2, in the browser.
        Saml = "saml",
        /// OpenID Connect or OAuth 2, in the browser.
        Oidc = "oidc",
        /// The CAS REST protocol.
        Rest = "rest",
        /// The SAML 2 Enhanced Client or Proxy profile.
        Ecp = "ecp",
    }
}

impl ListItem for AccessProtocol {
    const EXPECTED_LIST: &'static str = "a list such as [\"rest\", \"ecp\"]";
}

words! {
    /// What happens when a user who has reached the session limit logs in.
    pub enum SessionLimitPolicy expected "one of \"end_oldest\", \"refuse\"" {
        /// The oldest session ends.
        EndOldest = "end_oldest",
        /// The login is refused.
        Refuse = "refuse",
    }
}

words! {
    /// Whether sessions survive when all nodes stop.
    pub enum SnapshotMode expected "one of \"off\", \"on-stop\", \"journal\"" {
        /// Sessions are lost.
        Off = "off",
        /// The nodes save the sessions to disk during a cluster shutdown.
        OnStop = "on-stop",
        /// Each node keeps a journal on disk, so they also survive a crash.
        Journal = "journal",
    }
}

words! {
    /// Where audit events go.
    pub enum AuditOutput expected "one of \"stdout\", \"file\", \"syslog\"" {
        /// One JSON object per line on standard output.
        Stdout = "stdout",
        /// One JSON object per line in `audit.file`.
        File = "file",
        /// RFC 5424 messages to `audit.syslog`.
        Syslog = "syslog",
    }
}

words! {
    /// The format of log lines.
    pub enum LogFormat expected "one of \"json\", \"text\"" {
        /// One JSON object per line.
        Json = "json",
        /// Human-readable text.
        Text = "text",
    }
}

/// The address of the syslog receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SyslogTarget {
    /// Datagrams to an address.
    Udp(SocketAddr),
    /// Datagrams to a Unix socket.
    Unix(PathBuf),
    /// An unencrypted TCP connection.
    Tcp(HostPort),
    /// A connection with TLS.
    Tls(HostPort),
}

impl fmt::Display for SyslogTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Udp(address) => write!(f, "udp:{address}"),
            Self::Unix(path) => write!(f, "unix:{}", path.display()),
            Self::Tcp(address) => write!(f, "tcp:{address}"),
            Self::Tls(address) => write!(f, "tls:{address}"),
        }
    }
}

impl SettingValue for SyslogTarget {
    const EXPECTED: &'static str = "a syslog address such as \"unix:/dev/log\", \"udp:192.0.2.9:514\" or \"tls:log.example.org:6514\"";

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, ValueError> {
        let parse_host_port =
            |text: &str| HostPort::from_toml(&toml::Value::String(text.to_owned()), base);
        from_string(value, |text| match text.split_once(':') {
            Some(("tcp", authority)) => parse_host_port(authority).map(Self::Tcp),
            Some(("tls", authority)) => parse_host_port(authority).map(Self::Tls),
            Some(("unix", path)) if !path.is_empty() => Ok(Self::Unix(base.join(path))),
            Some(("udp", address)) => address
                .parse()
                .map(Self::Udp)
                .map_err(|_| ValueError::default()),
            _ => Err(ValueError::default()),
        })
    }
}

/// Which log lines are written: a level, or `target=level` pairs separated by commas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLevel(pub String);

impl SettingValue for LogLevel {
    const EXPECTED: &'static str =
        "a level (error, warn, info, debug, trace) or a filter such as \"info,castor_node=debug\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            // Targets are ASCII module paths, and `EnvFilter` would slice inside a multi-byte
            // character.
            if !text.is_ascii() {
                return Err(ValueError::default());
            }
            let levels = ["off", "error", "warn", "info", "debug", "trace"];
            // `EnvFilter` would interpret a misspelled level as a target.
            let plausible = text
                .split(',')
                .all(|part| levels.contains(&part.trim()) || part.contains('='));
            let parsed = tracing_subscriber::EnvFilter::builder().parse(text);
            match (plausible, parsed) {
                (true, Ok(_)) => Ok(Self(text.to_owned())),
                (_, Err(error)) => Err(ValueError::with_detail(error.to_string())),
                (false, Ok(_)) => Err(ValueError::default()),
            }
        })
    }
}

/// A color as `#rrggbb`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Color(pub String);

impl SettingValue for Color {
    const EXPECTED: &'static str = "a color such as \"#1f4e79\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| match text.strip_prefix('#') {
            Some(hex) if hex.len() == 6 && hex.bytes().all(|b| b.is_ascii_hexdigit()) => {
                Ok(Self(text.to_ascii_lowercase()))
            }
            _ => Err(ValueError::default()),
        })
    }
}

/// The name of a request header, in lower case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderField(pub http::HeaderName);

impl SettingValue for HeaderField {
    const EXPECTED: &'static str = "a header name such as \"Castor-Request-Id\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            http::HeaderName::try_from(text)
                .map(Self)
                .map_err(|_| ValueError::default())
        })
    }
}

/// The path prefix of the CAS endpoints, such as `/cas`, with a leading slash and no trailing one.
/// The root, written `/`, is stored as an empty string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathPrefix(pub String);

impl PathPrefix {
    /// Returns the `Path` attribute for cookies.
    pub fn cookie_path(&self) -> &str {
        if self.0.is_empty() { "/" } else { &self.0 }
    }
}

impl SettingValue for PathPrefix {
    const EXPECTED: &'static str = "a path such as \"/cas\", or \"/\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            if text == "/" {
                return Ok(Self(String::new()));
            }
            let segments = text.strip_prefix('/').ok_or_else(ValueError::default)?;
            let valid = segments.split('/').all(|segment| {
                !segment.is_empty()
                    && segment
                        .bytes()
                        .all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
            });
            if valid && text.len() <= 128 {
                Ok(Self(text.to_owned()))
            } else {
                Err(ValueError::with_detail(
                    "letters, digits, - and _ between slashes",
                ))
            }
        })
    }
}

/// The URL that users see, such as `https://sso.example.org/cas`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicUrl(pub String);

impl PublicUrl {
    /// Returns the host, without the port.
    pub fn host(&self) -> &str {
        self.url().map_or("", |url| url.host())
    }

    /// Returns the path, without a trailing slash.
    pub fn path(&self) -> &str {
        self.url().map_or("", |url| url.path())
    }

    /// Returns the parsed URL. This never fails for a value from a loaded configuration.
    pub fn url(&self) -> Option<Url<'_>> {
        Url::parse(&self.0)
    }
}

impl SettingValue for PublicUrl {
    const EXPECTED: &'static str = "a URL such as \"https://sso.example.org/cas\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            let uri: http::Uri = text.parse().map_err(|_| ValueError::default())?;
            let scheme = uri.scheme_str().unwrap_or_default();
            let plain = text.len() <= 1024 && uri.query().is_none() && !text.contains(['@', '#']);
            if uri.host().is_none() || !plain {
                return Err(ValueError::default());
            }
            match scheme {
                "https" => {}
                "http" => return Err(ValueError::with_detail("it must use https")),
                _ => return Err(ValueError::default()),
            }
            Ok(Self(text.trim_end_matches('/').to_owned()))
        })
    }
}

/// The target of a link on a page: another page, a mailbox or a telephone number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkUrl(pub String);

impl SettingValue for LinkUrl {
    const EXPECTED: &'static str =
        "a link such as \"https://id.example.org/password\" or \"mailto:help@example.org\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            let schemes = ["https://", "http://", "mailto:", "tel:"];
            let has_target = schemes.iter().any(|scheme| {
                let rest = text.strip_prefix(scheme);
                rest.is_some_and(|rest| !rest.is_empty())
            });
            let is_plain = text.len() <= 2048 && !text.contains([' ', '"', '<', '>']);
            if has_target && is_plain && !text.contains(char::is_control) {
                Ok(Self(text.to_owned()))
            } else {
                Err(ValueError::default())
            }
        })
    }
}

impl ListItem for NodeName {
    const EXPECTED_LIST: &'static str = "a list such as [\"sso1\", \"sso2\", \"sso3\"]";
}

impl SettingValue for NodeName {
    const EXPECTED: &'static str = "a name of 1 to 32 characters from a-z, 0-9 and -";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            Self::parse(text).map_err(|_| ValueError::default())
        })
    }
}
