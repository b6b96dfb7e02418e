//! Virtual hosts: network namespaces that each have one TAP device on the switch.
//!
//! Namespaces are named `castor-lab-PID-HOST` and are removed on drop. Hosts are identified by
//! their switch port.

use std::fs::File;
use std::io::Write as _;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, bail};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tappers::{Interface, Tap};

use super::leftovers;
use super::switch::VirtualSwitch;
use crate::progress::print_status;

/// The prefix of every resource that a site creates.
pub(super) const NAME_PREFIX: &str = "castor-lab-";
/// Port of the load generator's host.
pub const CLIENT_HOST: usize = 0;
/// Port of nginx's host.
pub const PROXY_HOST: usize = 1;
/// Port of the first node's host.
pub const FIRST_NODE_HOST: usize = 2;
/// The kernel has one neighbor table for all namespaces, and by default starts dropping entries at
/// this size.
const MAX_NEIGHBORS: usize = 512;

/// The hosts and the switch. The switch is dropped first, so that its devices are closed before the
/// namespaces are removed.
pub struct VirtualHosts {
    switch: VirtualSwitch,
    names: Namespaces,
}

/// Names of the namespaces, which are removed on drop.
struct Namespaces(Vec<String>);

/// Returns the address of the host at `port`. All sites use the same addresses, which are invisible
/// from outside.
pub fn address(port: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, u8::try_from(port + 1).unwrap_or(u8::MAX))
}

impl VirtualHosts {
    /// Creates hosts for the load generator, nginx and `nodes` nodes, after removing leftovers of
    /// killed runs.
    ///
    /// # Errors
    /// Fails before creating anything if root privileges, `/dev/net/tun` or `ip` are missing. Also
    /// fails if a namespace or device cannot be created.
    pub fn create(nodes: usize, seed: u64) -> anyhow::Result<Self> {
        check_prerequisites()?;
        leftovers::remove_all()?;
        let pid = std::process::id();
        let mut names = Namespaces(Vec::new());
        let mut taps = Vec::new();
        for port in 0..FIRST_NODE_HOST + nodes {
            let name = match port {
                CLIENT_HOST => format!("{NAME_PREFIX}{pid}-client"),
                PROXY_HOST => format!("{NAME_PREFIX}{pid}-front"),
                node => format!("{NAME_PREFIX}{pid}-node{}", node + 1 - FIRST_NODE_HOST),
            };
            run_ip(&["netns", "add", &name])?;
            names.0.push(name.clone());
            taps.push(create_tap(&name)?);
            let mac = mac(port);
            let address = format!("{}/24", address(port));
            run_ip(&["-n", &name, "link", "set", "lo", "up"])?;
            run_ip(&["-n", &name, "link", "set", "eth0", "address", &mac])?;
            run_ip(&["-n", &name, "addr", "add", &address, "dev", "eth0"])?;
            run_ip(&["-n", &name, "link", "set", "eth0", "up"])?;
        }
        if names.0.len().pow(2) > MAX_NEIGHBORS {
            add_static_neighbors(&names.0)?;
        }
        let switch = VirtualSwitch::start(taps, seed)?;
        Ok(Self { switch, names })
    }

    /// Name of the namespace at `port`.
    pub fn name(&self, port: usize) -> &str {
        self.names.0.get(port).map_or("", String::as_str)
    }

    pub fn switch(&self) -> &VirtualSwitch {
        &self.switch
    }

    /// Binds a non-blocking UDP socket to `udp_port` on the host at `port`.
    pub(super) fn bind_udp(&self, port: usize, udp_port: u16) -> anyhow::Result<UdpSocket> {
        let result = run_in_namespace(self.name(port), move || {
            let socket = UdpSocket::bind((address(port), udp_port))?;
            socket.set_nonblocking(true)?;
            Ok(socket)
        });
        result.with_context(|| format!("cannot bind UDP port {udp_port} in {}", self.name(port)))
    }

    /// Moves this thread, and the threads that it starts from now on, into the load generator's
    /// host.
    ///
    /// # Errors
    /// Fails if the kernel rejects the operation.
    pub fn enter(&self) -> anyhow::Result<()> {
        enter_namespace(self.name(CLIENT_HOST))
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        for name in &self.0 {
            if let Err(error) = run_ip(&["netns", "del", name]) {
                print_status(&format!("{error:#}"));
            }
        }
    }
}

fn mac(port: usize) -> String {
    format!("02:00:00:00:00:{port:02x}")
}

/// Gives each host permanent ARP entries for all others. These are exempt from the kernel's limit.
fn add_static_neighbors(names: &[String]) -> anyhow::Result<()> {
    for (own_port, name) in names.iter().enumerate() {
        let mut ip = Command::new("ip");
        ip.args(["-n", name, "-batch", "-"]).stdin(Stdio::piped());
        let mut ip = ip.spawn().context("cannot run ip")?;
        let mut input = ip.stdin.take().context("ip takes no input")?;
        for port in (0..names.len()).filter(|port| *port != own_port) {
            let (address, mac) = (address(port), mac(port));
            writeln!(
                input,
                "neigh add {address} lladdr {mac} dev eth0 nud permanent"
            )?;
        }
        drop(input);
        if !ip.wait()?.success() {
            bail!("cannot tell {name} its neighbours");
        }
    }
    Ok(())
}

fn check_prerequisites() -> anyhow::Result<()> {
    if !rustix::process::geteuid().is_root() {
        bail!("network namespaces need root: run this as root, in a virtual machine if you like");
    }
    File::options()
        .read(true)
        .write(true)
        .open("/dev/net/tun")
        .context("/dev/net/tun, which the hosts' network devices need, cannot be opened")?;
    let version = Command::new("ip").arg("-V").output();
    version.context("the program ip is missing: install it (Debian: apt-get install iproute2)")?;
    Ok(())
}

pub(super) fn run_ip(arguments: &[&str]) -> anyhow::Result<()> {
    let output = Command::new("ip").args(arguments).output();
    let output = output.context("cannot run ip")?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    bail!("ip {}: {}", arguments.join(" "), stderr.trim());
}

fn enter_namespace(name: &str) -> anyhow::Result<()> {
    let file = Path::new("/run/netns").join(name);
    let file = File::open(&file).with_context(|| format!("cannot open {}", file.display()))?;
    move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))
        .with_context(|| format!("cannot enter the namespace {name}"))
}

/// Creates a device `eth0` in the namespace `name`, which this program reads and writes.
fn create_tap(name: &str) -> anyhow::Result<Tap> {
    let result = run_in_namespace(name, || {
        let mut tap = Tap::new_named(Interface::new("eth0")?)?;
        tap.set_nonblocking(true)?;
        Ok(tap)
    });
    result.with_context(|| format!("cannot make a TAP device in {name}"))
}

/// Runs `work` in a thread of its own, because a device or socket belongs to the namespace of the thread that creates it.
fn run_in_namespace<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let name = name.to_owned();
    match std::thread::spawn(move || enter_namespace(&name).and_then(|()| work())).join() {
        Ok(result) => result,
        Err(_) => bail!("the thread panicked"),
    }
}
