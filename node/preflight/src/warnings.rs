//! Finds settings that work but should be changed. None of them keeps a node from starting.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use castor_config::types::Listen;
use castor_config::{Config, Loaded};

use super::audit_path;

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
pub(super) fn missing_audit_folder(config: &Config) -> Option<&Path> {
    let folder = audit_path(config)?.parent()?;
    (!folder.as_os_str().is_empty() && !folder.exists()).then_some(folder)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::audit_file;
    use castor_config::types::{AuditOutput, Cidr};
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
