//! Support code for the system tests: a cluster, HTTP clients, browsers, mock services and network
//! tools.

pub(crate) mod capture;
pub(crate) mod client;
pub(crate) mod codes;
pub(crate) mod database;
pub(crate) mod demo;
pub(crate) mod listener;
pub(crate) mod load;
pub(crate) mod mail;
pub(crate) mod program;
pub(crate) mod relay;
pub(crate) mod response;
pub(crate) mod visitor;
pub(crate) mod wait;
pub(crate) mod webdriver;
