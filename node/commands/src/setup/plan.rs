//! Parses and validates the plan file. All errors are reported at once, each on one line with the
//! file, the setting and the remedy.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{anyhow, bail};
use castor_proto::ids::{NodeName, ZoneName};
use castor_proto::limits::MAX_NODES;
use castor_proto::time::WallMs;
use castor_proto::voters::VoterSet;
use toml::{Table, Value};

use super::secrets::{self, CertificateFiles};
use castor_config::types::{Cidr, PublicUrl};
use castor_config::value::SettingValue as _;
use castor_server::tls;
use castor_url::Url;

/// The text that `castor setup plan` prints.
pub(super) const PLAN_TEMPLATE: &str = include_str!("plan.toml");
/// These would collide with other entries in the setup directory.
const RESERVED_NODE_NAMES: [&str; 4] = ["authority", "keyring", "proxy", "services"];

/// A validated plan.
#[derive(Debug)]
pub(super) struct SetupPlan {
    pub(super) name: String,
    pub(super) public_url: PublicUrl,
    pub(super) service_url: String,
    pub(super) user: String,
    pub(super) monitoring: Vec<String>,
    pub(super) accept_mfa_without_quorum: bool,
    /// `None`, as in plans of earlier releases, leaves `tickets.snapshot` to the common settings.
    pub(super) journal: Option<bool>,
    /// `None` lets setup choose them.
    pub(super) voters: Option<VoterSet>,
    /// The addresses of the reverse proxies that serve `public_url`.
    pub(super) proxies: Vec<IpAddr>,
    /// The certificate of the public URL. `None` lets setup generate one.
    pub(super) public_certificate: Option<CertificateFiles>,
    pub(super) nodes: BTreeMap<NodeName, IpAddr>,
    /// The zones of those nodes that have one.
    pub(super) zones: BTreeMap<NodeName, ZoneName>,
}

impl SetupPlan {
    /// Reads a plan. Relative paths in it are resolved against its directory.
    ///
    /// # Errors
    ///
    /// Returns all errors, one per line.
    pub(super) fn read(file: &Path, now_ms: WallMs) -> anyhow::Result<Self> {
        let file_name = file.display();
        let text = castor_config::source::read_bounded(file).map_err(|error| {
            anyhow!("{file_name}: cannot be read: {error}; `castor setup plan > {file_name}` creates one")
        })?;
        let table: Table = toml::from_str(&text).map_err(|error| {
            let line = error
                .span()
                .map_or(0, |span| text[..span.start].matches('\n').count() + 1);
            anyhow!("{file_name}:{line}: {}", error.message())
        })?;
        let mut parser = PlanParser {
            table,
            problems: Vec::new(),
        };
        let folder = file.parent().unwrap_or(Path::new(""));
        let plan = parser.parse_plan(folder, now_ms);
        match plan {
            Some(plan) if parser.problems.is_empty() => Ok(plan),
            _ => {
                let lines = parser
                    .problems
                    .iter()
                    .map(|message| format!("{file_name}: {message}"));
                bail!(lines.collect::<Vec<_>>().join("\n"))
            }
        }
    }

    /// Returns the host of the public URL.
    pub(super) fn host(&self) -> &str {
        self.host_and_port().0
    }

    /// Returns the port of the public URL.
    pub(super) fn port(&self) -> u16 {
        self.host_and_port().1
    }

    fn host_and_port(&self) -> (&str, u16) {
        split_host_port(&self.public_url.0)
    }
}

/// The port defaults to 443.
fn split_host_port(url: &str) -> (&str, u16) {
    let Some(url) = Url::parse(url) else {
        return (url, 443);
    };
    (
        url.host(),
        url.port().and_then(|port| port.parse().ok()).unwrap_or(443),
    )
}

/// Removes each key from the table as it is parsed, so that the remaining keys are unknown.
struct PlanParser {
    table: Table,
    problems: Vec<String>,
}

impl PlanParser {
    fn report(&mut self, key: &str, message: &str) {
        self.problems.push(format!("{key}: {message}"));
    }

    fn parse_plan(&mut self, folder: &Path, now_ms: WallMs) -> Option<SetupPlan> {
        let name = self.take_required("name", "a name such as \"example\"", |text| {
            castor_proto::ids::is_cluster_name(text).then(|| text.to_owned())
        });
        let public_url = self.take_required("public_url", PublicUrl::EXPECTED, |text| {
            PublicUrl::from_toml(&text.into(), Path::new("")).ok()
        });
        let service_url = self.take_required(
            "application",
            "a URL such as \"https://app.example.org/\"",
            parse_service_url,
        );
        let user = self.take_required("user", "a user name such as \"testuser\"", |text| {
            let is_valid =
                !text.is_empty() && text.len() <= 256 && !text.contains(char::is_control);
            is_valid.then(|| text.to_owned())
        });
        let (monitoring, voters) = (self.take_monitoring(), self.take_voters());
        let accept_mfa_without_quorum = self.take_bool("accept_mfa_without_quorum") == Some(true);
        let journal = self.take_bool("journal");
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
        let proxies = proxy.take_addresses();
        let host = public_url
            .as_ref()
            .map(|url: &PublicUrl| split_host_port(&url.0).0);
        let public_certificate = proxy.take_certificate(folder, host, now_ms);
        proxy.report_unknown_keys();
        self.problems.extend(
            proxy
                .problems
                .iter()
                .map(|message| format!("proxy.{message}")),
        );
        let (nodes, zones) = self.take_nodes();
        self.report_unknown_keys();
        Some(SetupPlan {
            name: name?,
            public_url: public_url?,
            service_url: service_url?,
            user: user?,
            monitoring,
            accept_mfa_without_quorum,
            journal,
            voters,
            proxies: proxies?,
            public_certificate,
            nodes,
            zones,
        })
    }

    fn take_voters(&mut self) -> Option<VoterSet> {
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

    fn take_required<T>(
        &mut self,
        key: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let raw = self.table.remove(key);
        let parsed = raw.as_ref().and_then(Value::as_str).and_then(parse);
        if parsed.is_none() {
            let message = match raw {
                Some(value) => format!("expected {expected}, found {value}"),
                None => format!("is missing; set it to {expected}"),
            };
            self.report(key, &message);
        }
        parsed
    }

    fn take_bool(&mut self, key: &str) -> Option<bool> {
        let raw = self.table.remove(key)?;
        if !raw.is_bool() {
            self.report(key, &format!("expected true or false, found {raw}"));
        }
        raw.as_bool()
    }

    /// Accepts one address or a list.
    fn take_addresses(&mut self) -> Option<Vec<IpAddr>> {
        let listed = self.table.get("address").and_then(Value::as_array);
        let read = |value: &Value| value.as_str().and_then(parse_address);
        let listed: Option<Vec<IpAddr>> = listed.and_then(|items| items.iter().map(read).collect());
        if let Some(listed) = listed.filter(|items| !items.is_empty()) {
            self.table.remove("address");
            return Some(listed);
        }
        self.take_required("address", EXPECTED_ADDRESS, parse_address)
            .map(|ip| vec![ip])
    }

    fn take_monitoring(&mut self) -> Vec<String> {
        let raw = match self.table.remove("monitoring") {
            None => return Vec::new(),
            Some(Value::Array(raw)) => raw,
            Some(other) => vec![other],
        };
        for value in &raw {
            if Cidr::from_toml(value, Path::new("")).is_err() {
                let message = format!(
                    "expected a list such as [\"10.0.0.20\"] or [\"10.0.0.0/24\"], found {value}"
                );
                self.report("monitoring", &message);
            }
        }
        raw.iter()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect()
    }

    /// Validates the proxy's certificate and key, if they are configured.
    fn take_certificate(
        &mut self,
        folder: &Path,
        host: Option<&str>,
        now_ms: WallMs,
    ) -> Option<CertificateFiles> {
        let mut path = |key: &str| -> Option<PathBuf> {
            let raw = self.table.remove(key)?;
            let path = raw.as_str().filter(|path| !path.is_empty());
            path.map(|path| folder.join(path))
        };
        let (certificate, key) = match (path("certificate"), path("key")) {
            (None, None) => return None,
            (Some(certificate), Some(key)) => (certificate, key),
            (Some(_), None) => {
                self.report(
                    "key",
                    "is missing; name the file with the certificate's private key",
                );
                return None;
            }
            (None, Some(_)) => {
                self.report(
                    "certificate",
                    "is missing; name the file with the key's certificate",
                );
                return None;
            }
        };
        match tls::load(&certificate, &key, now_ms) {
            Ok(_) => {}
            Err(tls::TlsError::Certificate(message)) => self.report("certificate", &message),
            Err(tls::TlsError::Key(message)) => self.report("key", &message),
        }
        if let Some(host) = host
            && self.problems.is_empty()
            && !secrets::is_valid_for_host(&certificate, host)
        {
            let message = format!(
                "{} is not valid for {host}, the host in public_url; use another certificate",
                certificate.display()
            );
            self.report("certificate", &message);
        }
        Some(CertificateFiles { certificate, key })
    }

    /// Returns the address of each node, and the zone of those that have one.
    fn take_nodes(&mut self) -> (BTreeMap<NodeName, IpAddr>, BTreeMap<NodeName, ZoneName>) {
        let (mut nodes, mut zones) = (BTreeMap::new(), BTreeMap::new());
        let Some(Value::Table(raw)) = self.table.remove("nodes") else {
            self.report(
                "nodes",
                "is missing; list each node with its IP address: cas1 = \"10.0.0.1\"",
            );
            return (nodes, zones);
        };
        if !(1..=MAX_NODES).contains(&raw.len()) {
            self.report(
                "nodes",
                &format!("has {} nodes; a cluster has 1 to {MAX_NODES}", raw.len()),
            );
        }
        for (name, value) in raw {
            let key = format!("nodes.{name}");
            let parsed = match NodeName::parse(&name) {
                Ok(name) if !RESERVED_NODE_NAMES.contains(&name.as_str()) => name,
                Ok(_) => {
                    self.report(&key, "this name is reserved; use one such as cas1");
                    continue;
                }
                Err(error) => {
                    self.report(&key, &error.to_string());
                    continue;
                }
            };
            let Some((ip, zone)) = parse_node(&value) else {
                self.report(&key, &format!("expected {EXPECTED_NODE}, found {value}"));
                continue;
            };
            zones.extend(zone.map(|zone| (parsed.clone(), zone)));
            if nodes.values().any(|other| *other == ip) {
                self.report(
                    &key,
                    &format!("another node already has the address {ip}; each needs its own"),
                );
            }
            nodes.insert(parsed, ip);
        }
        (nodes, zones)
    }

    fn report_unknown_keys(&mut self) {
        let keys: Vec<String> = self.table.keys().cloned().collect();
        for key in keys {
            self.report(
                &key,
                "is not a plan setting; `castor setup plan` prints all settings",
            );
        }
    }
}

const EXPECTED_ADDRESS: &str = "an IP address that the other hosts can reach, such as \"10.0.0.1\"";

const EXPECTED_NODE: &str = "an IP address that the other hosts can reach, such as \"10.0.0.1\", or one with a zone: { \
     address = \"10.0.0.1\", zone = \"north\" }";

/// Parses an address, or a table with an address and a zone.
fn parse_node(value: &Value) -> Option<(IpAddr, Option<ZoneName>)> {
    let Value::Table(table) = value else {
        return Some((parse_address(value.as_str()?)?, None));
    };
    let zone = ZoneName::parse(table.get("zone")?.as_str()?).ok()?;
    let ip = parse_address(table.get("address")?.as_str()?)?;
    (table.len() == 2).then_some((ip, Some(zone)))
}

fn parse_address(text: &str) -> Option<IpAddr> {
    let address: IpAddr = text.parse().ok()?;
    let reachable = !address.is_loopback() && !address.is_unspecified() && !address.is_multicast();
    reachable.then_some(address)
}

/// Accepts an HTTP(S) URL without user info, query or fragment.
fn parse_service_url(text: &str) -> Option<String> {
    let uri: http::Uri = text.parse().ok()?;
    let is_http = matches!(uri.scheme_str(), Some("https" | "http")) && uri.host().is_some();
    (is_http && uri.query().is_none() && !text.contains(['@', '#'])).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: WallMs = WallMs::from_millis(1_795_000_000_000);

    fn read_plan(text: &str) -> anyhow::Result<SetupPlan> {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cluster.toml");
        std::fs::write(&file, text).unwrap();
        SetupPlan::read(&file, NOW_MS)
    }

    #[test]
    fn template_is_a_valid_plan() {
        let plan = read_plan(PLAN_TEMPLATE).unwrap();
        assert_eq!((plan.host(), plan.port()), ("sso.example.org", 443));
        assert_eq!(plan.nodes.len(), 3);
        assert!(plan.public_certificate.is_none());
        assert_eq!(
            split_host_port("https://[fd00::1]:8443/cas"),
            ("[fd00::1]", 8443)
        );
        assert_eq!(split_host_port("https://[fd00::1]/cas"), ("[fd00::1]", 443));
    }

    #[test]
    fn plan_allows_at_most_thirty_nodes() {
        let with_nodes = |last: usize| {
            let extra = (4..=last).map(|number| format!("cas{number} = \"10.0.1.{number}\"\n"));
            read_plan(&format!("{PLAN_TEMPLATE}{}", extra.collect::<String>()))
        };
        assert_eq!(with_nodes(30).unwrap().nodes.len(), 30);
        assert!(
            with_nodes(31)
                .unwrap_err()
                .to_string()
                .contains("a cluster has 1 to 30")
        );
    }

    #[test]
    fn errors_name_the_setting() {
        for (from, to, expected) in [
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
            let text = PLAN_TEMPLATE.replacen(from, to, 1);
            assert_ne!(text, PLAN_TEMPLATE, "{from}");
            let error = read_plan(&text).unwrap_err().to_string();
            assert!(error.contains(expected), "{expected} is not in {error}");
        }
        let errors = read_plan("").unwrap_err().to_string();
        assert_eq!(errors.lines().count(), 6, "{errors}");
    }
}
