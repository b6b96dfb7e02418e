//! The syntax of LDAP: server URLs, DNs, filters and BER. There is no I/O here.
//!
//! It is separate from the client, `castor-ldap`, because the configuration validates these values and nearly every crate
//! depends on the configuration.

pub mod ber;
pub mod dn;
pub mod filter;
mod server;

pub use server::{LdapServer, LdapUrlError, TlsMode};
