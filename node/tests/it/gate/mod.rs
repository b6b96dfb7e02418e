//! The gate: every rule, for every login method and every output, on three nodes with a real LDAP server.
//!
//! `table` says which cells apply, `matrix` tests them, and `cases` has what does not depend on the login method.

mod cases;
mod fixture;
mod generations;
mod hook;
mod logins;
mod matrix;
mod outputs;
mod pending;
mod table;
