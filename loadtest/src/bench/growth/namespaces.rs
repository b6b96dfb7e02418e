//! One size of `bench growth --namespaces`: a site on which each node has a host of its own.
//!
//! Promises: all processes have ended when it returns. Does not: create the hosts.

use std::path::Path;

use super::{Settings, Size, death, measure};
use crate::bench::demo;
use crate::bench::load::Operation;
use crate::bench::load::target::{Target, Way};
use crate::bench::usage::Group;
use crate::clock;
use crate::nemesis::run::until_converged;
use crate::progress::say;
use crate::site::cluster::READY_WITHIN;
use crate::site::files::node_name;
use crate::site::{Hosts, Site};
use crate::stop::Stop;

pub(super) async fn size(
    hosts: &Hosts,
    dir: &Path,
    nodes: usize,
    settings: &Settings,
    stop: &Stop,
) -> anyhow::Result<Size> {
    let castor = std::path::absolute(&settings.castor)?;
    let mut site = Site::make(hosts, dir, &castor, [nodes; 2], clock::fresh_seed())?;
    let size = on_site(&mut site, nodes, settings, stop).await;
    site.stop().await;
    size
}

async fn on_site(
    site: &mut Site<'_>,
    nodes: usize,
    settings: &Settings,
    stop: &Stop,
) -> anyhow::Result<Size> {
    bring_up(site, nodes).await?;
    let mut cluster = site.cluster(nodes);
    for (index, node) in cluster.nodes.iter_mut().enumerate() {
        node.pid = site
            .process(index)?
            .raw_pid()?
            .as_raw_nonzero()
            .get()
            .unsigned_abs();
    }
    let lab = demo::lab_of(cluster, stop)?;
    let nginx = crate::bench::ceiling::nginx_pid(Path::new(&site.path("nginx/nginx.conf")))?;
    let mut size = measure(&lab, Group::tree("nginx", nginx), settings, stop).await?;
    if let Some(sessions) = settings.sessions.filter(|_| nodes > 1) {
        say(&format!("{nodes} nodes: making {sessions} sessions"));
        site.make_sessions(sessions, stop).await?;
        let target = Target::cluster(&lab, Way::Front, settings.connections).await?;
        let plan = settings.plan(Operation::Pair, settings.rate);
        size.death = Some(death::measure(site, &target, plan, stop).await?);
    }
    Ok(size)
}

async fn bring_up(site: &mut Site<'_>, nodes: usize) -> anyhow::Result<()> {
    let members: Vec<usize> = (0..nodes).collect();
    site.allow_synthetic_sessions()?;
    for index in &members {
        // The small disk of a site's node would be full within seconds.
        let folder = site.path(&format!("{}/logs", node_name(*index)));
        std::fs::create_dir_all(&folder)?;
        let setting = format!("audit.file={folder}/audit.log");
        site.node(*index)?.settings.push(setting);
        site.start(*index)?;
    }
    for index in &members {
        site.until_ready(*index, READY_WITHIN).await?;
    }
    site.front(&members)?;
    site.until_front(Site::FRONT).await?;
    until_converged(site, &members).await
}
