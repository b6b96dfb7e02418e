//! A small LDAP client: finds people, checks and changes passwords, and reads the state of accounts.
//!
//! - [`Directory`]: servers, pools and searches of one directory; the only thing that other crates call
//! - [`filter`], [`dn`]: templates that are parsed once, and in which a name cannot change the
//!   syntax
//! - [`state`]: what the answer to a bind says about an account
//! - `connection`, `message`: the protocol (RFC 4511), as far as it is needed
//!
//! Whatever a server sends, nothing panics and no memory grows without limit: sizes are checked before anything is read,
//! and each operation has one deadline. Referrals are never followed.

mod connection;
mod directory;
mod error;
mod groups;
mod message;
mod password;
mod pool;
mod ranges;
mod servers;
pub mod state;

pub use castor_ldap_syntax::{Security, Server, dn, filter};
pub use connection::ConnectionLimits;
pub use directory::{
    AuthenticationResult, Directory, DirectorySettings, LdapUser, UserLookup, UserSearch,
};
pub use error::LdapError;
pub use groups::GroupSearch;
pub use message::{Entry, Scope};
pub use password::{PasswordChangeResult, PasswordViolation};
pub use pool::{PoolSettings, PoolStatus, SearchAccount};
