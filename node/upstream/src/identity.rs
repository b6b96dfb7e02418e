//! Says who somebody from a provider is, by the rules of its table.
//!
//! Promises: a provider names only the accounts that its pattern allows. Somebody without an account never gets the name of an
//! account, nor one that belongs to another provider.

use castor_authn::{AccountDetails, Admission, Admitted, Chain, Rejection};
use castor_config::Config;
use castor_config::upstream::{Account as AccountMode, HANDLER, Protocol, is_mail_claim};
use castor_services::factors::Factor;
use castor_user::attributes::{self, Attributes};
use castor_user::name::{has_padding, to_lower_case};
use castor_user::{Account, AccountId, SourceAttributes, UnknownCause, UserName, is_reserved};
use castor_util::boxed;

use crate::exchange::{Cause, Claims, Failure};
use crate::provider::Provider;

/// Somebody who may sign in.
#[derive(Debug, Clone)]
pub struct Person {
    /// The account. Without an account the handler is [`HANDLER`].
    pub account: Admitted,
    /// The attributes that came from the provider.
    pub added: Attributes,
    /// Those that the provider may have, but did not send.
    pub unknown: Vec<(String, UnknownCause)>,
    /// The id of the second factor for which the sign-in counts.
    pub factor: Option<String>,
}

impl Provider {
    /// Who this is.
    ///
    /// # Errors
    /// Nobody is signed in.
    #[boxed]
    pub async fn identify(
        &self,
        claims: &Claims,
        people: &Chain,
        config: &Config,
    ) -> Result<Person, Failure> {
        let name = self.name_in(claims)?;
        let settings = &self.settings;
        let found = match settings.account {
            AccountMode::Required => account(&name, people).await,
            AccountMode::None => self.stranger(&name, people, config).await,
        };
        let account = found.map_err(|it| it.of_user(&name))?;
        let own = &account.principal.attributes;
        let comes_in = |name: &String| attributes::get(own, name).is_none() && !is_reserved(name);
        let find_cause = |theirs: &str| match claims.withholds(theirs) {
            true => Some(UnknownCause::Withheld),
            false => (claims.incomplete.is_some() && claims.values(theirs).is_empty())
                .then_some(UnknownCause::SourceDown),
        };
        let wanted = settings
            .attributes
            .iter()
            .filter(|(_, ours)| comes_in(ours));
        let unknown = wanted
            .filter_map(|(theirs, ours)| Some((ours.clone(), find_cause(theirs)?)))
            .collect();
        let mut added = self.attributes_in(claims);
        added.retain(|(name, _)| comes_in(name));

        Ok(Person {
            account,
            added,
            unknown,
            factor: self.factor_in(claims),
        })
    }

    /// The name that the claims give, if they pass the rules.
    fn name_in(&self, claims: &Claims) -> Result<String, Failure> {
        let settings = &self.settings;
        let user = &settings.user;
        let value = match claims.values(user) {
            [value] if !value.is_empty() => value,
            values => {
                let count = values.iter().filter(|value| !value.is_empty()).count();
                let scopes = match settings.protocol() {
                    Some(Protocol::Saml(_)) => {
                        "; if the IdP's metadata lists scopes, values with other scopes are \
                         ignored"
                    }
                    _ => "",
                };
                let says = format!("user: the IdP sent {count} values of {user}, not one{scopes}");
                return Err(Cause::Missing.because(says).showing(user));
            }
        };
        let refuse = |says: String| Err(Cause::NotAllowed.because(says).of_user(value));
        // Others would trim it, or show it as the name of somebody else.
        let is_odd = |c: char| c.is_whitespace() && c != ' ';
        if UserName::from_source(value).is_err() || has_padding(value) || value.contains(is_odd) {
            return refuse(format!(
                "user: {user} is too long, or contains invalid characters"
            ));
        }
        if settings.names_by_mail() && claims.is_mail_unverified {
            return refuse("user: the IdP has not verified the email address".to_owned());
        }
        let value = match settings.lower_case {
            true => to_lower_case(value),
            false => value.clone(),
        };
        let hosted = claims
            .values("hd")
            .first()
            .filter(|_| self.has_hosted_domains());
        let domain = scope_of(&value).or(hosted.map(String::as_str));
        if !settings.domains.is_empty() && !domain.is_some_and(|it| self.has_domain(it)) {
            let claim = if self.has_hosted_domains() && scope_of(&value).is_none() {
                "hd"
            } else {
                user
            };
            return refuse(format!("domains: {claim} is not in a listed domain"));
        }
        for (name, wanted) in &settings.require {
            if claims.withholds(name) {
                return refuse(format!(
                    "require: the IdP sent a link in place of the values of {name}"
                ));
            }
            if !claims.values(name).iter().any(|one| wanted.contains(one)) {
                return refuse(format!("require: {name} has none of the required values"));
            }
        }
        let matched = self.pattern.as_ref().map_or(Some(&*value), |pattern| {
            let groups = pattern.captures(&value)?;
            Some(groups.iter().last()??.as_str())
        });
        match matched.filter(|name| !name.is_empty() && !has_padding(name)) {
            Some(name) => Ok(format!(
                "{}{name}",
                settings.prefix.as_deref().unwrap_or("")
            )),
            None => refuse(format!("user_pattern: {user} does not match")),
        }
    }

    /// Whether `domains` may be about Google's claim `hd`, because the user name has no domain.
    pub(crate) fn has_hosted_domains(&self) -> bool {
        let settings = &self.settings;
        settings.user == "sub"
            && !settings.domains.is_empty()
            && matches!(settings.protocol(), Some(Protocol::Oidc(_)))
    }

    pub(crate) fn has_domain(&self, domain: &str) -> bool {
        let mut own = self.settings.domains.iter();
        own.any(|own| own.eq_ignore_ascii_case(domain))
    }

    /// Somebody without an account, if the name is free for this provider.
    async fn stranger(
        &self,
        name: &str,
        people: &Chain,
        config: &Config,
    ) -> Result<Admitted, Failure> {
        let owner = config
            .authn
            .upstream
            .owner_of(name)
            .map(|owner| &owner.name);
        if owner != Some(&self.settings.name) {
            return Err(Cause::NotAllowed.because("the user name belongs to another IdP"));
        }
        // Operators' commands take a name for the same without one of the own domains, and federations get it with one.
        let typed = config.authn.parse_typed_name(name);
        let mut spellings = vec![name, typed.as_str()];
        let is_own = |scope: &str| {
            config
                .saml
                .scopes
                .iter()
                .any(|own| own.eq_ignore_ascii_case(scope))
        };
        let unscoped = name.rsplit_once('@').filter(|(_, scope)| is_own(scope));
        spellings.extend(unscoped.map(|(name, _)| name));
        spellings.dedup();
        for spelling in spellings {
            match people.has_name(spelling).await {
                Some(false) => {}
                Some(true) => {
                    let says = "the user name belongs to a local account, and account is \"none\"";
                    return Err(Cause::NameTaken.because(says));
                }
                None => {
                    let says = "a directory does not answer or cannot be searched, so the user \
                                name may belong to a local account";
                    return Err(Cause::NotNow.because(says));
                }
            }
        }
        let principal = Account {
            name: UserName::from_source(name)
                .map_err(|error| Cause::NotAllowed.because(error.to_string()))?,
            attributes: SourceAttributes::default(),
        };
        Ok(Admitted {
            principal,
            details: AccountDetails {
                identity: AccountId::NotSupported,
                ..AccountDetails::default()
            },
            handler: HANDLER,
            without: Vec::new(),
        })
    }

    /// The attributes that come in, under their names here.
    fn attributes_in(&self, claims: &Claims) -> Attributes {
        let mut found = Attributes::new();
        let is_doubted = |name: &str| is_mail_claim(name) && claims.denies_mail();
        for (theirs, ours) in self
            .settings
            .attributes
            .iter()
            .filter(|(name, _)| !is_doubted(name))
        {
            let mut values = attributes::get(&found, ours).unwrap_or_default().to_vec();
            values.extend_from_slice(claims.values(theirs));
            if !values.is_empty() {
                attributes::set(&mut found, ours.clone(), values);
            }
        }
        found
    }

    /// The safest factor for which the sign-in counts.
    fn factor_in(&self, claims: &Claims) -> Option<String> {
        let said = match &self.settings.factors_in {
            Some(name) => claims.values(name),
            None => claims.context.as_slice(),
        };
        let ids = said.iter().filter_map(|one| self.settings.factors.get(one));
        ids.min_by_key(|id| Factor::parse(id)).cloned()
    }

    /// What the provider can be asked for, so that the sign-in counts for one of these factors.
    pub fn contexts_for(&self, wanted: &[Factor]) -> Vec<String> {
        let counts = |id: &String| wanted.iter().any(|factor| factor.id() == id);
        let table = self.settings.factors.iter();
        let asked = table.filter(|(_, id)| self.takes_demands() && counts(id));
        asked.map(|(context, _)| context.clone()).collect()
    }
}

async fn account(name: &str, people: &Chain) -> Result<Admitted, Failure> {
    match people.admit(name).await {
        Admission::Yes(found) => Ok(*found),
        Admission::No(Rejection::UnknownUser) => Err(Cause::NoAccount.because(
            "no account has this user name; directory lookups need bind_dn or anonymous search",
        )),
        Admission::No(rejection) => {
            let says = format!("the account may not log in: {}", rejection.as_str());
            Err(Cause::Disabled.because(says))
        }
        Admission::NotNow => Err(Cause::NotNow.because("a directory does not answer")),
    }
}

/// What stands behind the one `@` of a value.
pub(crate) fn scope_of(value: &str) -> Option<&str> {
    let (name, scope) = value.split_once('@')?;
    (!name.is_empty() && !scope.contains('@')).then_some(scope)
}
