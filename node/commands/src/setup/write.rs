//! The folder that `castor setup write` makes: an archive for each host, and what they are made from.
//!
//! Promises: authority, keys, users and definitions are made once and kept, whatever somebody changed in them; the definition that
//! is made never wins over one that the cluster keeps; the archives are written anew, each whole or not at all. The users file comes last: who has one was told the password. Does not: reach any
//! host.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use castor_proto::ids::NodeName;
use castor_proto::voters::VoterSet;
use castor_replication::driver::pki::Authority;
use serde::Serialize;
use serde_json::json;
use zeroize::Zeroizing;

use super::archive::Archive;
use super::common::{self, Common};
use super::plan::Plan;
use super::secrets::{self, AUTHORITY_DAYS, BROWSER_DAYS, Identity, NODE_DAYS, Term};
use super::texts::{self, NginxText, NodeText, REQUEST_ID_HEADER};
use super::{make_folder, random_password, voters};
use castor_authn::password;
use castor_services::file::{LAST, ServiceFolder, definitions};
use castor_url::Url;
use castor_util::clock::Rng;
use castor_util::files::{self, PRIVATE, PUBLIC};

/// The file that names the application for which a definition was made. It is empty in the folder of a cluster that comes from a
/// backup, and so has its own definitions.
pub(super) const APPLICATION: &str = ".application";
/// Certificates with fewer days left are issued anew.
const DAYS_LEFT: u64 = 60;
/// Ports of the nodes: for people, operators, and each other.
const HTTP_PORT: u16 = 8443;
const OPS_PORT: u16 = 8444;
const CLUSTER_PORT: u16 = 8445;
const PRIMARY_PORT: u16 = 8446;
/// The file that marks a node which was added to an existing cluster, beside its certificates.
const ADDED: &str = "added";
/// Files in the archive of a node that do not come from the folder.
const OWN: [&str; 8] = [
    ADDED,
    "install",
    "castor",
    "castor.service",
    "60-castor.conf",
    "castor.toml",
    "users.toml",
    "files",
];
const UNIT: &str = include_str!("../../../../docs/operating/castor.service");
const RULES: &[u8] = include_bytes!("../../../../monitoring/castor-rules.yml");
const SYSCTL: &str = "# Castor requests 4 MiB socket buffers for its cluster port. These are the kernel's \
     limits.\nnet.core.rmem_max = 4194304\nnet.core.wmem_max = 4194304\n";
const INSTALL: &str = include_str!("install.sh");
const INSTALL_NODE: &str = include_str!("install-node.sh");
const INSTALL_PROXY: &str = include_str!("install-proxy.sh");

/// A host and what it gets.
#[derive(Debug, Serialize)]
pub(super) struct Host {
    /// Name of the host in the plan.
    pub(super) name: String,
    pub(super) address: IpAddr,
    pub(super) archive: PathBuf,
}

/// What was written.
#[derive(Debug, Serialize)]
pub(super) struct Written {
    pub(super) folder: PathBuf,
    /// Files that were missing, or held certificates that end soon.
    pub(super) made: Vec<PathBuf>,
    /// What was not made, and why.
    pub(super) notes: Vec<String>,
    pub(super) hosts: Vec<Host>,
    pub(super) voters: Vec<String>,
    pub(super) public_url: String,
    /// The first user, when it was made in this run.
    pub(super) user: Option<String>,
    /// The first user's password, when it was made in this run.
    pub(super) password: Option<String>,
}

/// The users file.
struct Users {
    text: Zeroizing<Vec<u8>>,
    /// Whether it is to be written.
    are_new: bool,
    /// The first user's password, when it was made in this run.
    password: Option<String>,
}

/// The folder, open for one run.
pub(super) struct Folder<'a> {
    pub(super) plan: &'a Plan,
    pub(super) dir: &'a Path,
    pub(super) now_ms: u64,
    pub(super) rng: &'a Rng,
}

impl Folder<'_> {
    /// Makes what is missing, and all archives; `program` is what the nodes will run. What a running node gave out comes first.
    ///
    /// # Errors
    /// When something cannot be read, used or written, with the remedy.
    pub(super) fn write(
        &self,
        program: &[u8],
        password: Option<Zeroizing<String>>,
        from: Option<&Common>,
    ) -> anyhow::Result<Written> {
        make_folder(self.dir)?;
        let previous = from
            .and_then(Common::voters)
            .map_or_else(|| voters::read_previous(&self.authority(), self.plan), Ok)?;
        let voters = voters::choose(self.plan, &previous);
        let mut notes = from.map_or(Ok(Vec::new()), |common| self.take_over(common, &voters))?;
        let mut made = self.secrets()?;
        notes.extend(voters::record(&self.authority(), &previous, &voters)?);
        let joined = voters.select(|name| !self.plan.nodes.contains_key(name));
        notes.extend((!joined.is_empty()).then(|| {
            format!("these voters are not in the plan, and must join with a token: {joined}")
        }));
        notes.extend(self.services(&mut made)?);
        let settings = self.dir.join(common::SETTINGS);
        if !settings.exists() {
            files::write(&settings, common::EMPTY.as_bytes(), PRIVATE)?;
            made.push(settings);
        }
        let users = self.users(password)?;
        let mut hosts = Vec::new();
        for (name, address) in &self.plan.nodes {
            let bytes = self.node(name, *address, &voters, program, &users.text)?;
            hosts.push(self.host(name.as_str(), *address, &bytes)?);
        }
        let proxy = self.proxy()?;
        for address in &self.plan.proxies {
            hosts.push(self.host("proxy", *address, &proxy)?);
        }
        self.prometheus()?;
        if users.are_new {
            let path = self.dir.join("users.toml");
            files::write(&path, &users.text, PRIVATE)?;
            made.push(path);
        }
        Ok(Written {
            folder: self.dir.to_owned(),
            made,
            notes,
            hosts,
            voters: voters.iter().map(ToString::to_string).collect(),
            public_url: self.plan.public_url.0.clone(),
            user: users.are_new.then(|| self.plan.user.clone()),
            password: users.password,
        })
    }

    /// Takes over what a running node gave out.
    fn take_over(&self, common: &Common, voters: &VoterSet) -> anyhow::Result<Vec<String>> {
        let mut nodes = self.plan.nodes.iter();
        let node = nodes.find(|(name, _)| name.as_str() == common.node);
        // One that has left the plan had the same settings of the plan as any other.
        let Some((name, address)) = node.or(self.plan.nodes.first_key_value()) else {
            return Ok(Vec::new());
        };
        let planned = configuration(self.plan, voters, name, *address).render()?;
        common::take_over(common, self.dir, &self.plan.name, &planned)
    }

    fn host(&self, name: &str, address: IpAddr, bytes: &[u8]) -> anyhow::Result<Host> {
        let archive = self.dir.join(format!("{name}.tar"));
        files::write(&archive, bytes, PRIVATE)?;
        Ok(Host {
            name: name.to_owned(),
            address,
            archive,
        })
    }

    fn authority(&self) -> PathBuf {
        self.dir.join("authority")
    }

    /// The certificate that people see: the plan's, or one made for trying out.
    fn front(&self) -> Identity {
        let made = || Identity::at(&self.authority(), "front");
        self.plan.front.clone().unwrap_or_else(made)
    }

    /// Authorities, key ring and certificates.
    fn secrets(&self) -> anyhow::Result<Vec<PathBuf>> {
        let (plan, now_ms, folder) = (self.plan, self.now_ms, self.authority());
        make_folder(&folder)?;
        let ring = folder.join("keyring");
        let is_set_up = folder.join("ca.pem").exists() && self.dir.join("users.toml").exists();
        if is_set_up && !ring.exists() {
            bail!(
                "{} is missing: restore it from /etc/castor/pki on any node, because all nodes \
                 need the same one",
                ring.display()
            );
        }
        let mut made = Vec::new();
        let cluster = self.kept_or_new(&Identity::at(&folder, "ca"), &mut made, || {
            Authority::create(&plan.name, now_ms, AUTHORITY_DAYS)
        })?;
        let web = self.kept_or_new(&Identity::at(&folder, "http-ca"), &mut made, || {
            Authority::create_web(&plan.name, now_ms, AUTHORITY_DAYS)
        })?;
        let days = |days_left| Term { now_ms, days_left };
        // What an earlier authority issued is of no use to the nodes, however long it lasts.
        let [of_cluster, of_web] = ["ca.pem", "http-ca.pem"].map(|authority| {
            let is_new = made.contains(&folder.join(authority));
            days(if is_new { AUTHORITY_DAYS } else { DAYS_LEFT })
        });
        let mut note = |was_made: bool, path: PathBuf| {
            if was_made {
                made.push(path);
            }
        };
        note(secrets::keyring(&ring, now_ms, self.rng)?, ring);
        let host = plan.host().to_owned();
        for (name, address) in &plan.nodes {
            let folder = folder.join(name.as_str());
            make_folder(&folder)?;
            let node = Identity::at(&folder, "node");
            if is_set_up && !node.certificate.exists() {
                files::write(&folder.join(ADDED), b"", PUBLIC)?;
            }
            note(
                secrets::node(&cluster, &node, name, of_cluster)?,
                node.certificate,
            );
            let http = Identity::at(&folder, "http");
            let hosts = [host.clone(), address.to_string()];
            let was_made = secrets::web(&web, &http, &hosts, NODE_DAYS, of_web)?;
            note(was_made, http.certificate);
        }
        if plan.front.is_none() {
            let front = self.front();
            let was_made = secrets::web(&web, &front, &[host], BROWSER_DAYS, days(DAYS_LEFT))?;
            note(was_made, front.certificate);
        }
        Ok(made)
    }

    fn kept_or_new(
        &self,
        place: &Identity,
        made: &mut Vec<PathBuf>,
        make: impl FnOnce() -> Result<Authority, castor_replication::driver::pki::PkiError>,
    ) -> anyhow::Result<Authority> {
        if place.certificate.exists() {
            let pem = std::fs::read_to_string(&place.certificate)
                .with_context(|| format!("cannot read {}", place.certificate.display()))?;
            let name = &self.plan.name;
            // That of web certificates is bound to no cluster.
            if let Some(other) = super::super::pki::cluster_of(&pem)
                && other != *name
            {
                bail!(
                    "{} belongs to the cluster {other:?} and not to {name:?}; specify another \
                     folder with --dir",
                    place.certificate.display()
                );
            }
        } else {
            made.push(place.certificate.clone());
        }
        secrets::authority(place, &self.plan.name, make)
    }

    /// The users file, or a text for it with the first user, whose password is `password` or made.
    fn users(&self, password: Option<Zeroizing<String>>) -> anyhow::Result<Users> {
        let path = self.dir.join("users.toml");
        if path.exists() {
            return Ok(Users {
                text: read(&path)?,
                are_new: false,
                password: None,
            });
        }
        let made_password = password.is_none().then(|| random_password(self.rng));
        let password = match &made_password {
            Some(made) => Zeroizing::new(made.clone()),
            None => password.unwrap_or_default(),
        };
        let hash = password::hash(&password, password::DEFAULT_COST, self.rng)?;
        let name = toml::Value::from(self.plan.user.as_str());
        let text = format!(
            "# One table for each user. Create password hashes with `castor password \
             hash`.\n[[user]]\nname = {name}\npassword = \"{hash}\"\n"
        );
        Ok(Users {
            text: Zeroizing::new(text.into_bytes()),
            are_new: true,
            password: made_password,
        })
    }

    /// The folder of definitions. That of the plan's application is made once: whoever removes it may have moved it to the
    /// cluster. Returns what should be known.
    fn services(&self, made: &mut Vec<PathBuf>) -> anyhow::Result<Vec<String>> {
        let folder = self.dir.join("services");
        make_folder(&folder)?;
        let (note, application) = (self.dir.join(APPLICATION), &self.plan.application);
        let known = std::fs::read_to_string(&note).ok();
        let mut notes = Vec::new();
        if known.as_deref() == Some("") {
            notes.push(format!(
                "no service definition was created for {application}: this cluster and its \
                 definitions were restored from a backup"
            ));
        } else if known.as_ref() != Some(application) {
            let (name, text) = definition(application);
            let path = folder.join(name);
            if !path.exists() {
                files::write(&path, text.as_bytes(), PUBLIC)?;
                made.push(path);
            }
            files::write(&note, application.as_bytes(), PUBLIC)?;
        }
        let read = ServiceFolder::open(folder)?;
        // The keys of applications lie on the nodes.
        let found = read.problems().iter();
        let problems: Vec<String> = found
            .filter(|problem| problem.finding.key != "publicKey.location")
            .map(ToString::to_string)
            .collect();
        if !problems.is_empty() {
            bail!("{}", problems.join("\n"));
        }
        Ok(notes)
    }

    /// Everything that one node gets.
    fn node(
        &self,
        name: &NodeName,
        address: IpAddr,
        voters: &VoterSet,
        program: &[u8],
        users: &[u8],
    ) -> anyhow::Result<Vec<u8>> {
        let mut archive = Archive::new(name.as_str(), self.now_ms)?;
        let script = install(
            name.as_str(),
            &format!("the Castor node {name}"),
            INSTALL_NODE,
        )?;
        archive.program("install", script.as_bytes())?;
        archive.program("castor", program)?;
        archive.file("castor.service", UNIT.as_bytes())?;
        archive.file("60-castor.conf", SYSCTL.as_bytes())?;
        let settings = std::fs::read_to_string(self.dir.join(common::SETTINGS))?;
        let own = configuration(self.plan, voters, name, address).render()?;
        archive.file("castor.toml", common::merge(&own, &settings)?.as_bytes())?;
        let authority = self.authority();
        let own = authority.join(name.as_str());
        let mut files = Vec::new();
        let pki = |folder: &Path, name: &str| (format!("pki/{name}"), folder.join(name));
        files.extend(["ca.pem", "keyring"].map(|shared| pki(&authority, shared)));
        files.extend(["node.pem", "node.key", "http.pem", "http.key"].map(|name| pki(&own, name)));
        let services = self.dir.join("services");
        for path in definitions(&services)? {
            let inside = path.strip_prefix(&services)?.display().to_string();
            files.push((format!("services/{inside}"), path));
        }
        for path in common::present(&self.dir.join(common::FILES))?.into_keys() {
            let inside = path.display().to_string();
            if OWN.contains(&&*inside) || files.iter().any(|(known, _)| *known == inside) {
                bail!(
                    "files/{inside}: the archive already has a file with this name; rename or \
                     remove it"
                );
            }
            files.push((inside, self.dir.join(common::FILES).join(path)));
        }
        archive.file("users.toml", users)?;
        if own.join(ADDED).exists() {
            archive.file(ADDED, b"")?;
        }
        let mut list = "users.toml\n".to_owned();
        for (inside, path) in files {
            archive.file(&inside, &read(&path)?)?;
            list.push_str(&inside);
            list.push('\n');
        }
        archive.file("files", list.as_bytes())?;
        Ok(archive.finish())
    }

    /// Everything that the host of nginx gets.
    fn proxy(&self) -> anyhow::Result<Vec<u8>> {
        let mut archive = Archive::new("proxy", self.now_ms)?;
        let script = install("proxy", "nginx in front of the Castor nodes", INSTALL_PROXY)?;
        archive.program("install", script.as_bytes())?;
        archive.file("nginx.conf", nginx(self.plan).render()?.as_bytes())?;
        let front = self.front();
        for (name, path) in [
            ("front.pem", &front.certificate),
            ("front.key", &front.key),
            ("http-ca.pem", &self.authority().join("http-ca.pem")),
        ] {
            // nginx reads only strict PEM.
            let text =
                castor_config::pem::read_text(path).with_context(|| path.display().to_string())?;
            archive.file(&format!("tls/{name}"), text.as_bytes())?;
        }
        Ok(archive.finish())
    }

    /// What Prometheus needs to find the nodes, and the alerts.
    fn prometheus(&self) -> anyhow::Result<()> {
        files::write(&self.dir.join("castor-rules.yml"), RULES, PUBLIC)?;
        let nodes = self.plan.nodes.values();
        let nodes: Vec<String> = nodes
            .map(|at| format!("\"{}\"", SocketAddr::new(*at, OPS_PORT)))
            .collect();
        let text = format!(
            "# For prometheus.yml, on a host listed under `monitoring` in the \
             plan.\nrule_files:\n  - castor-rules.yml\nscrape_configs:\n  - job_name: castor\n    \
             static_configs:\n      - targets: [{}]\n",
            nodes.join(", ")
        );
        files::write(&self.dir.join("prometheus.yml"), text.as_bytes(), PUBLIC)
    }
}

fn read(path: &Path) -> anyhow::Result<Zeroizing<Vec<u8>>> {
    let bytes = files::read_whole(path, common::BYTES_MAX)
        .with_context(|| format!("cannot read {}", path.display()))?;
    Ok(Zeroizing::new(bytes))
}

/// The script that installs a host: the beginning that all have, and what is its own.
fn install(name: &str, what: &str, own: &str) -> anyhow::Result<String> {
    texts::fill(
        &format!("{INSTALL}{own}"),
        &json!({ "name": name, "what": what }),
    )
}

/// One node's configuration: what differs between nodes, and what the plan says. A key that is missing has its default, or
/// what the cluster sets for all nodes.
fn configuration(plan: &Plan, voters: &VoterSet, name: &NodeName, address: IpAddr) -> NodeText {
    let at = |address: IpAddr, port| SocketAddr::new(address, port).to_string();
    // Where others may read, the node itself still reads over loopback.
    let any = if address.is_ipv4() { "0.0.0.0" } else { "[::]" };
    let ops = if plan.monitoring.is_empty() {
        String::new()
    } else {
        format!("{any}:{OPS_PORT}")
    };
    let prefix = match plan.public_url.path() {
        "" => "/",
        "/cas" => "",
        other => other,
    };
    NodeText {
        made_by: "Made by `castor setup write`.".to_owned(),
        node: name.to_string(),
        zone: plan
            .zones
            .get(name)
            .map(ToString::to_string)
            .unwrap_or_default(),
        http: at(address, HTTP_PORT),
        primary: at(address, PRIMARY_PORT),
        public_url: plan.public_url.0.clone(),
        prefix: prefix.to_owned(),
        proxies: plan.proxies.iter().map(ToString::to_string).collect(),
        request_id_header: REQUEST_ID_HEADER.to_owned(),
        certificate: "/etc/castor/pki/http.pem".to_owned(),
        key: "/etc/castor/pki/http.key".to_owned(),
        ops,
        monitoring: plan.monitoring.clone(),
        cluster: plan.name.clone(),
        cluster_listen: at(address, CLUSTER_PORT),
        seeds: plan
            .nodes
            .values()
            .map(|node| at(*node, CLUSTER_PORT))
            .collect(),
        voters: voters.iter().map(ToString::to_string).collect(),
        accept_without_quorum: plan.accept_mfa_without_quorum,
        audit: "/var/log/castor/audit.log".to_owned(),
        more: String::new(),
    }
}

/// nginx's configuration.
fn nginx(plan: &Plan) -> NginxText {
    let at = |port| {
        let nodes = plan.nodes.values();
        nodes
            .map(|node| SocketAddr::new(*node, port).to_string())
            .collect()
    };
    let port = plan.port();
    NginxText {
        pid: "/run/nginx.pid".to_owned(),
        logs: "/var/log/nginx".to_owned(),
        temp: String::new(),
        nodes: at(HTTP_PORT),
        primary: at(PRIMARY_PORT),
        listen: vec![port.to_string(), format!("[::]:{port}")],
        host: plan.host().to_owned(),
        prefix: plan.public_url.path().to_owned(),
        certificate: "/etc/nginx/tls/front.pem".to_owned(),
        key: "/etc/nginx/tls/front.key".to_owned(),
        ca: "/etc/nginx/tls/http-ca.pem".to_owned(),
        upstream_header: String::new(),
    }
}

/// Name and text of the definition of an application: its address and all below it. Every other definition comes first.
fn definition(application: &str) -> (String, String) {
    let address = application.trim_end_matches('/');
    let host = Url::parse(address).map_or(address, |url| url.without_scheme());
    let name: String = host
        .chars()
        .map(|c| {
            if c.is_ascii_alphanumeric() || c == '.' {
                c
            } else {
                '_'
            }
        })
        .collect();
    let digest = blake3::hash(address.as_bytes());
    let [a, b, c, d, ..] = *digest.as_bytes();
    // An id that others are unlikely to have, and that a second run comes to again.
    let id = u32::from_be_bytes([a, b, c, d]);
    let definition = json!({
        "@class": "org.apereo.cas.services.CasRegisteredService",
        "serviceId": format!("^{}(/.*)?$", regex::escape(address)),
        "name": host,
        "id": id,
        "evaluationOrder": LAST,
    });
    (format!("{name}-{id}.json"), format!("{definition:#}\n"))
}

#[cfg(test)]
mod tests;
