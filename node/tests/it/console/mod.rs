//! Tests the admin console.

mod access;
mod changes;
mod events;
mod pages;
mod roles;
mod service_secrets;
mod services;
mod settings;
mod upstream;
mod user;

use crate::util::sites::{browser, follow, hidden_field, open_as};
use crate::util::{ClusterOptions, TestCluster};

/// Starts a cluster in which `casuser` is a console administrator and faculty members are viewers.
async fn start_cluster(size: usize, extra: &[(&'static str, &'static str)]) -> TestCluster {
    let roles = [
        ("console.admins", "casuser"),
        ("console.viewers", "memberOf=faculty"),
    ];
    let options = ClusterOptions {
        settings: roles.into_iter().chain(extra.iter().copied()).collect(),
        ..ClusterOptions::default()
    };
    TestCluster::start(size, options).await
}

const ADMIN: (&str, &str) = ("casuser", "Mellon");
const VIEWER: (&str, &str) = ("professor", "Chair");
