//! Reads everything that a node needs before it binds anything: certificates, keys, users, service definitions and
//! templates.
//!
//! `castor serve` and `castor config check` use the same checks. They report all problems at once, each in one line
//! that names the key, the file and the remedy, and says whether it may pass by itself.

pub mod problem;
mod sockets;

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use castor_proto::ids::NodeName;
use castor_proto::seal::keyring::KeyRing;
use castor_replication::driver::tls::{IdentityError, IdentityPem, NodeIdentity};
use rustix::fs::Access;

use castor_authn::attributes::Source;
use castor_authn::costs::NameKey;
use castor_authn::file::FileAuthenticator;
use castor_authn::ldap::LdapAuthenticator;
use castor_authn::password::HashPool;
use castor_authn::sql::SqlAuthenticator;
use castor_cluster::keys::Stored;
use castor_config::clock::{Clock, Rng};
use castor_config::pem;
use castor_config::source::read_bounded;
use castor_config::types::{AuditOutput, Listen};
use castor_config::{Cluster, Config, Loaded};
use castor_ops::audit::AuditError;
use castor_ops::outbound::Trust;
use castor_ops::server::tls;
use castor_services::file::ServiceFolder;
use castor_upstream::Provider;
use castor_web::Web;
use problem::{Problem, may_pass};

/// Everything that a node is made from, read and checked.
#[derive(Debug)]
pub struct Checked {
    /// The configuration.
    pub loaded: Loaded,
    /// Name of this node.
    pub node: NodeName,
    /// Certificate and key of the listener; absent if it serves plain HTTP.
    pub tls: Option<tls::Identity>,
    /// Certificate and key by which the node identifies itself to its peers.
    pub identity: Arc<NodeIdentity>,
    /// The key ring of the cluster, and the banned nodes.
    pub keys: Stored,
    /// Group of the administration socket.
    pub admin_group: Option<u32>,
    /// The users file.
    pub users: Arc<FileAuthenticator>,
    /// The databases with users.
    pub databases: Vec<Arc<SqlAuthenticator>>,
    /// The directories.
    pub directories: Vec<Arc<LdapAuthenticator>>,
    /// The sources of attributes.
    pub sources: Vec<Arc<Source>>,
    /// The other providers at which people sign in.
    pub upstreams: Vec<Arc<Provider>>,
    /// The service definitions.
    pub services: Arc<ServiceFolder>,
    /// Templates and assets.
    pub web: Arc<Web>,
    /// The certificate authorities that are trusted for calls to applications.
    pub trust: Trust,
}

impl Checked {
    /// Mistakes in files whose other entries are in force: the subject, and one line for each mistake.
    pub fn left_out(&self) -> Vec<(&'static str, String)> {
        let services: Vec<String> = self
            .services
            .problems()
            .iter()
            .map(ToString::to_string)
            .collect();
        let services = (!services.is_empty()).then(|| services.join("\n"));
        let found = [
            ("users", self.users.problems()),
            ("services", services),
            ("attributes", Source::problems(&self.sources)),
        ];
        let found = found.into_iter();
        found
            .filter_map(|(name, says)| Some((name, says?)))
            .collect()
    }
}

/// Reads and checks the files that `loaded` names.
///
/// # Errors
///
/// Every problem, one line each.
pub fn check(loaded: Loaded, clock: &Clock, rng: &Rng) -> Result<Checked, Vec<Problem>> {
    let config = &loaded.config;
    let mut problems = Vec::new();
    let mut note = |problem: Problem| problems.push(problem);
    let node = node_name(config).map_err(&mut note).ok();
    let tls = listener(config, clock).map_err(&mut note).ok();
    let identity = node.as_ref().and_then(|node| {
        let identity = identity(&config.cluster, node, clock);
        let is_nameless = is_nameless(config, Some(node));
        identity.map_err(|error| note(error.or(is_nameless))).ok()
    });
    let keys = keyring(config).map_err(&mut note).ok();
    let admin_group = admin_group(config).map_err(|says| note(Problem::about(says, [])));
    let users = users(config, keys.as_ref(), rng);
    let file = config.authn.file.path.as_path();
    let users = users
        .map_err(|says| note(Problem::about(says, [file])))
        .ok();
    let users =
        users.and_then(|users| Some((databases(config, &users).map_err(&mut note).ok()?, users)));
    let directories = directories(config);
    let directories =
        directories.map_err(|says| note(Problem::about(says, files_of_accounts(config))));
    let upstreams = upstreams(config).map_err(&mut note).ok();
    let services = definitions(config).map_err(&mut note).ok();
    let web = pages(config).map_err(&mut note).ok();
    let audit = audit_file(config).map_err(&mut note).ok();
    let sockets = sockets::check(config).map_err(&mut note).ok();
    let trust = trust(config).map_err(&mut note).ok();
    match (
        node,
        tls,
        identity,
        keys,
        admin_group.ok(),
        users.zip(directories.ok()).zip(upstreams),
        services,
        web,
        audit.and(sockets),
        trust,
    ) {
        (
            Some(node),
            Some(tls),
            Some(identity),
            Some(keys),
            Some(admin_group),
            Some((((databases, users), (directories, sources)), upstreams)),
            Some(services),
            Some(web),
            Some(()),
            Some(trust),
        ) => Ok(Checked {
            node,
            tls,
            identity: Arc::new(identity),
            keys,
            admin_group,
            users,
            databases,
            directories,
            sources,
            upstreams,
            services: Arc::new(services),
            web: Arc::new(web),
            trust,
            loaded,
        }),
        _ => Err(problems),
    }
}

fn node_name(config: &Config) -> Result<NodeName, Problem> {
    let name = config.node.resolved_name();
    name.map_err(|says| {
        Problem::about(format!("node.name: {says}"), []).or(is_nameless(config, None))
    })
}

/// Whether this host may still get the name that its node takes.
fn is_nameless(config: &Config, node: Option<&NodeName>) -> bool {
    config.node.name.is_none() && node.is_none_or(|node| node.as_str() == "localhost")
}

fn listener(config: &Config, clock: &Clock) -> Result<Option<tls::Identity>, Problem> {
    http_identity(config, clock).map_err(|error| {
        let files = (&config.http.tls.certificate, &config.http.tls.key);
        let (Some(certificate), Some(key)) = files else {
            return Problem::about(error, []);
        };
        let is_date = tls::are_good_at_another_time(certificate, key);
        Problem::about(error, [certificate.as_path(), key]).or(is_date)
    })
}

fn definitions(config: &Config) -> Result<ServiceFolder, Problem> {
    let folder = &config.services.folder;
    ServiceFolder::open(folder.clone()).map_err(|error| {
        let says = format!("services.folder: {}", one_line(&error.to_string()));
        Problem::about(says, [folder.as_path()])
    })
}

fn upstreams(config: &Config) -> Result<Vec<Arc<Provider>>, Problem> {
    castor_upstream::open(&config.authn).map_err(|says| {
        let files = castor_upstream::files(&config.authn);
        Problem::about(says, files.iter().map(PathBuf::as_path))
    })
}

fn trust(config: &Config) -> Result<Trust, Problem> {
    let settings = &config.outbound;
    let files = settings
        .ca_file
        .iter()
        .chain(&settings.proxy_credentials_file);
    Trust::from_settings(settings)
        .map_err(|error| Problem::about(error, files.map(PathBuf::as_path)))
}

fn pages(config: &Config) -> Result<Web, Problem> {
    Web::open(&config.web, &config.http.prefix.0).map_err(|error| {
        let folders = [&config.web.template_folder, &config.web.asset_folder];
        let folders = folders.into_iter().flatten();
        Problem::about(error, folders.map(PathBuf::as_path))
    })
}

/// The files that directories and sources of attributes need.
fn files_of_accounts(config: &Config) -> impl Iterator<Item = &Path> {
    let sources = config.authn.attributes.0.iter();
    let of_sources = sources.clone().flat_map(|source| {
        [&source.file, &source.password_file, &source.ca_file]
            .into_iter()
            .flatten()
    });
    let directories = config.authn.ldap.0.iter();
    let directories = directories.chain(sources.filter_map(|source| source.ldap.as_deref()));
    let of_directories = directories.flat_map(|directory| {
        [&directory.bind_password_file, &directory.ca_file]
            .into_iter()
            .flatten()
    });
    of_sources.chain(of_directories).map(PathBuf::as_path)
}

/// Settings that work but should be changed; one line each.
pub fn warnings(loaded: &Loaded) -> Vec<String> {
    let config = &loaded.config;
    let cluster = &config.cluster;
    let keys = [
        ("cluster.key", Some(&cluster.key)),
        ("cluster.keyring_file", Some(&cluster.keyring_file)),
        ("http.tls.key", config.http.tls.key.as_ref()),
        ("mail.password_file", config.mail.password_file.as_ref()),
    ];
    let keys = keys
        .into_iter()
        .filter_map(|(key, path)| Some((key, path?)));
    let secrets = loaded.secret_files.iter();
    let secrets = secrets.map(|(key, path)| (key.as_str(), path));
    let directories = config.authn.ldap.0.iter();
    let directories = directories
        .filter_map(|directory| Some(("authn.ldap", directory.bind_password_file.as_ref()?)));
    let sources = config.authn.attributes.0.iter().flat_map(|source| {
        let directory = source.ldap.as_ref();
        let of_directory = directory.and_then(|directory| directory.bind_password_file.as_ref());
        let files = [source.password_file.as_ref(), of_directory];
        files
            .into_iter()
            .flatten()
            .map(|path| ("authn.attributes", path))
    });
    let upstreams = config
        .authn
        .upstream
        .0
        .iter()
        .flat_map(|one| one.secret_files());
    let mut found: Vec<String> = keys
        .chain(upstreams.map(|path| ("authn.upstream", path)))
        .chain(secrets)
        .chain(
            config
                .authn
                .sql
                .0
                .iter()
                .filter_map(|one| Some(("authn.sql", one.password_file.as_ref()?))),
        )
        .chain(directories)
        .chain(sources)
        .filter_map(|(key, path)| exposed(key, path))
        .collect();
    if let Some(folder) = missing_audit_folder(config) {
        found.push(format!(
            // Log reference: files/audit-folder | The folder for the audit log is missing | Create it, or let systemd create it
            "audit.file: {}: this folder does not exist; create it before you start the service",
            folder.display()
        ));
    }
    found.extend(weak_hashes(config));
    found.extend(everybody_has_one_address(config));
    found.extend(people_without_mail(config));
    found
}

fn weak_hashes(config: &Config) -> impl Iterator<Item = String> {
    let weak = config
        .authn
        .sql
        .0
        .iter()
        .filter(|one| one.allow_weak_hashes);
    weak.map(|one| format!("authn.sql ({}): allow_weak_hashes: anyone who reads the table can recover most passwords; move to bcrypt or Argon2", one.name))
}

/// Warns if people of a directory cannot be told by mail what happens to their second factors.
fn people_without_mail(config: &Config) -> Option<String> {
    let wanted = &config.mail.attribute;
    let is_it = |attribute: &String| {
        let name = attribute
            .split_once(':')
            .map_or(&**attribute, |(_, new)| new);
        name.eq_ignore_ascii_case(wanted)
    };
    // Another source may have the addresses.
    let is_sure = config.mail.server.is_some() && config.authn.attributes.0.is_empty();
    let mut directories = config.authn.ldap.0.iter();
    let without = directories.find(|one| is_sure && !one.attributes.iter().any(is_it))?;
    Some(format!(
        "authn.ldap ({}): attributes: lacks {wanted}, so its users get no email; add it, or name \
         another in mail.attribute",
        without.name
    ))
}

/// Warns if all failed sign-ins would count against the address of the proxy: only a proxy on this machine can reach
/// the listener, and `http.trusted_proxies` does not trust it. A proxy on a Unix socket is always trusted.
fn everybody_has_one_address(config: &Config) -> Option<String> {
    let http = &config.http;
    let by_proxy = matches!(http.listen, Listen::Tcp(_)) && http.listen.is_local();
    let counts = config.authn.throttle.enabled;
    (counts && by_proxy && http.trusted_proxies.is_empty()).then(|| {
        format!(
            // Log reference: files/trusted-proxies | No reverse proxy is trusted | Set `http.trusted_proxies`
            "http.trusted_proxies: is empty, so all requests through a proxy on {} seem to come from the proxy, and \
             a few wrong passwords throttle everybody (authn.throttle); set it to the proxy's address, such as [\"127.0.0.1\"]",
            http.listen
        )
    })
}

/// Warns if users other than the service can read or change a secret file. If another user owns the file, its group may
/// read it, because the service has no other access.
fn exposed(key: &str, path: &Path) -> Option<String> {
    let data = std::fs::metadata(path).ok()?;
    let mode = data.mode() & 0o777;
    let user = rustix::process::geteuid();
    // Root checks the file on behalf of the service, which reads it through the group.
    let is_of_service = user.is_root() && data.gid() != 0;
    let own = data.uid() == user.as_raw() && !is_of_service;
    let allowed = if own { 0o700 } else { 0o740 };
    (mode & !allowed != 0).then(|| {
        // Root's file at 0600 would keep a service of another user from starting.
        let remedy = if own && user.is_root() {
            "give it to the service's group and run chmod 0640 on it (chmod 0600 if the service runs as root)".to_owned()
        } else {
            format!("run chmod {:04o} on it", mode & allowed & 0o640)
        };
        format!(
            // Log reference: files/permissions
            "{key}: {}: mode {mode:04o} lets other users read or change this secret; {remedy}, and replace the \
             secret if others may have read it",
            path.display()
        )
    })
}

/// The folder of the audit file if it does not exist yet: a service manager may create it.
fn missing_audit_folder(config: &Config) -> Option<&Path> {
    let folder = audit_path(config)?.parent()?;
    (!folder.as_os_str().is_empty() && !folder.exists()).then_some(folder)
}

fn audit_path(config: &Config) -> Option<&Path> {
    (config.audit.output == AuditOutput::File)
        .then_some(config.audit.file.as_deref())
        .flatten()
}

/// Whether the audit file can be written. The check does not create it: it may run as another user than the service,
/// which could then not write the file.
fn audit_file(config: &Config) -> Result<(), Problem> {
    let Some(path) = audit_path(config) else {
        return Ok(());
    };
    if missing_audit_folder(config).is_some() {
        return Ok(());
    }
    let opened = match File::options().append(true).open(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let folder = path
                .parent()
                .filter(|folder| !folder.as_os_str().is_empty())
                .unwrap_or(Path::new("."));
            let needed = Access::WRITE_OK | Access::EXEC_OK;
            rustix::fs::access(folder, needed).map_err(Into::into)
        }
        other => other.map(drop),
    };
    opened.map_err(|error| {
        let may_pass = may_pass(&error);
        let error = AuditError::Open {
            key: "audit.file",
            place: path.display().to_string(),
            error,
        };
        Problem::about(error, []).or(may_pass)
    })
}

/// The listener's certificate and key, when it has them.
pub fn http_identity(
    config: &Config,
    clock: &Clock,
) -> Result<Option<tls::Identity>, tls::TlsError> {
    match (&config.http.tls.certificate, &config.http.tls.key) {
        (Some(certificate), Some(key)) => tls::load(certificate, key, clock.wall_ms()).map(Some),
        // The checks of the configuration refuse one without the other.
        (None, _) | (_, None) => Ok(None),
    }
}

/// This node's certificate and key in its cluster.
pub fn cluster_identity(
    config: &Cluster,
    node: &NodeName,
    clock: &Clock,
) -> Result<NodeIdentity, String> {
    identity(config, node, clock).map_err(|error| error.says)
}

/// The same; an error also says whether it may pass by itself.
fn identity(config: &Cluster, node: &NodeName, clock: &Clock) -> Result<NodeIdentity, Problem> {
    let read = |key, path: &Path| read_pem(key, path).map_err(|says| Problem::about(says, [path]));
    let certificate = read("cluster.certificate", &config.certificate)?;
    let key = read("cluster.key", &config.key)?;
    let mut authority = read("cluster.ca_file", &config.ca_file)?;
    // If it is unknown whether the file exists, reading it says why.
    if config.join_ca_file().try_exists().unwrap_or(true) {
        authority.push('\n');
        authority.push_str(&read("cluster.ca_file", &config.join_ca_file())?);
    }
    let pem = IdentityPem {
        certificate: certificate.as_bytes(),
        key: key.as_bytes(),
        authority: authority.as_bytes(),
    };
    NodeIdentity::from_pem(&pem, &config.name, node, clock.wall_ms()).map_err(|error| {
        let (name, path) = match &error {
            IdentityError::NoKey | IdentityError::KeyMismatch => ("cluster.key", &config.key),
            IdentityError::NoAuthority => ("cluster.ca_file", &config.ca_file),
            _ => ("cluster.certificate", &config.certificate),
        };
        // The clock may be wrong.
        let is_date = matches!(
            error,
            IdentityError::Expired { .. } | IdentityError::NotYetValid { .. }
        );
        let says = format!("{name}: {}: {error}", path.display());
        Problem::about(says, [path.as_path()]).or(is_date)
    })
}

/// The keys that the node was set up with, and what has become of them since.
fn keyring(config: &Config) -> Result<Stored, Problem> {
    let path = &config.cluster.keyring_file;
    let wrong = |says: String| Problem::about(says, [path.as_path()]);
    let text = read("cluster.keyring_file", path).map_err(wrong)?;
    let text = zeroize::Zeroizing::new(text);
    let ring = KeyRing::parse(&text)
        .map_err(|error| wrong(format!("cluster.keyring_file: {}: {error}", path.display())))?;
    Stored::open(config, &ring).map_err(|error| {
        let folder = std::fs::read_dir(&config.node.state_folder);
        let says = format!("node.state_folder: {error:#}");
        Problem::about(says, []).or(folder.is_err_and(|error| may_pass(&error)))
    })
}

fn read(key: &str, path: &Path) -> Result<String, String> {
    read_bounded(path).map_err(|error| describe_unreadable(key, path, &error))
}

fn read_pem(key: &str, path: &Path) -> Result<zeroize::Zeroizing<String>, String> {
    pem::read_text(path).map_err(|error| match error {
        pem::Error::Unreadable(error) => describe_unreadable(key, path, &error),
        error => format!("{key}: {}: {error}", path.display()),
    })
}

fn describe_unreadable(key: &str, path: &Path, error: &std::io::Error) -> String {
    let remedy = match error.kind() {
        std::io::ErrorKind::NotFound => "create it with `castor pki`, or name another file",
        std::io::ErrorKind::PermissionDenied => "make it readable for the service",
        _ => "name another file",
    };
    format!(
        "{key}: {}: cannot be read: {error}; {remedy}",
        path.display()
    )
}

/// The group of the administration socket. That of the help desk must be there, too.
fn admin_group(config: &Config) -> Result<Option<u32>, String> {
    group("ops.help_desk_group", config.ops.help_desk_group.as_deref())?;
    group("ops.admin_group", config.ops.admin_group.as_deref())
}

/// The number of a group of this machine that a setting names.
pub fn group(key: &str, name: Option<&str>) -> Result<Option<u32>, String> {
    let Some(name) = name else {
        return Ok(None);
    };
    let groups = std::fs::read_to_string("/etc/group").unwrap_or_default();
    let gid = groups.lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next() == Some(name)).then(|| fields.nth(1)?.parse().ok())?
    });
    gid.map(Some)
        .ok_or_else(|| format!("{key}: /etc/group has no group {name:?}; add it or name another"))
}

fn users(
    config: &Config,
    keys: Option<&Stored>,
    rng: &Rng,
) -> Result<Arc<FileAuthenticator>, String> {
    let password = &config.authn.password;
    let pool = HashPool::start(password.threads, password.queue)
        .map_err(|error| format!("authn.password.threads: {error}; use fewer"))?;
    // No node starts without a key ring, but the users file is still checked, to report all problems at once.
    let key = keys.map_or_else(|| NameKey::drawn(rng), |keys| NameKey::of(keys.ring()));
    let path = config.authn.file.path.clone();
    FileAuthenticator::open(path, Arc::new(pool), key, rng.clone())
        .map(|users| users.ignoring_case(config.authn.file.ignore_case))
        .map(|users| Arc::new(users.before_others(!config.authn.later_handlers().is_empty())))
        .map_err(|error| format!("authn.file.path: {}", one_line(&error.to_string())))
}

fn databases(
    config: &Config,
    users: &FileAuthenticator,
) -> Result<Vec<Arc<SqlAuthenticator>>, Problem> {
    let opened = config.authn.sql.0.iter().map(|settings| {
        let files = [&settings.password_file, &settings.ca_file]
            .into_iter()
            .flatten();
        let opened = SqlAuthenticator::open(settings, Arc::clone(users.pool()));
        opened
            .map(Arc::new)
            .map_err(|says| Problem::about(says, files.map(PathBuf::as_path)))
    });
    opened.collect()
}

type Directories = Vec<Arc<LdapAuthenticator>>;

/// The directories and the sources of attributes.
fn directories(config: &Config) -> Result<(Directories, Vec<Arc<Source>>), String> {
    let directories = config.authn.ldap.0.iter();
    let directories = directories.map(|directory| LdapAuthenticator::open(directory).map(Arc::new));
    let sources = config.authn.attributes.0.iter();
    let sources = sources.map(|source| Source::open(source).map(Arc::new));
    Ok((
        directories.collect::<Result<_, _>>()?,
        sources.collect::<Result<_, _>>()?,
    ))
}

fn one_line(text: &str) -> String {
    text.lines().map(str::trim).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use castor_config::types::Cidr;
    use castor_config::value::Value as _;
    use castor_config::{self as config, Sources};

    /// The default configuration, with a trusted proxy on this machine.
    fn behind_a_proxy() -> Loaded {
        let mut loaded = config::load(&Sources::default()).unwrap();
        let proxy = toml::Value::String("127.0.0.1".to_owned());
        let proxies = vec![Cidr::from_toml(&proxy, Path::new("")).unwrap()];
        loaded.config.http.trusted_proxies = proxies;
        loaded
    }

    #[test]
    fn a_proxy_that_is_not_believed_is_named_where_it_makes_all_people_one() {
        let believed = behind_a_proxy();
        assert_eq!(everybody_has_one_address(&believed.config), None);
        let loaded = config::load(&Sources::default()).unwrap();
        let says = warnings(&loaded).join("\n");
        let mut config = loaded.config;
        assert!(says.starts_with("http.trusted_proxies: "), "{says}");
        assert!(says.contains("set it to"), "{says}");
        config.authn.throttle.enabled = false;
        assert_eq!(everybody_has_one_address(&config), None);
        config.authn.throttle.enabled = true;
        for listen in [
            Listen::Tcp("192.0.2.1:8443".parse().unwrap()),
            Listen::Unix("/run/castor/http.sock".into()),
        ] {
            config.http.listen = listen;
            assert_eq!(everybody_has_one_address(&config), None);
        }
    }

    #[test]
    fn a_directory_without_addresses_is_named_when_mail_is_sent() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("castor.toml");
        let says = |mail: &str, attributes: &str| {
            let text = format!(
                "{mail}\n[[authn.ldap]]\nname = \"staff\"\nurls = [\"ldaps://ldap.example.edu\"]\nbase = \"dc=x\"\n\
                 attributes = [{attributes}]\n"
            );
            std::fs::write(&file, text).unwrap();
            let sources = Sources {
                file: Some(file.clone()),
                ..Sources::default()
            };
            people_without_mail(&config::load(&sources).unwrap().config)
        };
        let mail = "[mail]\nserver = \"smtps://mail.example.edu\"\nfrom = \"noreply@example.edu\"";
        assert_eq!(says("", "\"cn\""), None);
        assert_eq!(says(mail, "\"cn\", \"rfc822Mailbox:Mail\""), None);
        let missing = says(mail, "\"cn\"").unwrap();
        assert!(missing.starts_with("authn.ldap (staff): "), "{missing}");
    }

    #[test]
    fn secrets_that_others_can_use_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let mut loaded = behind_a_proxy();
        let config = &mut loaded.config;
        let at = |name: &str| dir.path().join(name);
        config.cluster.key = at("node.key");
        config.cluster.keyring_file = at("keyring");
        config.http.tls.key = Some(at("http.key"));
        let with = |modes: [u32; 3]| {
            for (name, mode) in ["node.key", "keyring", "http.key"].iter().zip(modes) {
                std::fs::write(at(name), "secret").unwrap();
                let mode = std::fs::Permissions::from_mode(mode);
                std::fs::set_permissions(at(name), mode).unwrap();
            }
            warnings(&loaded)
        };
        assert_eq!(with([0o600, 0o400, 0o600]), [""; 0]);
        let says = with([0o644, 0o640, 0o602]);
        assert_eq!(says.len(), 3, "{says:?}");
        for (says, key) in says
            .iter()
            .zip(["cluster.key", "cluster.keyring_file", "http.tls.key"])
        {
            assert!(says.starts_with(&format!("{key}: ")), "{says}");
            assert!(says.contains("chmod 0600"), "{says}");
        }
    }

    #[test]
    fn a_token_that_others_can_read_is_named_wherever_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let (file, token) = (dir.path().join("castor.toml"), dir.path().join("token"));
        let secret = "0123456789abcdef0123";
        let proxies = "[http]\ntrusted_proxies = [\"127.0.0.1\"]\n";
        let with = |ops: &str, modes: [u32; 2]| {
            std::fs::write(&file, format!("{proxies}[ops]\n{ops}\n")).unwrap();
            std::fs::write(&token, secret).unwrap();
            for (path, mode) in [&file, &token].into_iter().zip(modes) {
                std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
            }
            let file = Some(file.clone());
            let sources = Sources {
                file,
                ..Sources::default()
            };
            warnings(&config::load(&sources).unwrap())
        };
        let by_file = "token_file = \"token\"";
        assert_eq!(with(by_file, [0o644, 0o600]), [""; 0]);
        for mode in [0o640, 0o604, 0o644] {
            let says = with(by_file, [0o644, mode]);
            assert_eq!(says.len(), 1, "{says:?}");
            assert!(says[0].starts_with("ops.token_file: "), "{says:?}");
            assert!(says[0].contains("chmod 0600"), "{says:?}");
        }
        let inline = format!("token = \"{secret}\"");
        assert_eq!(with(&inline, [0o600, 0o644]), [""; 0]);
        let says = with(&inline, [0o644, 0o600]);
        assert_eq!(says.len(), 1, "{says:?}");
        assert!(says[0].starts_with("ops.token: "), "{says:?}");
        assert!(!says[0].contains(secret), "{says:?}");
    }

    #[test]
    fn an_audit_file_that_cannot_be_written_is_a_problem_and_none_is_made() {
        let dir = tempfile::tempdir().unwrap();
        let mut loaded = behind_a_proxy();
        let mut check = |file: &str| {
            loaded.config.audit.output = AuditOutput::File;
            loaded.config.audit.file = Some(dir.path().join(file));
            let checked = audit_file(&loaded.config).map_err(|error| error.says);
            (checked, warnings(&loaded).len())
        };
        assert_eq!(check("audit.log"), (Ok(()), 0));
        assert!(!dir.path().join("audit.log").exists());
        std::fs::write(dir.path().join("audit.log"), "").unwrap();
        assert_eq!(check("audit.log"), (Ok(()), 0));
        assert_eq!(check("later/audit.log"), (Ok(()), 1));
        std::fs::create_dir(dir.path().join("folder")).unwrap();
        let says = check("folder").0.unwrap_err();
        assert!(says.starts_with("audit.file: "), "{says}");
        assert!(check("audit.log/below").0.is_err(), "below a file");
    }
}
