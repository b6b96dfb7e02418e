//! Compares the metadata of the identity provider with the copy that a federation publishes. Services believe the copy.
//!
//! What lets sign-ins fail, or trusts a key that is gone, is wrong. Other differences are advice.

use castor_saml::address::is_same;
use castor_saml::binding::REDIRECT;
use castor_saml::keys::Certificate;
use castor_saml::metadata::{CATEGORY_SUPPORT, CERTIFICATION, SIRTFI};

use super::entity::{Address, Entity, text};
use super::points::key_id;
use super::report::Point;
use castor_api::federation::FederationCopy;

const SEND: &str = "Send the federation the output of `castor saml metadata show`.";

/// What it means that a federation does not have the identity provider.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Absent {
    /// It should.
    Wrong,
    /// The operator may be about to send the metadata.
    NotYet,
}

/// Point 16.
pub(super) fn judge(own: &Entity, copies: &[FederationCopy], absent: Absent) -> Point {
    let mut point = Point::new(16, "the federation's copy");
    if copies.is_empty() {
        return point.untested(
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
        let lacks = format!(
            "{source} does not have {}, so no service of this federation knows it.",
            own.id()
        );
        match (problem, text.as_deref().map(Entity::read)) {
            (Some(problem), _) if *is_refused => point.wrong(
                format!("The response of {source} is rejected: {problem}."),
                "Compare the URL and the certificate with those that the federation publishes.",
            ),
            (Some(problem), _) => problems.push(format!("{source}: {problem}")),
            (None, None) if absent == Absent::NotYet => point.advise(lacks, SEND),
            (None, None) => point.wrong(lacks, SEND),
            (None, Some(Err(why))) => {
                point.wrong(format!("The copy in {source} is unusable: {why}."), SEND)
            }
            (None, Some(Ok(copy))) => {
                let name = format!("The copy in {source}");
                for compare in [keys, addresses, scopes, declarations] {
                    compare(&mut point, &name, Both { own, copy: &copy });
                }
            }
        }
    }
    if !problems.is_empty() {
        return point.untested(problems.join("; "));
    }
    match copies.iter().all(|copy| copy.is_verified) {
        true => point,
        false => point.leaves("the signature of the copy, because no certificate is named"),
    }
}

#[derive(Clone, Copy)]
struct Both<'a> {
    own: &'a Entity,
    copy: &'a Entity,
}

fn keys(point: &mut Point, name: &str, both: Both<'_>) {
    let ids = |entity: &Entity| -> Vec<String> {
        let id = |text| {
            Certificate::read(text).map_or("that cannot be read".to_owned(), |one| key_id(&one))
        };
        entity
            .keys("signing")
            .into_iter()
            .flatten()
            .map(id)
            .collect()
    };
    let (own, copied) = (ids(both.own), ids(both.copy));
    for (place, id) in own
        .iter()
        .enumerate()
        .filter(|(_, id)| !copied.contains(id))
    {
        if place > 0 {
            point.advise(
                format!("{name} lacks the key {id}. Do not activate it before the copy has it."),
                SEND,
            );
            continue;
        }
        let remedy = match own.iter().find(|id| copied.contains(id)) {
            Some(known) => format!(
                "Until the federation has published it, run: castor saml keys activate {known}"
            ),
            None => SEND.to_owned(),
        };
        point.wrong(
            format!("{name} lacks the active signing key {id}. Services refuse every login."),
            remedy,
        );
    }
    for id in copied.iter().filter(|id| !own.contains(id)) {
        let says = format!(
            "{name} has the key {id}, which Castor does not have. Its holder can log in as any \
             user."
        );
        point.wrong(
            says,
            "Ask the federation to remove it, unless another server of yours still signs with it.",
        );
    }
    if !both.copy.keys("encryption").is_empty() {
        let says = format!(
            "{name} has an encryption key. Castor cannot read encrypted NameIDs in logout \
             requests."
        );
        point.advise(
            says,
            "Ask the federation to keep only keys with use=\"signing\".",
        );
    }
}

fn addresses(point: &mut Point, name: &str, both: Both<'_>) {
    let (own, copied) = (both.own.addresses(), both.copy.addresses());
    let is_sign_on =
        |one: &Address<'_>| one.service == "SingleSignOnService" && one.binding == REDIRECT;
    if !copied.iter().any(is_sign_on) {
        point.wrong(
            format!("{name} has no SSO endpoint with the binding HTTP-Redirect."),
            SEND,
        );
    }
    for Address {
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
            Some(own) if leads_to(location, own.location) => {}
            Some(own) => {
                let says = format!(
                    "{name} has {location} as {service} for {binding_name}, and Castor has {}.",
                    own.location
                );
                point.wrong(says, SEND);
            }
            None => {
                let says = format!(
                    "{name} offers {service} with {binding_name}, which Castor does not have."
                );
                point.advise(says, "Ask the federation to remove it.");
            }
        }
    }
}

/// Castor also answers without its prefix, where a Shibboleth identity provider has its paths.
fn leads_to(copied: &str, own: &str) -> bool {
    let at_the_root = || {
        let (origin, _) = own.match_indices('/').nth(2)?;
        let path = own.get(own.rfind("/idp/profile/")?..)?;
        Some(format!("{}{path}", own.get(..origin)?))
    };
    is_same(copied, own) || at_the_root().is_some_and(|url| is_same(copied, &url))
}

fn scopes(point: &mut Point, name: &str, both: Both<'_>) {
    let [own, copied] = [both.own, both.copy].map(|entity| {
        let scopes = entity.scopes().into_iter();
        scopes.map(text).collect::<Vec<_>>()
    });
    for scope in own.iter().filter(|scope| !copied.contains(scope)) {
        point.wrong(
            format!(
                "{name} lacks the scope {scope}, so services drop the attributes that end in it."
            ),
            SEND,
        );
    }
    for scope in copied.iter().filter(|scope| !own.contains(scope)) {
        let remedy = "Add it to saml.scopes, or ask the federation to remove it.";
        point.advise(format!("{name} has the additional scope {scope}."), remedy);
    }
}

/// Federations add declarations of their own, and some have an error page for all members.
fn declarations(point: &mut Point, name: &str, Both { own, copy }: Both<'_>) {
    let [own_values, copied] = [own, copy].map(|entity| {
        let mut values = entity.values(CERTIFICATION);
        values.retain(|value| SIRTFI.contains(value));
        values.extend(entity.values(CATEGORY_SUPPORT));
        values
    });
    for value in own_values.iter().filter(|value| !copied.contains(value)) {
        point.advise(format!("{name} does not declare {value}."), SEND);
    }
    for value in copied.iter().filter(|value| !own_values.contains(value)) {
        let remedy =
            "Declare it in [federation] if it is true. Otherwise ask the federation to remove it.";
        point.advise(
            format!("{name} declares {value}, and your metadata does not."),
            remedy,
        );
    }
    if copy.error_url() != own.error_url() {
        point.advise(format!("{name} has another errorURL, or none."), SEND);
    }
}
