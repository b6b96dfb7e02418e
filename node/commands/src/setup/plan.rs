//! The plan that an operator fills in, read and checked.
//!
//! Promises: all mistakes are found in one go, each one line with file, key and remedy. Does not: write anything.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use castor_proto::ids::{NodeName, ZoneName};
use castor_proto::limits::NODES_MAX;
use castor_proto::voters::VoterSet;
use toml::{Table, Value};

use super::secrets::{self, Identity};
use castor_config::types::{Cidr, PublicUrl};
use castor_config::value::Value as _;
use castor_ops::server::tls;
use castor_url::Url;

/// The text that `castor setup plan` prints.
pub(super) const EXAMPLE: &str = include_str!("plan.toml");
/// Names of other things in the folder of the setup.
const TAKEN: [&str; 4] = ["authority", "keyring", "proxy", "services"];

/// A plan without mistakes.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) name: String,
    pub(super) public_url: PublicUrl,
    pub(super) application: String,
    pub(super) user: String,
    pub(super) monitoring: Vec<String>,
    pub(super) accept_mfa_without_quorum: bool,
    /// `None` to have them chosen.
    pub(super) voters: Option<VoterSet>,
    /// Hosts of proxies that share `public_url`.
    pub(super) proxies: Vec<IpAddr>,
    /// The certificate that people see; `None` to have one made.
    pub(super) front: Option<Identity>,
    pub(super) nodes: BTreeMap<NodeName, IpAddr>,
    /// The zones of those nodes that have one.
    pub(super) zones: BTreeMap<NodeName, ZoneName>,
}

impl Plan {
    /// Reads `file`; paths in it begin where it is.
    ///
    /// # Errors
    /// Every mistake, one line each.
    pub(super) fn read(file: &Path, now_ms: u64) -> Result<Self, String> {
        let shown = file.display();
        let text = castor_config::source::read_bounded(file).map_err(|error| {
            format!("{shown}: cannot be read: {error}; `castor setup plan > {shown}` creates one")
        })?;
        let table: Table = toml::from_str(&text).map_err(|error| {
            let line = error
                .span()
                .map_or(0, |span| text[..span.start].matches('\n').count() + 1);
            format!("{shown}:{line}: {}", error.message())
        })?;
        let mut reader = Reader {
            table,
            problems: Vec::new(),
        };
        let folder = file.parent().unwrap_or(Path::new(""));
        let plan = reader.plan(folder, now_ms);
        match plan {
            Some(plan) if reader.problems.is_empty() => Ok(plan),
            _ => {
                let lines = reader
                    .problems
                    .iter()
                    .map(|says| format!("{shown}: {says}"));
                Err(lines.collect::<Vec<_>>().join("\n"))
            }
        }
    }

    /// The host in the address that people see.
    pub(super) fn host(&self) -> &str {
        self.authority().0
    }

    /// The port in the address that people see.
    pub(super) fn port(&self) -> u16 {
        self.authority().1
    }

    fn authority(&self) -> (&str, u16) {
        authority(&self.public_url.0)
    }
}

/// Host and port of a URL with the scheme https.
fn authority(url: &str) -> (&str, u16) {
    let Some(url) = Url::parse(url) else {
        return (url, 443);
    };
    (
        url.host(),
        url.port().and_then(|port| port.parse().ok()).unwrap_or(443),
    )
}

/// Takes keys out of the table; what is left nobody knows.
struct Reader {
    table: Table,
    problems: Vec<String>,
}

impl Reader {
    fn note(&mut self, key: &str, says: &str) {
        self.problems.push(format!("{key}: {says}"));
    }

    fn plan(&mut self, folder: &Path, now_ms: u64) -> Option<Plan> {
        let name = self.text("name", "a name such as \"example\"", |text| {
            castor_proto::ids::is_cluster_name(text).then(|| text.to_owned())
        });
        let public_url = self.text("public_url", PublicUrl::EXPECTED, |text| {
            PublicUrl::from_toml(&text.into(), Path::new("")).ok()
        });
        let application = self.text(
            "application",
            "a URL such as \"https://app.example.org/\"",
            application,
        );
        let user = self.text("user", "a user name such as \"testuser\"", |text| {
            let plain = !text.is_empty() && text.len() <= 256 && !text.contains(char::is_control);
            plain.then(|| text.to_owned())
        });
        let (monitoring, voters) = (self.monitoring(), self.voters());
        let accept_mfa_without_quorum = self.flag("accept_mfa_without_quorum");
        let mut proxy = match self.table.remove("proxy") {
            Some(Value::Table(table)) => Self {
                table,
                problems: Vec::new(),
            },
            _ => Self {
                table: Table::new(),
                problems: Vec::new(),
            },
        };
        let proxies = proxy.addresses();
        let host = public_url
            .as_ref()
            .map(|url: &PublicUrl| authority(&url.0).0);
        let front = proxy.front(folder, host, now_ms);
        proxy.leftover();
        self.problems
            .extend(proxy.problems.iter().map(|says| format!("proxy.{says}")));
        let (nodes, zones) = self.nodes();
        self.leftover();
        Some(Plan {
            name: name?,
            public_url: public_url?,
            application: application?,
            user: user?,
            monitoring,
            accept_mfa_without_quorum,
            voters,
            proxies: proxies?,
            front,
            nodes,
            zones,
        })
    }

    fn voters(&mut self) -> Option<VoterSet> {
        let names = Vec::<NodeName>::from_toml(&self.table.remove("voters")?, Path::new(""));
        let voters = names
            .ok()
            .map(VoterSet::from_iter)
            .filter(VoterSet::is_valid);
        if voters.is_none() {
            self.problems
                .push("voters: expected a list of one to five node names".to_owned());
        }
        voters
    }

    /// The value of a key that must be there.
    fn text<T>(
        &mut self,
        key: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let found = self.table.remove(key);
        let parsed = found.as_ref().and_then(Value::as_str).and_then(parse);
        if parsed.is_none() {
            let says = match found {
                Some(value) => format!("expected {expected}, found {value}"),
                None => format!("is missing; set it to {expected}"),
            };
            self.note(key, &says);
        }
        parsed
    }

    /// The value of a key that is false if it is missing.
    fn flag(&mut self, key: &str) -> bool {
        let found = self.table.remove(key).unwrap_or(Value::Boolean(false));
        if !found.is_bool() {
            self.note(key, &format!("expected true or false, found {found}"));
        }
        found.as_bool() == Some(true)
    }

    /// One address, or a list of them.
    fn addresses(&mut self) -> Option<Vec<IpAddr>> {
        let listed = self.table.get("address").and_then(Value::as_array);
        let read = |value: &Value| value.as_str().and_then(address);
        let listed: Option<Vec<IpAddr>> = listed.and_then(|all| all.iter().map(read).collect());
        if let Some(listed) = listed.filter(|all| !all.is_empty()) {
            self.table.remove("address");
            return Some(listed);
        }
        self.text("address", ADDRESS, address).map(|one| vec![one])
    }

    fn monitoring(&mut self) -> Vec<String> {
        let found = match self.table.remove("monitoring") {
            None => return Vec::new(),
            Some(Value::Array(found)) => found,
            Some(other) => vec![other],
        };
        for value in &found {
            if Cidr::from_toml(value, Path::new("")).is_err() {
                let says = format!(
                    "expected a list such as [\"10.0.0.20\"] or [\"10.0.0.0/24\"], found {value}"
                );
                self.note("monitoring", &says);
            }
        }
        found
            .iter()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect()
    }

    /// The certificate of the proxy, when one is named.
    fn front(&mut self, folder: &Path, host: Option<&str>, now_ms: u64) -> Option<Identity> {
        let mut path = |key: &str| -> Option<PathBuf> {
            let found = self.table.remove(key)?;
            let path = found.as_str().filter(|path| !path.is_empty());
            path.map(|path| folder.join(path))
        };
        let (certificate, key) = match (path("certificate"), path("key")) {
            (None, None) => return None,
            (Some(certificate), Some(key)) => (certificate, key),
            (Some(_), None) => {
                self.note(
                    "key",
                    "is missing; name the file with the certificate's private key",
                );
                return None;
            }
            (None, Some(_)) => {
                self.note(
                    "certificate",
                    "is missing; name the file with the key's certificate",
                );
                return None;
            }
        };
        match tls::load(&certificate, &key, now_ms) {
            Ok(_) => {}
            Err(tls::TlsError::Certificate(says)) => self.note("certificate", &says),
            Err(tls::TlsError::Key(says)) => self.note("key", &says),
        }
        if let Some(host) = host
            && self.problems.is_empty()
            && !secrets::names(&certificate, host)
        {
            let says = format!(
                "{} is not valid for {host}, the host in public_url; use another certificate",
                certificate.display()
            );
            self.note("certificate", &says);
        }
        Some(Identity { certificate, key })
    }

    /// The address of each node, and the zones of those that name one.
    fn nodes(&mut self) -> (BTreeMap<NodeName, IpAddr>, BTreeMap<NodeName, ZoneName>) {
        let (mut nodes, mut zones) = (BTreeMap::new(), BTreeMap::new());
        let Some(Value::Table(found)) = self.table.remove("nodes") else {
            self.note(
                "nodes",
                "is missing; list each node with its IP address: cas1 = \"10.0.0.1\"",
            );
            return (nodes, zones);
        };
        if !(1..=NODES_MAX).contains(&found.len()) {
            self.note(
                "nodes",
                &format!("has {} nodes; a cluster has 1 to {NODES_MAX}", found.len()),
            );
        }
        for (name, value) in found {
            let key = format!("nodes.{name}");
            let parsed = match NodeName::parse(&name) {
                Ok(name) if !TAKEN.contains(&name.as_str()) => name,
                Ok(_) => {
                    self.note(&key, "this name is reserved; use one such as cas1");
                    continue;
                }
                Err(error) => {
                    self.note(&key, &error.to_string());
                    continue;
                }
            };
            let Some((at, zone)) = node(&value) else {
                self.note(&key, &format!("expected {NODE}, found {value}"));
                continue;
            };
            zones.extend(zone.map(|zone| (parsed.clone(), zone)));
            if nodes.values().any(|other| *other == at) {
                self.note(
                    &key,
                    &format!("another node already has the address {at}; each needs its own"),
                );
            }
            nodes.insert(parsed, at);
        }
        (nodes, zones)
    }

    fn leftover(&mut self) {
        let keys: Vec<String> = self.table.keys().cloned().collect();
        for key in keys {
            self.note(
                &key,
                "is not a plan setting; `castor setup plan` prints all settings",
            );
        }
    }
}

const ADDRESS: &str = "an IP address that the other hosts can reach, such as \"10.0.0.1\"";

const NODE: &str = "an IP address that the other hosts can reach, such as \"10.0.0.1\", or one with a zone: { \
     address = \"10.0.0.1\", zone = \"north\" }";

/// A node's address, alone or in a table with its zone.
fn node(value: &Value) -> Option<(IpAddr, Option<ZoneName>)> {
    let Value::Table(table) = value else {
        return Some((address(value.as_str()?)?, None));
    };
    let zone = ZoneName::parse(table.get("zone")?.as_str()?).ok()?;
    let at = address(table.get("address")?.as_str()?)?;
    (table.len() == 2).then_some((at, Some(zone)))
}

fn address(text: &str) -> Option<IpAddr> {
    let address: IpAddr = text.parse().ok()?;
    let reachable = !address.is_loopback() && !address.is_unspecified() && !address.is_multicast();
    reachable.then_some(address)
}

/// The address of an application, without what follows a question mark.
fn application(text: &str) -> Option<String> {
    let uri: http::Uri = text.parse().ok()?;
    let known = matches!(uri.scheme_str(), Some("https" | "http")) && uri.host().is_some();
    (known && uri.query().is_none() && !text.contains(['@', '#'])).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_795_000_000_000;

    fn read(text: &str) -> Result<Plan, String> {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cluster.toml");
        std::fs::write(&file, text).unwrap();
        Plan::read(&file, NOW_MS)
    }

    #[test]
    fn what_is_printed_is_a_plan() {
        let plan = read(EXAMPLE).unwrap();
        assert_eq!((plan.host(), plan.port()), ("sso.example.org", 443));
        assert_eq!(plan.nodes.len(), 3);
        assert!(plan.front.is_none());
        assert_eq!(authority("https://[fd00::1]:8443/cas"), ("[fd00::1]", 8443));
        assert_eq!(authority("https://[fd00::1]/cas"), ("[fd00::1]", 443));
    }

    #[test]
    fn a_plan_has_at_most_thirty_nodes() {
        let with = |last: usize| {
            let more = (4..=last).map(|number| format!("cas{number} = \"10.0.1.{number}\"\n"));
            read(&format!("{EXAMPLE}{}", more.collect::<String>()))
        };
        assert_eq!(with(30).unwrap().nodes.len(), 30);
        assert!(with(31).unwrap_err().contains("a cluster has 1 to 30"));
    }

    #[test]
    fn every_mistake_is_named_with_its_key() {
        for (from, to, says) in [
            (
                "name = \"example\"",
                "name = \"My Cluster\"",
                "name: expected a name",
            ),
            ("https://sso", "http://sso", "public_url: expected a URL"),
            (
                "https://app.example.org/",
                "app.example.org",
                "application: expected a URL",
            ),
            (
                "\"10.0.0.20\"",
                "\"prometheus\"",
                "monitoring: expected a list",
            ),
            (
                "address = \"10.0.0.10\"",
                "adress = \"10.0.0.10\"",
                "proxy.address: is missing",
            ),
            (
                "address = \"10.0.0.10\"",
                "adress = \"10.0.0.10\"",
                "proxy.adress: is not a plan setting",
            ),
            ("#certificate", "certificate", "proxy.key: is missing"),
            ("cas2 = ", "Cas_2 = ", "nodes.Cas_2: "),
            ("cas2 = ", "proxy = ", "nodes.proxy: this name"),
            ("cas2 = ", "keyring = ", "nodes.keyring: this name"),
            ("10.0.0.2\"", "10.0.0.1\"", "nodes.cas2: another node"),
            (
                "10.0.0.2\"",
                "127.0.0.1\"",
                "nodes.cas2: expected an IP address",
            ),
            (
                "\"10.0.0.2\"",
                "{ address = \"10.0.0.2\", zone = \"The North\" }",
                "nodes.cas2: expected an IP address",
            ),
            (
                "\"10.0.0.10\"",
                "[\"10.0.0.10\", \"second\"]",
                "proxy.address: expected an IP address",
            ),
            ("name = \"example\"", "name = example", "cluster.toml:4: "),
        ] {
            let text = EXAMPLE.replacen(from, to, 1);
            assert_ne!(text, EXAMPLE, "{from}");
            let found = read(&text).unwrap_err();
            assert!(found.contains(says), "{says} is not in {found}");
        }
        let all = read("").unwrap_err();
        assert_eq!(all.lines().count(), 6, "{all}");
    }
}
