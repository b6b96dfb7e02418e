//! The sources that cannot say later whether an account is still valid.

use castor_config::Config;
use castor_config::upstream::Account;

/// The directories that find a user only with the password.
pub(super) fn unchecked_directories(config: &Config) -> Vec<String> {
    let unchecked = config
        .authn
        .ldap
        .0
        .iter()
        .filter(|one| one.bind_as.is_some() && one.bind_dn.is_none());
    unchecked.map(|one| one.name.clone()).collect()
}

/// The IdPs whose users have no account.
pub(super) fn unchecked_providers(config: &Config) -> Vec<String> {
    let unchecked = config
        .authn
        .upstream
        .0
        .iter()
        .filter(|one| one.account == Account::None);
    unchecked.map(|one| one.name.clone()).collect()
}
