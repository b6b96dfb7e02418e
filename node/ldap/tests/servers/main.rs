//! Tests against OpenLDAP, Samba and faulty mock servers.
#![allow(clippy::unwrap_used, clippy::panic)]

mod active_directory;
mod failover;
mod invalid_responses;
mod password;
mod support;
