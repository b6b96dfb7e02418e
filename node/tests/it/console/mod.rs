//! The console for operators: who gets in, and what they may do.

mod access;
mod applications;
mod changes;
mod pages;
mod settings;
mod upstream;
mod user;

use crate::util::sites::{browser, follow, hidden, open_as};
use crate::util::{Cluster, Options};

/// A cluster where `casuser` is an administrator of the console, and the faculty may look.
async fn cluster(size: usize, more: &[(&'static str, &'static str)]) -> Cluster {
    let on = [
        ("console.admins", "casuser"),
        ("console.viewers", "memberOf=faculty"),
    ];
    let options = Options {
        set: on.into_iter().chain(more.iter().copied()).collect(),
        documents: size == 1,
        ..Options::default()
    };
    Cluster::start(size, options).await
}

const ADMIN: (&str, &str) = ("casuser", "Mellon");
const VIEWER: (&str, &str) = ("professor", "Chair");
