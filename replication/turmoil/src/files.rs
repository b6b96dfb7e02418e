//! Writes the configuration of the three nodes, which is as `castor setup write` leaves it.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use castor_authn::password::{self, Argon2Cost};
use castor_config::ConfigSources;
use castor_util::clock::Rng;
use tempfile::TempDir;

use crate::BoxError;
use crate::cluster::{NODES, node_name};

pub const PUBLIC_ORIGIN: &str = "https://sso.example.org";
pub const HTTP_PORT: u16 = 8443;
pub const OPS_PORT: u16 = 8444;
pub const CLUSTER_PORT: u16 = 8445;
/// The bearer token of the administration API.
pub const ADMIN_TOKEN: &str = "0123456789abcdef-simulation";

/// The number of users in the users file, named `user0` and so on.
pub const USERS: usize = 20;
/// The first password of every user.
pub const PASSWORD: &str = "correct horse";
/// The number of services that are defined in a file.
pub const SERVICES: u64 = 5;

/// The lowest cost that Argon2 allows, since a run has hundreds of logins.
const MIN_HASH_COST: Argon2Cost = Argon2Cost {
    memory_kib: 8,
    passes: 1,
    lanes: 1,
};

const KEYRING: &str = "castor-key-v1 current 00c0ffee 1795000000000 \
                    AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA";
const CA_PEM: &str = include_str!("../testdata/authority.pem");
const IDENTITIES: [(&str, &str); NODES] = [
    (
        include_str!("../testdata/n0.pem"),
        include_str!("../testdata/n0.key"),
    ),
    (
        include_str!("../testdata/n1.pem"),
        include_str!("../testdata/n1.key"),
    ),
    (
        include_str!("../testdata/n2.pem"),
        include_str!("../testdata/n2.key"),
    ),
];
const SERVICE: &str = r#"{
  "@class": "org.apereo.cas.services.CasRegisteredService",
  "id": 1,
  "name": "Applications",
  "logoutType": "NONE",
  "serviceId": "^http://app[0-9]+\\.example\\.org/.*",
  "attributeReleasePolicy": {
    "@class": "org.apereo.cas.services.ReturnAllAttributeReleasePolicy"
  }
}
"#;

/// Returns the URL of a service that is defined in a file.
pub fn service_url(number: u64) -> String {
    format!("http://app{number}.example.org/in?x=1")
}

/// A folder that is deleted after the run. It is the working directory of the process.
pub struct ConfigFiles {
    _folder: TempDir,
    password_hash: String,
}

impl ConfigFiles {
    /// Writes the files that nodes at these addresses need.
    pub fn write(addresses: &[IpAddr]) -> Result<Self, BoxError> {
        let folder = tempfile::tempdir()?;
        std::env::set_current_dir(folder.path())?;
        let files = Self {
            _folder: folder,
            password_hash: password::hash(PASSWORD, MIN_HASH_COST, &Rng::system())?,
        };

        write_file("authority.pem", CA_PEM)?;
        write_file("keyring", KEYRING)?;
        files.write_users(&[])?;
        std::fs::create_dir("services")?;
        write_file("services/applications-1.json", SERVICE)?;

        for (index, (certificate, key)) in IDENTITIES.iter().enumerate() {
            let name = node_name(index);
            write_file(&format!("{name}.pem"), certificate)?;
            write_file(&format!("{name}.key"), key)?;
            write_file(&format!("{name}.toml"), &render_config(index, addresses))?;
        }
        Ok(files)
    }

    /// Writes the users file, in which the users with these names are disabled.
    pub fn write_users(&self, disabled: &[String]) -> io::Result<()> {
        let mut text = String::new();
        for number in 0..USERS {
            let name = format!("user{number}");
            text.push_str(&format!(
                "[[user]]\nname = \"{name}\"\npassword = \"{}\"\ndisabled = {}\n\
                 attributes = {{ mail = [\"{name}@example.org\"], shirt = {number} }}\n",
                self.password_hash,
                disabled.contains(&name),
            ));
        }
        write_file("users.toml", &text)
    }

    /// Returns where a node finds its configuration.
    pub fn sources(index: usize) -> ConfigSources {
        ConfigSources {
            file: Some(stable_path(&format!("{}.toml", node_name(index)))),
            ..ConfigSources::default()
        }
    }

    /// Returns the state folder of a node.
    pub fn state_folder(index: usize) -> PathBuf {
        stable_path(&format!("state-{}", node_name(index)))
    }
}

/// Returns a path that is the same in every run. Nodes put paths into messages to their peers.
fn stable_path(name: &str) -> PathBuf {
    PathBuf::from("/proc/self/cwd").join(name)
}

fn write_file(name: &str, text: &str) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt as _;

    std::fs::write(name, text)?;
    std::fs::set_permissions(name, std::fs::Permissions::from_mode(0o600))
}

fn render_config(index: usize, addresses: &[IpAddr]) -> String {
    let name = node_name(index);
    let with_port = |ip: &IpAddr| format!("{ip}:{CLUSTER_PORT}");
    let advertise = with_port(&addresses[index]);
    let seeds: Vec<String> = addresses.iter().map(with_port).collect();
    let voters: Vec<String> = (0..NODES).map(node_name).collect();

    format!(
        r#"
[node]
name = "{name}"
state_folder = "state-{name}"
threads = 1

[http]
listen = "127.0.0.1:{HTTP_PORT}"
public_url = "{PUBLIC_ORIGIN}/cas"

[ops]
listen = "127.0.0.1:{OPS_PORT}"
admin_socket = "admin-{name}"
token = "{ADMIN_TOKEN}"

[cluster]
name = "sim"
listen = "0.0.0.0:{CLUSTER_PORT}"
advertise = "{advertise}"
seeds = {seeds:?}
ca_file = "authority.pem"
certificate = "{name}.pem"
key = "{name}.key"
keyring_file = "keyring"

[tickets]
snapshot = "journal"

[factors]
voters = {voters:?}

[authn.file]
path = "users.toml"

[authn.throttle]
user_failures = 1000
address_failures = 100000

[services]
folder = "services"

[audit]
output = "file"
file = "/dev/null"

[log]
level = "error"
"#
    )
}
