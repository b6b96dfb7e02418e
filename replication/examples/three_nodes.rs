//! The lifecycle of a ticket in a cluster of three nodes, over QUIC on loopback.
//!
//! Run it with `cargo run -p castor-replication --example three_nodes`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use castor_proto::delta::DestroyReason;
use castor_proto::fields::Fields;
use castor_proto::ids::{ClaimId, NodeName};
use castor_proto::message::Phase;
use castor_proto::seal::keyring::{ClusterKey, KeyId, KeyRing};
use castor_proto::ticket::{Payload, Principal, St, Tgt};
use castor_proto::version::VersionRange;
use castor_replication::driver::pki::CertificateAuthority;
use castor_replication::driver::tls::{IdentityPem, NodeIdentity};
use castor_replication::driver::{
    Cluster, ReplicationHandle, ReplicationSettings, TicketLookup, fill_random, wall_ms,
};
use castor_replication::engine::{ClaimOutcome, NewReusableTicket, NewSingleUseTicket};

const CLUSTER: &str = "example";

#[tokio::main]
async fn main() -> Result<()> {
    let nodes = start_cluster().await?;
    let (a, b, c) = (nodes[0].handle(), nodes[1].handle(), nodes[2].handle());

    let session = a.create(new_session("ada")).await?;
    println!("A: ada logged in; {} peers have the session", session.acked);
    let session = session.body;

    ensure!(matches!(
        b.look_up(&session.id).await,
        TicketLookup::Live(_)
    ));
    let ticket = NewSingleUseTicket {
        ancestors: vec![session.key()],
        lifetime_ms: 10_000,
        payload: Payload::St(St {
            service: "https://app.example.org/".into(),
            registered_service: 1,
            from_new_login: false,
        }),
    };
    let ticket = b.issue(ticket).await?.body;
    println!("B: issued {:?} with the view {:?}", ticket.id, ticket.view);

    ensure!(matches!(
        c.claim(&ticket.id, ClaimId([1; 16])).await,
        ClaimOutcome::Won(_)
    ));
    println!("C: the first validation succeeds");
    ensure!(matches!(
        a.claim(&ticket.id, ClaimId([2; 16])).await,
        ClaimOutcome::Lost
    ));
    println!("A: a second validation is refused");

    let logout = c.destroy(&session.id, DestroyReason::Logout).await?;
    println!(
        "C: ada logged out; services for single logout: {}",
        logout.services.len()
    );
    ensure!(matches!(
        b.look_up(&session.id).await,
        TicketLookup::Destroyed
    ));
    println!("B: the session has ended");
    Ok(())
}

/// Starts three nodes with one CA and one key ring. Each has the earlier ones as seeds.
async fn start_cluster() -> Result<Vec<Cluster>> {
    let ca = CertificateAuthority::create(CLUSTER, wall_ms(), 1)?;
    let mut secret = [0; 32];
    fill_random(&mut secret)?;
    let key = ClusterKey::new(KeyId(1), secret.into(), wall_ms());
    let keyring = Arc::new(KeyRing::new(None, key, None)?);
    let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut nodes: Vec<Cluster> = Vec::new();
    for name in ["a", "b", "c"] {
        let node = NodeName::parse(name)?;
        let issued = ca.issue_node(&node, wall_ms(), 1)?;
        let pem = IdentityPem {
            certificate: issued.certificate.as_bytes(),
            key: issued.key.as_bytes(),
            ca: ca.certificate_pem().as_bytes(),
        };
        let settings = ReplicationSettings {
            identity: NodeIdentity::from_pem(&pem, CLUSTER, &node, wall_ms())?.into(),
            node,
            listen: any_port,
            advertise: any_port,
            seeds: nodes
                .iter()
                .map(|node| node.advertise().to_string())
                .collect(),
            keyring: Arc::clone(&keyring),
            wire: VersionRange::SUPPORTED,
            registry: prometheus::Registry::new(),
            tune: Box::new(|_| {}),
        };
        nodes.push(Cluster::start(settings).await?);
    }
    for node in &nodes {
        tokio::time::timeout(Duration::from_secs(30), wait_for_peers(node.handle())).await??;
    }
    Ok(nodes)
}

async fn wait_for_peers(node: &ReplicationHandle) -> Result<()> {
    loop {
        let status = node.status().await?;
        let ready = status
            .peers
            .iter()
            .filter(|peer| peer.link && peer.phase == Some(Phase::Ready));
        if status.phase == Phase::Ready && ready.count() == 2 {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn new_session(user: &str) -> NewReusableTicket {
    NewReusableTicket {
        id: None,
        lifetime_ms: 8 * 3_600_000,
        idle_ms: 2 * 3_600_000,
        ancestors: Vec::new(),
        payload: Payload::Tgt(Tgt {
            principal: Principal {
                id: user.to_owned(),
                attributes: Vec::new(),
            },
            authenticated_at: wall_ms().to_ticket_time(0),
            handler: "example".into(),
            remember_me: false,
            client_address: "192.0.2.7".into(),
        }),
        key_id: None,
        fields: Fields::default(),
    }
}

#[test]
fn example_runs() -> Result<()> {
    main()
}
