//! Converts a JDBC URL to database settings. Parameters other than TLS and the schema are dropped,
//! because they may contain a password.
//!
//! The report names each dropped parameter that might affect query results, but never its value.

use std::net::IpAddr;

use regex::Regex;

use super::directories::FieldMapping;

/// Parameters that turn TLS off, in lower case.
const TLS_OFF_PARAMETERS: [&str; 4] = [
    "usessl=false",
    "ssl=false",
    "sslmode=disable",
    "sslmode=disabled",
];

/// Parameters that verify the server's certificate and name, in lower case.
const VERIFIED_TLS_PARAMETERS: [&str; 2] = ["sslmode=verify-full", "sslmode=verify_identity"];

/// Lowercase parameters that do not affect results, or that match Castor's behavior. A bare name
/// matches any value.
const IGNORABLE_PARAMETERS: [&str; 17] = [
    "allowpublickeyretrieval",
    "applicationname",
    "autoreconnect",
    "cacheprepstmts",
    "connecttimeout",
    "logintimeout",
    "prepstmtcachesize",
    "prepstmtcachesqllimit",
    "requiressl",
    "sockettimeout",
    "ssl=true",
    "sslmode=verify-full",
    "sslmode=verify_identity",
    "tcpkeepalive",
    "useserverprepstmts",
    "usessl=true",
    "useunicode=true",
];

/// A JDBC URL converted to Castor's syntax.
pub(super) struct JdbcUrl {
    pub(super) url: String,
    disables_tls: bool,
    has_multiple_hosts: bool,
    /// The names of the dropped parameters that may matter.
    dropped: Vec<String>,
}

/// Why a JDBC URL cannot be imported.
#[derive(Debug, thiserror::Error)]
pub(super) enum JdbcError {
    #[error("only PostgreSQL, MySQL and MariaDB are supported")]
    UnsupportedDatabase,
    #[error("currentSchema is not a plain name: remove it, and name the schema in the query")]
    QuotedSchema,
    #[error("Castor takes one host: write the URL as jdbc:KIND://HOST:PORT/DATABASE")]
    InvalidHost,
}

impl JdbcUrl {
    pub(super) fn parse(jdbc: &str, user: Option<&str>) -> Result<Self, JdbcError> {
        let mut parts = jdbc
            .strip_prefix("jdbc:")
            .unwrap_or(jdbc)
            .split(['?', ';', '&']);
        let first = parts.next().unwrap_or_default();
        // A failover mode may follow, as in `mariadb:sequential://`.
        let kind = first.split(':').next().unwrap_or_default();
        if !["postgresql", "mysql", "mariadb"].contains(&kind) {
            return Err(JdbcError::UnsupportedDatabase);
        }
        let (_, location) = first.split_once("://").ok_or(JdbcError::InvalidHost)?;
        // The user info may contain a password.
        let (userinfo, location) = location.rsplit_once('@').unwrap_or(("", location));
        let (hosts, path) = location.split_at(location.find('/').unwrap_or(location.len()));
        let host = hosts.split(',').next().unwrap_or_default().trim();
        if !Regex::new(r"^([\w.-]+|\[[[:xdigit:]:.]+\])(:\d+)?$")
            .is_ok_and(|pattern| pattern.is_match(host))
        {
            return Err(JdbcError::InvalidHost);
        }
        let dropped = parts.clone().filter_map(name_if_relevant);
        let dropped =
            dropped.chain((!userinfo.is_empty()).then_some("the account before the host"));
        let dropped = dropped.map(str::to_owned).collect();
        // `sa` is the default user of Apereo CAS.
        let mut url = format!("{kind}://{}@{host}{path}", user.unwrap_or("sa"));
        let schema = parts
            .clone()
            .find_map(|part| part.strip_prefix("currentSchema="));
        if let Some(schema) = schema.filter(|schema| kind == "postgresql" && !schema.is_empty()) {
            if schema.contains(|c: char| !c.is_ascii_alphanumeric() && !"_,".contains(c)) {
                return Err(JdbcError::QuotedSchema);
            }
            url = format!("{url}?options=-csearch_path%3D{schema}");
        }
        let disables_tls =
            parts.any(|part| TLS_OFF_PARAMETERS.contains(&part.to_ascii_lowercase().as_str()));
        Ok(Self {
            url,
            disables_tls,
            has_multiple_hosts: hosts.contains(','),
            dropped,
        })
    }

    /// Maps a `url` property, with warnings about anything that the conversion loses.
    pub(super) fn map_property(jdbc: &str) -> FieldMapping {
        let parsed = match Self::parse(jdbc, Some("USER")) {
            Ok(parsed) => parsed,
            Err(error) => return FieldMapping::Manual(error.to_string()),
        };
        let mut warnings = Vec::new();
        if parsed.has_multiple_hosts {
            warnings.push("Castor takes one host, and uses the first: for failover, name a proxy or a virtual address");
        }
        if parsed.is_unencrypted() {
            warnings.push("tls = false, as the JDBC URL says: the connection to the database is not encrypted");
        } else if parsed.disables_tls {
            warnings.push("the JDBC URL turns TLS off, but Castor requires it for a database on another host: \
                enable TLS there, and set ca_file");
        } else if !VERIFIED_TLS_PARAMETERS
            .iter()
            .any(|mode| jdbc.to_ascii_lowercase().contains(mode))
        {
            warnings.push("Castor requires TLS and verifies the database's certificate, which this JDBC URL does not: set ca_file for a private CA");
        }
        let dropped = format!(
            "check that the connection and the query work without these parts of the URL: {}",
            parsed.dropped.join(", ")
        );
        if !parsed.dropped.is_empty() {
            warnings.push(&dropped);
        }
        if warnings.is_empty() {
            FieldMapping::Set("url", parsed.url.into())
        } else {
            FieldMapping::NeedsReview(parsed.url.into(), warnings.join("; "))
        }
    }

    /// Returns whether to write `tls = false`. A node accepts that only for a database on the same
    /// host.
    pub(super) fn is_unencrypted(&self) -> bool {
        let after_user = self.url.rsplit('@').next().unwrap_or_default();
        let authority = after_user.split(['/', '?']).next().unwrap_or_default();
        let host = match authority.strip_prefix('[') {
            Some(rest) => rest.split(']').next(),
            None => authority.split(':').next(),
        };
        let is_local = |host: &str| {
            host == "localhost"
                || host
                    .parse()
                    .is_ok_and(|address: IpAddr| address.is_loopback())
        };
        self.disables_tls && host.is_some_and(is_local)
    }
}

/// Returns whether `encoding` is a Java name for UTF-8.
pub(super) fn is_utf8(encoding: &str) -> bool {
    encoding.eq_ignore_ascii_case("utf-8") || encoding.eq_ignore_ascii_case("utf8")
}

/// Returns the name in `name=value`, unless the parameter is imported or can be ignored.
fn name_if_relevant(parameter: &str) -> Option<&str> {
    let (name, value) = parameter.split_once('=')?;
    let mut ignorable = IGNORABLE_PARAMETERS.iter().chain(&TLS_OFF_PARAMETERS);
    let is_covered = ignorable.any(|ignorable| {
        ignorable.eq_ignore_ascii_case(name) || ignorable.eq_ignore_ascii_case(parameter)
    }) || name == "currentSchema"
        || (name == "characterEncoding" && is_utf8(value));
    (!is_covered).then_some(name)
}
