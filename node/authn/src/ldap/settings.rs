//! Converts a directory's configuration into settings for the LDAP client.

use std::path::Path;
use std::sync::Arc;

use castor_ldap::{GroupSearch, Scope, SearchAccount, UserSearch, filter};
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, RootCertStore};
use zeroize::Zeroizing;

use castor_config as config;
use castor_config::pem;
use castor_config::source::read_bounded;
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
) -> Result<Option<SearchAccount>, String> {
    let (Some(dn), Some(path)) = (&settings.bind_dn, &settings.bind_password_file) else {
        return Ok(None);
    };
    let (dn, password) = (dn.clone(), read_password_file(path)?);
    Ok(Some(SearchAccount { dn, password }))
}

pub(super) fn group_search(settings: &config::GroupSearchConfig) -> Result<GroupSearch, String> {
    Ok(GroupSearch {
        base: settings.base.clone(),
        filter: filter::FilterTemplate::parse(&settings.filter)?,
        name_attribute: settings.attribute.clone(),
        member_attribute: "member".to_owned(),
        max_depth: settings.nested,
    })
}

pub(crate) fn read_password_file(path: &Path) -> Result<Zeroizing<String>, String> {
    let describe_error = |error: std::io::Error| {
        let file = path.display();
        match error.kind() {
            std::io::ErrorKind::NotFound => format!(
                "{file}: is missing: write the password into it, such as with `install -D -m 600 \
                 /dev/stdin {file}`, and make it readable by the user that runs Castor"
            ),
            _ => format!(
                "{file}: cannot be read: {error}; make it readable by the user that runs Castor"
            ),
        }
    };
    let text = Zeroizing::new(read_bounded(path).map_err(describe_error)?);
    let password = text.trim_end_matches(['\n', '\r']);
    if password.is_empty() {
        return Err(format!(
            "{}: is empty: write the password into it",
            path.display()
        ));
    }
    Ok(Zeroizing::new(password.to_owned()))
}

pub(super) fn tls_config(ca_file: Option<&Path>) -> Result<Arc<ClientConfig>, String> {
    let mut roots = RootCertStore::empty();
    match ca_file {
        Some(path) => {
            let with_path = |message: String| format!("{}: {message}", path.display());
            let certificates =
                pem::read_certificates(path).map_err(|error| with_path(error.to_string()))?;
            for (number, certificate) in (1..).zip(certificates) {
                roots.add(certificate).map_err(|error| {
                    with_path(format!(
                        "certificate number {number} cannot be used: {error}; replace or remove it"
                    ))
                })?;
            }
        }
        None => {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
    }
    let provider = Arc::new(aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_password_file_error_suggests_command() {
        let message = read_password_file(Path::new("/nowhere/ldap-password")).unwrap_err();
        let command = "`install -D -m 600 /dev/stdin /nowhere/ldap-password`";
        assert!(
            message.contains("is missing") && message.contains(command),
            "{message}"
        );
    }
}
