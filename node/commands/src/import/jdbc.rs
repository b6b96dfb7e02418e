//! Turns a JDBC URL into the settings of a database. Other parameters than TLS and the schema are dropped: they may contain a password.
//!
//! The report names each dropped parameter that may change a result, but never its value.

use std::net::IpAddr;

use regex::Regex;

use super::directories::Part;

/// Parameters that turn TLS off, in lower case.
const WITHOUT_TLS: [&str; 4] = [
    "usessl=false",
    "ssl=false",
    "sslmode=disable",
    "sslmode=disabled",
];

/// Parameters that verify the server's certificate and name, in lower case.
const VERIFIED_TLS: [&str; 2] = ["sslmode=verify-full", "sslmode=verify_identity"];

/// Parameters, in lower case, that change no result or that ask for what Castor does. A name alone stands for every value.
const HARMLESS: [&str; 17] = [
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

/// A database in Castor's terms.
pub(super) struct JdbcUrl {
    pub(super) url: String,
    asks_for_plain: bool,
    has_more_hosts: bool,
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
    UnreadableHost,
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
        let (_, place) = first.split_once("://").ok_or(JdbcError::UnreadableHost)?;
        // What stands before the host may be a password.
        let (account, place) = place.rsplit_once('@').unwrap_or(("", place));
        let (hosts, path) = place.split_at(place.find('/').unwrap_or(place.len()));
        let host = hosts.split(',').next().unwrap_or_default().trim();
        if !Regex::new(r"^([\w.-]+|\[[[:xdigit:]:.]+\])(:\d+)?$")
            .is_ok_and(|form| form.is_match(host))
        {
            return Err(JdbcError::UnreadableHost);
        }
        let dropped = parts.clone().filter_map(name_if_relevant);
        let dropped = dropped.chain((!account.is_empty()).then_some("the account before the host"));
        let dropped = dropped.map(str::to_owned).collect();
        // The default user is that of Apereo CAS.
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
        let asks_for_plain =
            parts.any(|part| WITHOUT_TLS.contains(&part.to_ascii_lowercase().as_str()));
        Ok(Self {
            url,
            asks_for_plain,
            has_more_hosts: hosts.contains(','),
            dropped,
        })
    }

    /// The result for the property with this URL.
    pub(super) fn judge(jdbc: &str) -> Part {
        let parsed = match Self::parse(jdbc, Some("USER")) {
            Ok(parsed) => parsed,
            Err(why) => return Part::Yours(why.to_string()),
        };
        let mut warnings = Vec::new();
        if parsed.has_more_hosts {
            warnings.push("Castor takes one host, and uses the first: for failover, name a proxy or a virtual address");
        }
        if parsed.is_plain() {
            warnings.push("tls = false, as the JDBC URL says: the connection to the database is not encrypted");
        } else if parsed.asks_for_plain {
            warnings.push("the JDBC URL turns TLS off, but Castor requires it for a database on another host: \
                enable TLS there, and set ca_file");
        } else if !VERIFIED_TLS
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
            Part::Set("url", parsed.url.into())
        } else {
            Part::Check(parsed.url.into(), warnings.join("; "))
        }
    }

    /// Whether to write `tls = false`. A node would not start with it for a database on another host.
    pub(super) fn is_plain(&self) -> bool {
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
        self.asks_for_plain && host.is_some_and(is_local)
    }
}

/// Whether Java reads this name of an encoding as UTF-8.
pub(super) fn is_utf8(encoding: &str) -> bool {
    encoding.eq_ignore_ascii_case("utf-8") || encoding.eq_ignore_ascii_case("utf8")
}

/// The name in `name=value`, unless the parameter is imported or harmless.
fn name_if_relevant(parameter: &str) -> Option<&str> {
    let (name, value) = parameter.split_once('=')?;
    let mut known = HARMLESS.iter().chain(&WITHOUT_TLS);
    let is_covered = known
        .any(|known| known.eq_ignore_ascii_case(name) || known.eq_ignore_ascii_case(parameter))
        || name == "currentSchema"
        || (name == "characterEncoding" && is_utf8(value));
    (!is_covered).then_some(name)
}
