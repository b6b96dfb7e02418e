//! Measures one cluster size for `bench growth --namespaces`, with each node in its own network
//! namespace.
//!
//! The caller creates the hosts. All processes are stopped before the measurement returns.

use std::path::Path;

use super::{GrowthOptions, SizeResult, measure, node_failure};
use crate::bench::demo;
use crate::bench::load::LoadOperation;
use crate::bench::load::target::{LoadTarget, RequestRoute};
use crate::bench::usage::ProcessGroup;
use crate::clock;
use crate::nemesis::run::wait_until_converged;
use crate::progress::print_status;
use crate::site::files::node_name;
use crate::site::{TestSite, VirtualHosts};
use crate::stop::StopSignal;

pub(super) async fn measure_size(
    hosts: &VirtualHosts,
    dir: &Path,
    nodes: usize,
    options: &GrowthOptions,
    stop: &StopSignal,
) -> anyhow::Result<SizeResult> {
    let castor = std::path::absolute(&options.castor)?;
    let mut site = TestSite::create(hosts, dir, &castor, nodes, false, clock::fresh_seed())?;
    let size = measure_on_site(&mut site, nodes, options, stop).await;
    site.stop().await;
    size
}

async fn measure_on_site(
    site: &mut TestSite<'_>,
    nodes: usize,
    options: &GrowthOptions,
    stop: &StopSignal,
) -> anyhow::Result<SizeResult> {
    start_cluster(site, nodes).await?;
    let mut cluster = site.cluster(nodes);
    for (index, node) in cluster.nodes.iter_mut().enumerate() {
        node.pid = site
            .process(index)?
            .pid()?
            .as_raw_nonzero()
            .get()
            .unsigned_abs();
    }
    let harness = demo::build_harness(cluster, stop)?;
    let nginx = crate::bench::ceiling::read_nginx_pid(Path::new(&site.path("nginx/nginx.conf")))?;
    let mut size = measure(
        &harness,
        ProcessGroup::with_children("nginx", nginx),
        options,
        stop,
    )
    .await?;
    if let Some(sessions) = options.sessions.filter(|_| nodes > 1) {
        print_status(&format!("{nodes} nodes: making {sessions} sessions"));
        site.create_synthetic_sessions(sessions, stop).await?;
        let target =
            LoadTarget::for_cluster(&harness, RequestRoute::Proxy, options.connections).await?;
        let plan = options.plan(LoadOperation::Pair, options.rate);
        size.node_failure = Some(node_failure::measure(site, &target, plan, stop).await?);
    }
    Ok(size)
}

async fn start_cluster(site: &mut TestSite<'_>, nodes: usize) -> anyhow::Result<()> {
    let members: Vec<usize> = (0..nodes).collect();
    site.allow_synthetic_sessions()?;
    for index in &members {
        // The audit log would fill the node's small disk within seconds.
        let folder = site.path(&format!("{}/logs", node_name(*index)));
        std::fs::create_dir_all(&folder)?;
        let setting = format!("audit.file={folder}/audit.log");
        site.node(*index)?.settings.push(setting);
    }
    site.start_and_wait(&members).await?;
    site.start_proxy(&members)?;
    site.wait_for_proxy(TestSite::PROXY_PORT).await?;
    wait_until_converged(site, &members).await
}
