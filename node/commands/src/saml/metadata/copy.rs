//! Compares the IdP metadata with the copy that a federation publishes, which is what SPs rely on.
//!
//! A difference is an error if it breaks logins or leaves a removed key trusted. Other differences
//! are advice.

use castor_saml::address::is_same_url;
use castor_saml::binding::REDIRECT;
use castor_saml::keys::Certificate;
use castor_saml::metadata::{CATEGORY_SUPPORT, CERTIFICATION, SIRTFI};

use super::checks::key_id;
use super::entity::{IdpEndpoint, IdpEntity, element_text};
use super::report::MetadataCheck;
use castor_api::federation::FederationCopy;

const RESUBMIT_REMEDY: &str = "Send the federation the output of `castor saml metadata show`.";

/// How to report that a federation's metadata does not contain the IdP.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MissingCopySeverity {
    /// The IdP should already be registered.
    Error,
    /// The operator may not have submitted the metadata yet.
    Advice,
}

/// Runs check 16, which compares the metadata with each federation's copy.
pub(super) fn check_copies(
    own: &IdpEntity,
    copies: &[FederationCopy],
    if_missing: MissingCopySeverity,
) -> MetadataCheck {
    let mut check = MetadataCheck::new(16, "the federation's copy");
    if copies.is_empty() {
        return check.inconclusive(
            "no definition names an MDQ server; run castor saml metadata check --copy FILE|URL",
        );
    }
    let mut problems = Vec::new();
    for FederationCopy {
        source,
        text,
        problem,
        is_refused,
        ..
    } in copies
    {
        let missing = format!(
            "{source} does not have {}, so no service of this federation knows it.",
            own.id()
        );
        match (problem, text.as_deref().map(IdpEntity::parse)) {
            (Some(problem), _) if *is_refused => check.error(
                format!("The response of {source} is rejected: {problem}."),
                "Compare the URL and the certificate with those that the federation publishes.",
            ),
            (Some(problem), _) => problems.push(format!("{source}: {problem}")),
            (None, None) if if_missing == MissingCopySeverity::Advice => {
                check.advise(missing, RESUBMIT_REMEDY)
            }
            (None, None) => check.error(missing, RESUBMIT_REMEDY),
            (None, Some(Err(reason))) => check.error(
                format!("The copy in {source} is unusable: {reason}."),
                RESUBMIT_REMEDY,
            ),
            (None, Some(Ok(copy))) => {
                let name = format!("The copy in {source}");
                for compare in [
                    compare_keys,
                    compare_endpoints,
                    compare_scopes,
                    compare_declarations,
                ] {
                    compare(&mut check, &name, EntityPair { own, copy: &copy });
                }
            }
        }
    }
    if !problems.is_empty() {
        return check.inconclusive(problems.join("; "));
    }
    if copies.iter().all(|copy| copy.is_verified) {
        check
    } else {
        check.with_caveat("the signature of the copy, because no certificate is named")
    }
}

#[derive(Clone, Copy)]
struct EntityPair<'a> {
    own: &'a IdpEntity,
    copy: &'a IdpEntity,
}

fn compare_keys(check: &mut MetadataCheck, name: &str, pair: EntityPair<'_>) {
    let ids = |entity: &IdpEntity| -> Vec<String> {
        let id = |text| {
            Certificate::parse(text).map_or("that cannot be read".to_owned(), |certificate| {
                key_id(&certificate)
            })
        };
        entity
            .keys("signing")
            .into_iter()
            .flatten()
            .map(id)
            .collect()
    };
    let (own, copied) = (ids(pair.own), ids(pair.copy));
    for (index, id) in own
        .iter()
        .enumerate()
        .filter(|(_, id)| !copied.contains(id))
    {
        if index > 0 {
            check.advise(
                format!("{name} lacks the key {id}. Do not activate it before the copy has it."),
                RESUBMIT_REMEDY,
            );
            continue;
        }
        let remedy = match own.iter().find(|id| copied.contains(id)) {
            Some(published) => format!(
                "Until the federation has published it, run: castor saml keys activate {published}"
            ),
            None => RESUBMIT_REMEDY.to_owned(),
        };
        check.error(
            format!("{name} lacks the active signing key {id}. Services refuse every login."),
            remedy,
        );
    }
    for id in copied.iter().filter(|id| !own.contains(id)) {
        let message = format!(
            "{name} has the key {id}, which Castor does not have. Its holder can log in as any \
             user."
        );
        check.error(
            message,
            "Ask the federation to remove it, unless another server of yours still signs with it.",
        );
    }
    if !pair.copy.keys("encryption").is_empty() {
        let message = format!(
            "{name} has an encryption key. Castor cannot read encrypted NameIDs in logout \
             requests."
        );
        check.advise(
            message,
            "Ask the federation to keep only keys with use=\"signing\".",
        );
    }
}

fn compare_endpoints(check: &mut MetadataCheck, name: &str, pair: EntityPair<'_>) {
    let (own, copied) = (pair.own.endpoints(), pair.copy.endpoints());
    let is_sso = |endpoint: &IdpEndpoint<'_>| {
        endpoint.service == "SingleSignOnService" && endpoint.binding == REDIRECT
    };
    if !copied.iter().any(is_sso) {
        check.error(
            format!("{name} has no SSO endpoint with the binding HTTP-Redirect."),
            RESUBMIT_REMEDY,
        );
    }
    for IdpEndpoint {
        service,
        binding,
        location,
    } in copied
    {
        let binding_name = binding.rsplit(':').next().unwrap_or_default();
        match own
            .iter()
            .find(|own| own.service == service && own.binding == binding)
        {
            Some(own) if is_equivalent_url(location, own.location) => {}
            Some(own) => {
                let message = format!(
                    "{name} has {location} as {service} for {binding_name}, and Castor has {}.",
                    own.location
                );
                check.error(message, RESUBMIT_REMEDY);
            }
            None => {
                let message = format!(
                    "{name} offers {service} with {binding_name}, which Castor does not have."
                );
                check.advise(message, "Ask the federation to remove it.");
            }
        }
    }
}

/// Castor also serves its SAML endpoints without the path prefix, where Shibboleth has them.
fn is_equivalent_url(copied: &str, own: &str) -> bool {
    let without_prefix = || {
        let (origin, _) = own.match_indices('/').nth(2)?;
        let path = own.get(own.rfind("/idp/profile/")?..)?;
        Some(format!("{}{path}", own.get(..origin)?))
    };
    is_same_url(copied, own) || without_prefix().is_some_and(|url| is_same_url(copied, &url))
}

fn compare_scopes(check: &mut MetadataCheck, name: &str, pair: EntityPair<'_>) {
    let [own, copied] = [pair.own, pair.copy].map(|entity| {
        let scopes = entity.scopes().into_iter();
        scopes.map(element_text).collect::<Vec<_>>()
    });
    for scope in own.iter().filter(|scope| !copied.contains(scope)) {
        check.error(
            format!(
                "{name} lacks the scope {scope}, so services drop the attributes that end in it."
            ),
            RESUBMIT_REMEDY,
        );
    }
    for scope in copied.iter().filter(|scope| !own.contains(scope)) {
        let remedy = "Add it to saml.scopes, or ask the federation to remove it.";
        check.advise(format!("{name} has the additional scope {scope}."), remedy);
    }
}

/// Differences are only advice, because federations add declarations of their own, and some have an
/// error page for all members.
fn compare_declarations(
    check: &mut MetadataCheck,
    name: &str,
    EntityPair { own, copy }: EntityPair<'_>,
) {
    let [own_values, copied] = [own, copy].map(|entity| {
        let mut values = entity.attribute_values(CERTIFICATION);
        values.retain(|value| SIRTFI.contains(value));
        values.extend(entity.attribute_values(CATEGORY_SUPPORT));
        values
    });
    for value in own_values.iter().filter(|value| !copied.contains(value)) {
        check.advise(format!("{name} does not declare {value}."), RESUBMIT_REMEDY);
    }
    for value in copied.iter().filter(|value| !own_values.contains(value)) {
        let remedy =
            "Declare it in [federation] if it is true. Otherwise ask the federation to remove it.";
        check.advise(
            format!("{name} declares {value}, and your metadata does not."),
            remedy,
        );
    }
    if copy.error_url() != own.error_url() {
        check.advise(
            format!("{name} has another errorURL, or none."),
            RESUBMIT_REMEDY,
        );
    }
}
