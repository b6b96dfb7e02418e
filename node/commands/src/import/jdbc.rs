//! Turns a JDBC URL into the settings of a database. Other parameters than TLS and the schema are dropped: they may contain a password.

use std::net::IpAddr;

use super::directories::Part;

/// Parameters that turn TLS off, in lower case.
const WITHOUT_TLS: [&str; 4] = [
    "usessl=false",
    "ssl=false",
    "sslmode=disable",
    "sslmode=disabled",
];

/// A database in Castor's terms.
pub(super) struct JdbcUrl {
    pub(super) url: String,
    asks_for_plain: bool,
}

/// Why a JDBC URL cannot be imported.
#[derive(Debug, thiserror::Error)]
pub(super) enum JdbcError {
    #[error("only PostgreSQL, MySQL and MariaDB are supported")]
    UnsupportedDatabase,
    #[error("currentSchema is not a plain name: remove it, and name the schema in the query")]
    QuotedSchema,
}

impl JdbcUrl {
    pub(super) fn parse(jdbc: &str, user: Option<&str>) -> Result<Self, JdbcError> {
        let mut parts = jdbc
            .strip_prefix("jdbc:")
            .unwrap_or(jdbc)
            .split(['?', ';', '&']);
        let (kind, place) = parts
            .next()
            .and_then(|first| first.split_once("://"))
            .unwrap_or_default();
        if !["postgresql", "mysql", "mariadb"].contains(&kind) || place.is_empty() {
            return Err(JdbcError::UnsupportedDatabase);
        }
        // What stands before the host may be a password.
        let place = place.rsplit('@').next().unwrap_or_default();
        // The default user is that of Apereo CAS.
        let mut url = format!("{kind}://{}@{place}", user.unwrap_or("sa"));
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
        })
    }

    /// The result for the property with this URL.
    pub(super) fn judge(jdbc: &str) -> Part {
        let parsed = match Self::parse(jdbc, Some("USER")) {
            Ok(parsed) => parsed,
            Err(why) => return Part::Yours(why.to_string()),
        };
        let warning = match (parsed.asks_for_plain, parsed.is_plain()) {
            (false, _) => return Part::Set("url", parsed.url.into()),
            (true, true) => {
                "tls = false, as the JDBC URL says: the connection to the database is not encrypted"
            }
            (true, false) => {
                "the JDBC URL turns TLS off, but Castor requires it for a database on another host: enable TLS there, and set ca_file"
            }
        };
        Part::Check(parsed.url.into(), warning.to_owned())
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
