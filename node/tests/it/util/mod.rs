//! Shared parts of these tests.

pub(crate) mod application;
pub(crate) mod browser;
pub(crate) mod callback;
pub(crate) mod cluster;
pub(crate) mod duo;
pub(crate) mod hook;
pub(crate) mod log;
pub(crate) mod mail_server;
pub(crate) mod operators;
pub(crate) mod scene;
pub(crate) mod sites;
pub(crate) mod slapd;

pub(crate) use browser::{Answer, Browser};
pub(crate) use callback::Callback;
pub(crate) use cluster::{Cluster, Node, Options};
pub(crate) use scene::Scene;
