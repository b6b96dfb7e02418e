//! Configures and runs nginx as the reverse proxy of the demo.
//!
//! Its files are in `DIR/nginx`, and the configuration is tested before the start. It runs as a
//! child process that ends with the demo. nginx must already be installed.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use super::files::NodeFiles;
use super::processes::signal_child;
use super::state::{create_private_dir, write_private};
use super::web_ca::CertificateFiles;
use castor_commands::setup::templates::{IssuerRoute, NginxTemplateParams};
use castor_util::clock;

/// The response header that shows the sample applications which node served a request.
pub(super) const UPSTREAM_HEADER: &str = "Castor-Demo-Upstream";
/// How long nginx may take to finish open requests.
const QUIT_TIMEOUT: Duration = Duration::from_secs(3);

/// The inputs of the nginx configuration.
#[derive(Debug)]
pub(super) struct ProxyConfig<'a> {
    pub(super) listen: IpAddr,
    pub(super) port: u16,
    pub(super) host: &'a str,
    /// Castor's context path; empty for the root.
    pub(super) prefix: &'a str,
    pub(super) identity: &'a CertificateFiles,
    pub(super) ca_file: &'a Path,
    pub(super) nodes: &'a [NodeFiles],
}

/// Finds the nginx executable.
///
/// # Errors
/// Fails with installation advice if there is none.
pub(super) fn find_program() -> anyhow::Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain([
        PathBuf::from("/usr/sbin"),
        PathBuf::from("/usr/local/sbin"),
        PathBuf::from("/usr/local/nginx/sbin"),
    ]);
    let mut programs = folders.map(|folder| folder.join("nginx"));
    programs.find(|program| program.is_file()).context(
        "nginx is not installed: install it (Debian: apt-get install nginx), or start the demo \
         with --no-nginx",
    )
}

/// Renders the configuration, with `dir` as nginx's folder.
///
/// # Errors
/// Fails if the template is invalid, which the tests rule out.
pub(super) fn render_config(dir: &Path, config: &ProxyConfig<'_>) -> anyhow::Result<String> {
    let upstreams = |port: fn(&NodeFiles) -> u16| {
        let nodes = config.nodes.iter();
        nodes
            .map(|node| format!("127.0.0.1:{}", port(node)))
            .collect()
    };
    let listen: Vec<String> = listen_addresses(config.listen, config.port)
        .into_iter()
        .map(|address| SocketAddr::new(address, config.port).to_string())
        .collect();
    let text = |path: &Path| path.display().to_string();
    let nodes_use_tls = config.nodes.iter().any(|node| node.tls);
    let issuers = config.nodes.iter().map(|node| {
        let primary = SocketAddr::from((Ipv4Addr::LOCALHOST, node.state.primary_port));
        IssuerRoute::new(&node.state.name, primary)
    });

    NginxTemplateParams {
        pid: text(&dir.join("nginx.pid")),
        logs: text(&dir.join("logs")),
        temp: text(&dir.join("temp")),
        nodes: upstreams(|node| node.state.http_port),
        primary: upstreams(|node| node.state.primary_port),
        issuers: issuers.collect(),
        listen,
        host: config.host.to_owned(),
        prefix: config.prefix.to_owned(),
        certificate: text(&config.identity.certificate),
        key: text(&config.identity.key),
        ca: if nodes_use_tls {
            text(config.ca_file)
        } else {
            String::new()
        },
        upstream_header: UPSTREAM_HEADER.to_owned(),
    }
    .render()
}

/// Returns the addresses to listen on. For `127.0.0.1` this includes `::1`, if it is available.
fn listen_addresses(listen: IpAddr, port: u16) -> Vec<IpAddr> {
    let mut addresses = vec![listen];
    let v6 = IpAddr::V6(Ipv6Addr::LOCALHOST);
    if listen == IpAddr::V4(Ipv4Addr::LOCALHOST) && TcpListener::bind((v6, port)).is_ok() {
        addresses.push(v6);
    }
    addresses
}

/// A running nginx.
#[derive(Debug)]
pub(super) struct Nginx {
    child: Child,
    error_log: PathBuf,
}

impl Nginx {
    /// Writes the configuration, tests it and starts nginx.
    ///
    /// # Errors
    /// Fails if nginx rejects the configuration or cannot be started.
    pub(super) async fn start(
        program: &Path,
        dir: &Path,
        config: &ProxyConfig<'_>,
    ) -> anyhow::Result<Self> {
        let dir = create_private_dir(&dir.join("nginx"))?;
        create_private_dir(&dir.join("logs"))?;
        create_private_dir(&dir.join("temp"))?;
        let file = dir.join("nginx.conf");
        write_private(&file, render_config(&dir, config)?.as_bytes())?;
        let command = || {
            let mut command = Command::new(program);
            command.arg("-p").arg(&dir).arg("-c").arg(&file);
            // Otherwise nginx uses the system's error log until it has read the configuration.
            command.arg("-e").arg(dir.join("logs/error.log"));
            command.stdin(Stdio::null()).process_group(0);
            command
        };
        let check = command()
            .arg("-t")
            .kill_on_drop(true)
            .output()
            .await
            .with_context(|| format!("cannot run {}", program.display()))?;
        if !check.status.success() {
            bail!("nginx: {}", String::from_utf8_lossy(&check.stderr).trim());
        }
        let child = command()
            .args(["-g", "daemon off;"])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .with_context(|| format!("cannot run {}", program.display()))?;
        Ok(Self {
            child,
            error_log: dir.join("logs/error.log"),
        })
    }

    /// Waits until nginx exits unexpectedly, and returns an error message.
    ///
    /// *Cancel safety*: safe.
    pub(super) async fn wait_for_exit(&mut self) -> String {
        let status = match self.child.wait().await {
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        format!("nginx exited ({status}): see {}", self.error_log.display())
    }

    /// Stops nginx gracefully, and terminates it if that takes too long.
    pub(super) async fn stop(mut self) {
        signal_child(&self.child, Signal::QUIT);
        if tokio::time::timeout(QUIT_TIMEOUT, self.child.wait())
            .await
            .is_err()
        {
            // On TERM the master stops its workers. KILL would leave them running.
            signal_child(&self.child, Signal::TERM);
            let _ = tokio::time::timeout(QUIT_TIMEOUT, self.child.wait()).await;
        }
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        // A master that is killed leaves its workers behind, which hold the ports.
        signal_child(&self.child, Signal::TERM);
    }
}

/// Stops the nginx of an earlier run in this folder, and returns whether there was one.
pub(super) async fn stop_stale(dir: &Path) -> bool {
    let dir = dir.join("nginx");
    let Ok(text) = std::fs::read_to_string(dir.join("nginx.pid")) else {
        return false;
    };
    let Some(pid) = text.trim().parse::<i32>().ok().and_then(Pid::from_raw) else {
        return false;
    };
    let is_running = || {
        // nginx writes its whole command line into its title.
        let file = dir.join("nginx.conf").display().to_string();
        std::fs::read(format!("/proc/{}/cmdline", text.trim())).is_ok_and(|line| {
            let line = String::from_utf8_lossy(&line).into_owned();
            line.contains("nginx") && line.contains("master") && line.contains(&file)
        })
    };
    if !is_running() {
        return false;
    }
    let deadline = clock::timer_now() + QUIT_TIMEOUT;
    while is_running() {
        let is_overdue = clock::timer_now() >= deadline;
        let _ = kill_process(
            pid,
            if is_overdue {
                Signal::KILL
            } else {
                Signal::TERM
            },
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::super::state::NodeState;
    use super::*;

    fn node(number: u16, tls: bool) -> NodeFiles {
        NodeFiles {
            state: NodeState {
                name: format!("node{number}"),
                http_port: 8500 + number,
                primary_port: 8700 + number,
                ops_port: 1,
                cluster_port: 2,
            },
            folder: "/d".into(),
            config: "/d/castor.toml".into(),
            admin_socket: "/d/admin.sock".into(),
            log: "/d/castor.log".into(),
            tls,
            listen: IpAddr::V4(Ipv4Addr::LOCALHOST),
            prefix: "/cas".into(),
            host: "127.0.0.1".into(),
        }
    }

    fn render(tls: bool) -> String {
        let nodes = [node(1, tls), node(2, tls)];
        let identity = CertificateFiles {
            certificate: "/d w/f.pem".into(),
            key: "/d w/f.key".into(),
        };
        let config = ProxyConfig {
            listen: IpAddr::V4(Ipv4Addr::LOCALHOST),
            port: 8443,
            host: "localhost",
            prefix: "/cas",
            identity: &identity,
            ca_file: Path::new("/d w/ca.pem"),
            nodes: &nodes,
        };
        render_config(Path::new("/d w/nginx"), &config).unwrap()
    }

    #[test]
    fn config_has_recommended_settings() {
        let text = render(false);
        for line in [
            "server 127.0.0.1:8701 max_fails=10 fail_timeout=2s;",
            "server 127.0.0.1:8702 max_fails=10 fail_timeout=2s;",
            "server 127.0.0.1:8502 max_fails=0 backup;",
            "listen 127.0.0.1:8443 ssl;",
            "proxy_connect_timeout 500ms;",
            "proxy_read_timeout 10s;",
            "proxy_read_timeout 3s;",
            "proxy_next_upstream error timeout http_503;",
            "proxy_set_header Castor-Request-Id $request_id;",
            "proxy_set_header X-Forwarded-For   $remote_addr;",
            "ssl_certificate     \"/d w/f.pem\";",
            "proxy_pass http://castor;",
            "location /idp/ {",
            "limit_req_zone $binary_remote_addr zone=castor_devices:1m rate=2r/s;",
            "location = /cas/oidc/deviceAuthorization {\n      limit_req zone=castor_devices ",
        ] {
            assert!(text.contains(line), "{line} is not in\n{text}");
        }
        assert!(!text.contains("proxy_ssl_verify"));
        let (others, _) = text.split_once("location @resend").unwrap();
        assert!(
            !others.contains("non_idempotent"),
            "nginx must not retry a password submission"
        );
    }

    #[test]
    fn nodes_behind_tls_are_verified() {
        let text = render(true);
        assert!(text.contains("proxy_ssl_verify on;"));
        assert!(text.contains("proxy_ssl_trusted_certificate \"/d w/ca.pem\";"));
        assert!(text.contains("proxy_pass https://castor;"));
    }
}
