//! The arguments of `castor demo`. They are validated before the demo touches any file or port.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use anyhow::bail;
use castor_proto::limits::MAX_NODES;

/// A local demo cluster.
#[derive(Debug, Clone, clap::Args)]
#[command(
    about = "Starts a demo cluster on this machine, behind nginx",
    after_help = "Examples:\n  castor demo\n  castor demo --nodes 5 --dir /tmp/five\n  \
                  castor demo --set tickets.tgt.idle=5m --fill 100000\n  \
                  castor demo --listen 0.0.0.0 --host sso.example.org --services ./services\n\n\
                  DIR/cluster.json describes the running cluster for scripts. Running again with \
                  the same DIR keeps the keys, ports and names; remove DIR to start over."
)]
pub struct DemoArgs {
    /// Number of nodes, at most 30. Defaults to three on the first run, and to the previous number
    /// after that
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=MAX_NODES as i64))]
    pub nodes: Option<u8>,
    /// Directory for all files of the demo
    #[arg(long, value_name = "DIR", default_value = "castor-demo")]
    pub dir: PathBuf,
    /// IP address that the demo listens on. If it is not loopback, the password is random and only
    /// the services from --services are registered
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1")]
    pub listen: IpAddr,
    /// Host name at which users reach the demo
    #[arg(long, value_name = "NAME")]
    pub host: Option<String>,
    /// Runs without nginx: the nodes serve HTTPS themselves, and the first node is the entry point
    #[arg(long)]
    pub no_nginx: bool,
    /// Also uses verified HTTPS between nginx and the nodes, as on separate machines
    #[arg(long)]
    pub tls: bool,
    /// Directory with service definitions to copy into DIR/services
    #[arg(long, value_name = "FOLDER")]
    pub services: Option<PathBuf>,
    /// Users file to load in addition to the user casuser
    #[arg(long, value_name = "FILE")]
    pub users: Option<PathBuf>,
    /// Also starts an OpenLDAP directory whose users can log in
    #[arg(long)]
    pub ldap: bool,
    /// Overrides a setting on all nodes
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    pub set: Vec<String>,
    /// Creates this many synthetic sessions once the cluster is up
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub fill: Option<u64>,
}

/// Settings that the demo manages itself, each with the option to use instead.
const MANAGED_SETTINGS: [(&str, &str); 18] = [
    ("node.name", ""),
    ("node.demo_folder", ""),
    ("http.listen", "use --listen for the reverse proxy"),
    ("http.primary_listen", ""),
    ("http.tls.certificate", "use --tls"),
    ("http.tls.key", "use --tls"),
    ("ops.listen", ""),
    ("ops.admin_socket", ""),
    ("cluster.name", ""),
    ("cluster.listen", ""),
    ("cluster.advertise", ""),
    ("cluster.seeds", "use --nodes"),
    ("cluster.ca_file", ""),
    ("cluster.certificate", ""),
    ("cluster.key", ""),
    ("cluster.keyring_file", ""),
    ("authn.file.path", "use --users"),
    ("services.folder", "use --services"),
];

impl DemoArgs {
    /// Checks that the arguments are consistent.
    ///
    /// # Errors
    ///
    /// Returns one line that names the argument and the remedy.
    pub fn validate(&self) -> anyhow::Result<()> {
        for set in &self.set {
            let key = set.split('=').next().unwrap_or_default().trim();
            if let Some((key, advice)) =
                MANAGED_SETTINGS.iter().find(|(managed, _)| *managed == key)
            {
                let advice = if advice.is_empty() {
                    "leave it out"
                } else {
                    advice
                };
                bail!("--set {key}: the demo manages this setting itself; {advice}");
            }
        }
        if let Some(host) = &self.host
            && !is_host_name(host)
        {
            bail!("--host {host:?}: give a host name or an address, without port or scheme");
        }
        if !self.is_local() && self.host.is_none() && self.listen.is_unspecified() {
            bail!(
                "--listen {}: give --host too, the host name under which users reach this machine",
                self.listen
            );
        }
        Ok(())
    }

    /// Returns whether the demo listens on loopback only.
    pub fn is_local(&self) -> bool {
        self.listen.is_loopback()
    }

    /// Returns the host name for the demo's public URL and certificate.
    pub fn host_name(&self) -> String {
        match &self.host {
            Some(host) => host.clone(),
            None if self.listen == IpAddr::V4(Ipv4Addr::LOCALHOST) => "localhost".to_owned(),
            None => self.listen.to_string(),
        }
    }

    /// Like `host_name`, but puts an IPv6 address in brackets.
    pub fn host_in_url(&self) -> String {
        let host = self.host_name();
        match host.parse::<IpAddr>() {
            Ok(IpAddr::V6(ipv6)) => format!("[{ipv6}]"),
            _ => host,
        }
    }

    /// Returns the path prefix, honoring `--set http.prefix`. It is empty for the root.
    pub fn prefix(&self) -> &str {
        let mut set = self.set.iter().filter_map(|set| set.split_once('='));
        let prefix = set.rfind(|(key, _)| key.trim() == "http.prefix");
        prefix.map_or("/cas", |(_, path)| {
            path.trim().trim_matches('"').trim_end_matches('/')
        })
    }

    /// Returns whether the nodes serve HTTPS themselves.
    pub fn nodes_serve_tls(&self) -> bool {
        self.tls || self.no_nginx
    }
}

fn is_host_name(host: &str) -> bool {
    let label = |label: &str| {
        !label.is_empty()
            && label
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'-')
    };
    host.len() <= 253 && (host.parse::<IpAddr>().is_ok() || host.split('.').all(label))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        demo: DemoArgs,
    }

    fn validate_args(arguments: &[&str]) -> Result<(), String> {
        let argv = std::iter::once(&"demo").chain(arguments);
        let cli = TestCli::try_parse_from(argv).map_err(|error| error.to_string())?;
        cli.demo.validate().map_err(|error| error.to_string())
    }

    #[test]
    fn conflicting_arguments_are_rejected() {
        assert_eq!(validate_args(&[]), Ok(()));
        assert_eq!(validate_args(&["--nodes", "30"]), Ok(()));
        assert_eq!(validate_args(&["--set", "tickets.st.life=20s"]), Ok(()));
        assert_eq!(
            validate_args(&["--listen", "0.0.0.0", "--host", "sso.example.org"]),
            Ok(())
        );
        for (arguments, expected) in [
            (&["--set", "node.name=x"][..], "leave it out"),
            (&["--set", "services.folder = x"], "--services"),
            (&["--listen", "0.0.0.0"], "--host"),
            (&["--host", "https://x"], "without port or scheme"),
            (&["--nodes", "0"], "0"),
            (&["--nodes", "31"], "1..=30"),
            (&["--listen", "localhost"], "localhost"),
        ] {
            let error = validate_args(arguments).unwrap_err();
            assert!(error.contains(expected), "{arguments:?}: {error}");
        }
    }
}
