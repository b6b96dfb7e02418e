//! Converts a directory's configuration into settings for the LDAP client.

use std::path::Path;
use std::sync::Arc;

use castor_ldap::{GroupSearch, Scope, SearchAccount, UserSearch, filter};
use castor_util::placeholder::check_fixed_secret;
use rustls::{ClientConfig, RootCertStore};
use zeroize::Zeroizing;

use super::errors::{DirectorySettingError, PasswordFileError};
use castor_config as config;
use castor_config::source::read_bounded;
use castor_outbound::tls;
use castor_user::name::to_skeleton;

/// The attributes with a permanent account id in Active Directory, FreeIPA, 389 Directory Server,
/// eDirectory, and OpenLDAP and most others. The first one that an entry has is used. `entryUUID`
/// comes last, because an upgrade of another server may add it.
const DEFAULT_ID_ATTRIBUTES: [&str; 5] = [
    "objectGUID",
    "ipaUniqueID",
    "nsUniqueId",
    "GUID",
    "entryUUID",
];

pub(super) fn id_attributes(settings: &config::DirectoryConfig) -> Vec<String> {
    match settings.person_id.as_deref().map(str::trim) {
        None => DEFAULT_ID_ATTRIBUTES.map(str::to_owned).to_vec(),
        Some("") => Vec::new(),
        Some(attribute) => vec![attribute.to_owned()],
    }
}

pub(super) fn user_search(
    settings: &config::DirectoryConfig,
    filter: filter::FilterTemplate,
) -> UserSearch {
    UserSearch {
        bases: settings.base.as_slice().to_vec(),
        scope: match settings.scope {
            config::DirectoryScope::Subtree => Scope::Subtree,
            config::DirectoryScope::One => Scope::One,
        },
        filter,
        names_match: |a, b| to_skeleton(a) == to_skeleton(b),
    }
}

pub(super) fn search_account(
    settings: &config::DirectoryConfig,
) -> Result<Option<SearchAccount>, PasswordFileError> {
    let (Some(dn), Some(path)) = (&settings.bind_dn, &settings.bind_password_file) else {
        return Ok(None);
    };
    let (dn, password) = (dn.clone(), read_password_file(path)?);
    Ok(Some(SearchAccount { dn, password }))
}

pub(super) fn group_search(
    settings: &config::GroupSearchConfig,
) -> Result<GroupSearch, filter::FilterError> {
    Ok(GroupSearch {
        base: settings.base.clone(),
        filter: filter::FilterTemplate::parse(&settings.filter)?,
        name_attribute: settings.attribute.clone(),
        member_attribute: "member".to_owned(),
        max_depth: settings.nested,
    })
}

pub(crate) fn read_password_file(path: &Path) -> Result<Zeroizing<String>, PasswordFileError> {
    let text = read_bounded(path).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => PasswordFileError::Missing(path.to_owned()),
        _ => PasswordFileError::Unreadable(path.to_owned(), error),
    })?;
    let text = Zeroizing::new(text);
    let password = text.trim_end_matches(['\n', '\r']);
    if password.is_empty() {
        return Err(PasswordFileError::Empty(path.to_owned()));
    }
    check_fixed_secret(password)
        .map_err(|error| PasswordFileError::Placeholder(path.to_owned(), error))?;
    Ok(Zeroizing::new(password.to_owned()))
}

pub(super) fn tls_config(
    ca_file: Option<&Path>,
) -> Result<Arc<ClientConfig>, DirectorySettingError> {
    let mut roots = RootCertStore::empty();
    match ca_file {
        Some(path) => tls::add_ca_file(&mut roots, path)?,
        None => {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
    }
    let config = tls::client_builder()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_file_with_a_placeholder_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "{{ ldap_password }}\n").unwrap();

        let result = read_password_file(file.path());
        assert!(matches!(result, Err(PasswordFileError::Placeholder(..))));
    }

    #[test]
    fn password_that_resembles_a_variable_is_accepted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "$ummer_24\n").unwrap();

        assert_eq!(*read_password_file(file.path()).unwrap(), "$ummer_24");
    }

    #[test]
    fn missing_password_file_error_suggests_command() {
        let message = read_password_file(Path::new("/nowhere/ldap-password"))
            .unwrap_err()
            .to_string();
        let command = "`install -D -m 600 /dev/stdin /nowhere/ldap-password`";
        assert!(
            message.contains("is missing") && message.contains(command),
            "{message}"
        );
    }
}
