//! `[factors]`: second factors.

use castor_proto::ids::NodeName;

use super::console::Operator;
use super::duo::FactorsDuo;
use super::notice::Moment;
use super::schema::{Reader, section};
use super::types::{Cidr, Period, PublicUrl, SignInProtocol};

section! {
    /// [Second factors](../operating/factors.md).
    pub struct Factors("factors") {
        /// Who needs a second factor for every application: `*` for everybody, user names, or
        /// `attribute=value` for everybody whose attribute has this value. Definitions can demand one
        /// from others, too.
        demanded_of: Vec<Operator> = "", Shared;
        /// From when on `factors.demanded_of` counts. Until then these people are told at sign-in, and can
        /// set up a factor or go on without. If unset, it counts at once.
        demanded_from: Option<Moment> = "", Shared;
        /// The quorum for MFA: the nodes that decide by majority whether a code, a passkey challenge or a
        /// `private_key_jwt` was used before. Three are best, five are the most. The list must be the same on all
        /// nodes. Without it none of these is accepted, and no user's factors can change. A node without `cluster.advertise` has no others, and needs no list.
        voters: Vec<NodeName> = "", Reload;
        /// Whether TOTP codes and passkeys are accepted [without the MFA quorum](../concepts/availability.md#the-mfa-quorum-is-lost).
        /// During a partition a code may then be accepted once on each side, and a factor that was just removed may still work.
        accept_without_quorum: bool = "false", Shared;
        /// Networks in which `factors.demanded_of` does not count. Behind a proxy, `http.trusted_proxies`
        /// must name it.
        exempt_networks: Vec<Cidr> = "", Shared;
        /// Protocols at which `factors.demanded_of` does not count: `cas` and `saml` for applications in the
        /// browser, `rest` and `ecp` for programs. With `rest`, a stolen password alone opens every
        /// application in any browser, and with `ecp` every application that has a PAOS address.
        exempt_protocols: Vec<SignInProtocol> = "", Shared;
        /// Networks in which people can set up their first second factor with the password alone.
        /// Empty: anywhere.
        setup_networks: Vec<Cidr> = "", Shared;
        /// The name that authenticator apps show. By default `web.title` with the host in `http.public_url`, so
        /// that people can tell a test cluster from the real one.
        issuer: Option<String> = "", Shared;
        /// Host name that security keys are made for: the one in `http.public_url`, or a domain above it.
        /// A change makes all registered keys useless.
        key_host: Option<String> = "", Shared;
        /// Further addresses at which people sign in with security keys, such as
        /// `["https://sso2.example.org"]`. Each begins with `https://`, and its host is `factors.key_host` or
        /// below it.
        key_origins: Vec<String> = "", Shared;
        /// Whether two different operators must ask for it before the help desk can remove somebody's
        /// factors. It is not shared, because one operator could then change it alone.
        reset_needs_two: bool = "false", Reload;
        /// How long a browser is remembered if its user wishes that. A shorter time also counts for those that
        /// are remembered already. `0s` takes the wish away.
        remember: Period = "30d" in "0s"..="365d", Shared;
        /// How long a second factor counts after it was shown. Afterwards the session goes on, no application is
        /// told of the factor any more, and one that demands a factor asks for it again. With
        /// `factors.demanded_of = "*"` that is every application, unless the browser is remembered. Proxy tickets
        /// need no new factor: nobody is there who could show it.
        counts_for: Period = "12h" in "1s"..="365d", Shared;
    }
    sections {
        /// Duo.
        duo: FactorsDuo,
    }
}

/// Whether keys for a domain work at a host. A name without a dot above it, such as `org`, belongs to nobody.
fn is_above(domain: &str, host: &str) -> bool {
    let below = host.strip_suffix(domain);
    below.is_some_and(|below| below.is_empty() || below.ends_with('.') && domain.contains('.'))
}

/// Most nodes that vote on a code.
const VOTERS_MAX: usize = 5;
/// What people write who mean `*`.
const EVERYBODY: [&str; 5] = ["all", "any", "everybody", "everyone", "users"];

impl Factors {
    /// Whether factors count no more that were shown so many milliseconds ago.
    pub fn are_old(&self, age_ms: u64) -> bool {
        age_ms > self.counts_for.as_millis()
    }

    /// Notes values that do not fit together.
    pub(super) fn check(
        &self,
        reader: &mut Reader<'_>,
        nobody_votes: bool,
        public_url: Option<&PublicUrl>,
    ) {
        self.duo.check(reader, public_url);
        if self.voters.len() > VOTERS_MAX {
            let says = format!(
                "names {} nodes; {VOTERS_MAX} are the most",
                self.voters.len()
            );
            reader.note_key("factors.voters", &says);
        }
        let is_word = |one: &&Operator| matches!(one, Operator::Named(name) if EVERYBODY.contains(&name.as_str()));
        if let Some(Operator::Named(name)) = self.demanded_of.iter().find(is_word) {
            let says = format!("would ask only the user {name}: write * for everybody");
            reader.note_key("factors.demanded_of", &says);
        }
        let is_part = |one: &Operator| matches!(one, Operator::With { attribute, .. } if attribute.eq_ignore_ascii_case("dc"));
        if self.demanded_of.iter().any(is_part) {
            let says = "has a part of the name of a group. Such names contain commas, so write the list with brackets \
                        and quotes: [\"memberOf=cn=staff,dc=example,dc=edu\"]";
            reader.note_key("factors.demanded_of", says);
        }
        if let (Some(key_host), Some(url)) = (&self.key_host, public_url)
            && !is_above(key_host, url.host())
        {
            let says = format!(
                "is neither {host} nor a domain above it: no browser would use a security key for it at {host}",
                host = url.host()
            );
            reader.note_key("factors.key_host", &says);
        }
        if nobody_votes && !self.demanded_of.is_empty() {
            reader.note_key(
                "factors.voters",
                "must name the nodes that decide whether a code was used before, because factors.demanded_of \
                 is set. Write the same names, such as three, into the file of every node",
            );
        }
    }

    /// How many milliseconds are left until `demanded_of` counts; 0 if it does.
    pub fn begins_in(&self, now: u64) -> u64 {
        self.demanded_from
            .map_or(0, |from| from.0.saturating_sub(now))
    }
}
