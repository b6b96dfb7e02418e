//! Starts the baseline servers that a cluster is compared with.
//!
//! They run behind an nginx that has the cluster's configuration with different addresses. All
//! processes are children of this one. They are stopped, and their files deleted, on drop.

use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use super::constant::CannedResponses;
use super::scratch_dir::ScratchDir;
use super::usage::ProcessGroup;
use crate::clock;
use crate::cluster::ClusterInfo;
use crate::http::UrlOrigin;

const PROCESS_TIMEOUT: Duration = Duration::from_secs(10);

/// Running `bench constant` servers, optionally behind nginx.
pub struct BaselineServers {
    servers: Vec<Child>,
    nginx: Option<Child>,
    /// Base URLs of the servers.
    pub urls: Vec<String>,
    /// Base URL of nginx, when there is one.
    pub proxy_url: Option<String>,
    folder: ScratchDir,
}

impl BaselineServers {
    /// Starts the servers in a new subdirectory of `folder`. If `nginx` names a configuration file,
    /// also starts a proxy.
    ///
    /// # Errors
    /// Fails if a process does not start or does not accept connections.
    pub async fn start(
        folder: &Path,
        responses: &CannedResponses,
        cluster: &ClusterInfo,
        nginx: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let folder = ScratchDir::create(folder, "ceiling")?;
        let file = folder.path().join("answers.json");
        std::fs::write(&file, serde_json::to_string_pretty(responses)?)
            .with_context(|| file.display().to_string())?;
        let mut baseline = Self {
            servers: Vec::new(),
            nginx: None,
            urls: Vec::new(),
            proxy_url: None,
            folder,
        };
        let mut ports = Vec::new();
        let program = std::env::current_exe().context("the path of this executable")?;
        let count = if nginx.is_some() {
            cluster.nodes.len()
        } else {
            1
        };
        for _ in 0..count {
            let port = free_port()?;
            let mut command = Command::new(&program);
            command.args(["bench", "constant", "--answers"]).arg(&file);
            command.args(["--listen", &format!("127.0.0.1:{port}")]);
            baseline.servers.push(spawn(command)?);
            baseline
                .urls
                .push(format!("http://127.0.0.1:{port}{}", responses.path));
            ports.push(port);
        }
        for port in &ports {
            wait_for_port(*port).await?;
        }
        if let Some(nginx) = nginx {
            baseline.start_nginx(nginx, cluster, &ports).await?;
        }
        Ok(baseline)
    }

    async fn start_nginx(
        &mut self,
        template: &Path,
        cluster: &ClusterInfo,
        ports: &[u16],
    ) -> anyhow::Result<()> {
        let text =
            std::fs::read_to_string(template).with_context(|| template.display().to_string())?;
        let port = free_port()?;
        let prefix = self.folder.path().join("nginx");
        for folder in ["logs", "temp"] {
            let folder = prefix.join(folder);
            std::fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
        }
        let old_prefix = template.parent().context("nginx.conf has no folder")?;
        let text = rewrite_addresses(&text, cluster, ports, port)?.replace(
            &old_prefix.display().to_string(),
            &prefix.display().to_string(),
        );
        let file = prefix.join("nginx.conf");
        std::fs::write(&file, text).with_context(|| file.display().to_string())?;
        let mut command = Command::new("nginx");
        command.arg("-p").arg(&prefix).arg("-c").arg(&file);
        command.arg("-e").arg(prefix.join("logs/error.log"));
        command.args(["-g", "daemon off;"]);
        self.nginx = Some(spawn(command)?);
        let path = super::load::target::context_path(&cluster.proxy_url);
        self.proxy_url = Some(format!("https://localhost:{port}{path}"));
        wait_for_port(port).await
    }

    /// The processes whose CPU time is counted: the servers and nginx.
    pub fn groups(&self) -> Vec<ProcessGroup> {
        let pids = self.servers.iter().filter_map(Child::id);
        let mut groups = vec![ProcessGroup::new("servers", pids)];
        if let Some(pid) = self.nginx.as_ref().and_then(Child::id) {
            groups.push(ProcessGroup::with_children("nginx", pid));
        }
        groups
    }

    pub async fn stop(mut self) {
        // nginx's master stops its workers on TERM, but not on KILL.
        for child in self.nginx.iter_mut().chain(&mut self.servers) {
            send_signal(child, Signal::TERM);
            let _ = tokio::time::timeout(PROCESS_TIMEOUT, child.wait()).await;
        }
    }
}

impl Drop for BaselineServers {
    fn drop(&mut self) {
        for child in self.nginx.iter().chain(&self.servers) {
            send_signal(child, Signal::TERM);
        }
    }
}

/// Sends a signal to a child whose exit status was not collected yet.
pub(super) fn send_signal(child: &Child, signal: Signal) {
    let pid = child.id().and_then(|pid| i32::try_from(pid).ok());
    if let Some(pid) = pid.and_then(Pid::from_raw) {
        let _ = kill_process(pid, signal);
    }
}

fn spawn(mut command: Command) -> anyhow::Result<Child> {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0);
    let name = command.as_std().get_program().to_owned();
    command
        .spawn()
        .with_context(|| format!("cannot start {}", name.display()))
}

fn free_port() -> anyhow::Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

async fn wait_for_port(port: u16) -> anyhow::Result<()> {
    let deadline = clock::monotonic() + PROCESS_TIMEOUT;
    let connect = || async {
        let stream = tokio::net::TcpStream::connect(("127.0.0.1", port))
            .await
            .ok();
        stream.with_context(|| format!("nothing answers at port {port}"))
    };
    clock::retry_until(deadline, connect).await.map(drop)
}

/// Replaces the node addresses in an nginx configuration with `ports`, and its listening port with
/// `proxy_port`.
fn rewrite_addresses(
    text: &str,
    cluster: &ClusterInfo,
    ports: &[u16],
    proxy_port: u16,
) -> anyhow::Result<String> {
    let mut has_all_nodes = true;
    for node in &cluster.nodes {
        has_all_nodes &= text.contains(&format!(
            "server {} ",
            UrlOrigin::parse(&node.url)?.authority()
        ));
    }
    // Every upstream address changes, since nginx also knows each node by its primary port.
    let mut ports = ports.iter().cycle();
    let rewrite_line = |line: &str| {
        let arguments = line.trim_start().strip_prefix("server ");
        let address = arguments.and_then(|arguments| arguments.split([' ', ';']).next());
        match address.filter(|address| address.contains(':')) {
            Some(old) => ports
                .next()
                .map(|port| line.replacen(old, &format!("127.0.0.1:{port}"), 1)),
            None => Some(line.to_owned()),
        }
    };
    let text: String = text
        .split_inclusive('\n')
        .filter_map(rewrite_line)
        .collect();
    let old_port = UrlOrigin::parse(&cluster.proxy_url)?.port();
    let old = format!(":{old_port} ssl");
    if !has_all_nodes || !text.contains(&old) {
        bail!("the nginx configuration is not that of this cluster");
    }
    Ok(text.replace(&old, &format!(":{proxy_port} ssl")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_are_rewritten() {
        let cluster = serde_json::from_str::<ClusterInfo>(
            r#"{"front":"https://localhost:8443/cas","username":"u","password":"p","nodes":[
            {"name":"a","url":"http://127.0.0.1:81/cas","ops_url":"http://127.0.0.1:1"},
            {"name":"b","url":"http://127.0.0.1:82/cas","ops_url":"http://127.0.0.1:2"}]}"#,
        )
        .unwrap();
        let text = "server 127.0.0.1:91 a;\nserver 127.0.0.1:92 a;\nserver 127.0.0.1:81 backup;\nserver 127.0.0.1:82 backup;\nserver {\nlisten 127.0.0.1:8443 ssl;\n";
        assert_eq!(
            rewrite_addresses(text, &cluster, &[1, 2], 3).unwrap(),
            "server 127.0.0.1:1 a;\nserver 127.0.0.1:2 a;\nserver 127.0.0.1:1 backup;\nserver 127.0.0.1:2 backup;\nserver {\nlisten 127.0.0.1:3 ssl;\n"
        );
        assert!(rewrite_addresses("nothing", &cluster, &[1, 2], 3).is_err());
    }
}
