//! Writes the configuration files for the three nodes of a run.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use castor_authn::password::{self, Argon2Cost};
use castor_config::ConfigSources;
use castor_util::clock::Rng;
use tempfile::TempDir;

use crate::node::{BoxError, NODES, PEER_PORT, name};

/// The number of users, named `user0` and so on.
pub const USERS: usize = 20;
/// The password of every user.
pub const PASSWORD: &str = "correct horse";
/// The number of services.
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

pub fn service_url(number: u64) -> String {
    format!("http://app{number}.example.org/in?x=1")
}

/// A folder that is deleted after the run.
pub struct ConfigFiles(TempDir);

impl ConfigFiles {
    /// Writes the files that nodes at these addresses need.
    pub fn write(addresses: &[IpAddr]) -> Result<Self, BoxError> {
        let files = Self(tempfile::tempdir()?);
        let put = |name: &str, text: &str| std::fs::write(files.path(name), text);
        put("authority.pem", CA_PEM)?;
        put("keyring", KEYRING)?;
        put("users.toml", &render_users()?)?;
        std::fs::create_dir(files.path("services"))?;
        put("services/applications-1.json", SERVICE)?;
        let seeds: Vec<String> = addresses
            .iter()
            .map(|ip| format!("{ip}:{PEER_PORT}"))
            .collect();
        for (index, address) in addresses.iter().enumerate() {
            let name = name(index);
            let (certificate, key) = IDENTITIES[index];
            put(&format!("{name}.pem"), certificate)?;
            put(&format!("{name}.key"), key)?;
            let advertise = SocketAddr::new(*address, PEER_PORT);
            put(
                &format!("{name}.toml"),
                &render_config(&name, advertise, &seeds),
            )?;
        }
        Ok(files)
    }

    /// Where a node finds its configuration.
    pub fn sources(&self, index: usize) -> ConfigSources {
        ConfigSources {
            file: Some(self.path(&format!("{}.toml", name(index)))),
            ..ConfigSources::default()
        }
    }

    /// Returns the path of a file in the folder.
    pub fn path(&self, name: &str) -> std::path::PathBuf {
        Path::join(self.0.path(), name)
    }
}

fn render_users() -> Result<String, BoxError> {
    let mut text = String::new();
    for number in 0..USERS {
        let hash = password::hash(PASSWORD, MIN_HASH_COST, &Rng::system())?;
        text.push_str(&format!(
            "[[user]]\nname = \"user{number}\"\npassword = \"{hash}\"\n\
             attributes = {{ mail = [\"user{number}@example.org\"], shirt = {number} }}\n"
        ));
    }
    Ok(text)
}

fn render_config(name: &str, advertise: SocketAddr, seeds: &[String]) -> String {
    format!(
        "[node]\nname = \"{name}\"\n\
         [cluster]\nname = \"sim\"\nlisten = \"0.0.0.0:{PEER_PORT}\"\nadvertise = \"{advertise}\"\n\
         seeds = {seeds:?}\nca_file = \"authority.pem\"\ncertificate = \"{name}.pem\"\n\
         key = \"{name}.key\"\nkeyring_file = \"keyring\"\n\
         [authn.file]\npath = \"users.toml\"\n\
         [authn.throttle]\nuser_failures = 1000\naddress_failures = 100000\n\
         [services]\nfolder = \"services\"\n\
         [audit]\noutput = \"file\"\nfile = \"/dev/null\"\n"
    )
}
