//! One directory: finds people, checks their passwords and reads their groups.

use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use zeroize::Zeroizing;

use crate::connection::{Bound, Connection, Limits};
use crate::error::Error;
use crate::groups::Groups;
use crate::message::{Entry, Scope, Search};
use crate::pool::{Account, Pool, PoolSettings, PoolStatus};
use crate::ranges;
use crate::servers::Servers;
use crate::state::{self, Notice, Problem, Refusal, Standing};
use castor_ldap_syntax::Server;
use castor_ldap_syntax::dn;
use castor_ldap_syntax::filter::{Template, Values};

/// Attributes that identify a person and say whether the account is in use; fetched together with the configured
/// ones.
const OF_STATE: [&str; 8] = [
    "sAMAccountName",
    "objectSid",
    "userAccountControl",
    "nsAccountLock",
    "loginDisabled",
    "ds-pwp-account-disabled",
    "pwdAccountLockedTime",
    "krbPasswordExpiration",
];

/// Where the entries of people are.
#[derive(Debug, Clone)]
pub struct SearchBase {
    /// The entries above them.
    pub bases: Vec<String>,
    /// How far below these a search goes.
    pub scope: Scope,
    /// The filter that finds a person by name.
    pub filter: Template,
    /// Whether a directory may treat two names as the same: it ignores case, accents and more.
    pub is_alike: fn(&str, &str) -> bool,
}

impl SearchBase {
    /// Whether an entry can be the result for a name; when its names cannot be read, it can.
    fn may_be(&self, entry: &Entry, user: &str) -> bool {
        let Some(names) = self.filter.named_by() else {
            return true;
        };
        let mut values = names.iter().flat_map(|name| entry.values(name)).peekable();
        let is_user = |value: &Vec<u8>| {
            let text = std::str::from_utf8(value);
            text.is_ok_and(|text| (self.is_alike)(text, user))
        };
        values.peek().is_none() || values.any(is_user)
    }
}

/// How to reach a directory.
#[derive(Debug)]
pub struct Settings {
    /// Its servers, the preferred one first.
    pub servers: Vec<Server>,
    /// The TLS settings with the trusted certificate authorities.
    pub tls: Arc<ClientConfig>,
    /// Limits of one connection.
    pub limits: Limits,
    /// The account that searches; when absent, searches are anonymous.
    pub account: Option<Account>,
    /// Where the entries of people are.
    pub place: SearchBase,
    /// The name that people bind with when they are not searched for first.
    pub direct: Option<dn::Template>,
    /// Attributes to fetch.
    pub attributes: Vec<String>,
    /// The groups of people.
    pub groups: Option<Groups>,
    /// Connections for searches.
    pub searches: PoolSettings,
    /// Connections for passwords.
    pub binds: PoolSettings,
}

/// A person in the directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Person {
    /// The entry.
    pub entry: Entry,
    /// The names of their groups.
    pub groups: Vec<Vec<u8>>,
}

/// The result of a search for a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup {
    /// One person.
    Found(Box<Person>),
    /// No person has this name.
    Nobody,
    /// Several people: none of them may be used.
    Several,
}

/// The result of a sign-in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SignIn {
    /// Name and password are right.
    Accepted(Box<Person>, Option<Notice>),
    /// The sign-in is refused.
    Refused(Refusal),
    /// No person has this name.
    Nobody,
    /// Several people have this name.
    Several,
}

/// Lets a search be repeated once, on a connection to the next server if there is one.
#[derive(Default)]
struct Again {
    is_used: bool,
}

impl Again {
    fn may_help(&mut self, error: &Error, pool: &Pool) -> bool {
        // Where no other server is left, a second question would only double the time.
        let is_silent = matches!(error, Error::Slow { .. });
        let may_help = error.is_passing() && !self.is_used && (!is_silent || pool.has_server());
        self.is_used = true;
        if may_help {
            tracing::warn!(%error, "a search is repeated on another connection");
        }
        may_help
    }
}

/// A directory; cheap to clone.
#[derive(Debug, Clone)]
pub struct Directory(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    searches: Pool,
    binds: Pool,
    may_search: bool,
    /// Time for all steps of one request.
    limit: Duration,
    place: SearchBase,
    direct: Option<dn::Template>,
    attributes: Vec<String>,
    groups: Option<Groups>,
}

impl Directory {
    /// Does not connect yet.
    pub fn new(settings: Settings) -> Self {
        let servers = Servers::new(settings.servers, settings.tls, settings.limits);
        let servers = Arc::new(servers);
        let of_state = OF_STATE.map(str::to_owned);
        let mut attributes = settings.attributes;
        attributes.extend(of_state);
        let names = settings.place.filter.named_by().unwrap_or_default();
        attributes.extend(names.into_iter().map(str::to_owned));
        attributes.sort_unstable();
        attributes.dedup();
        Self(Arc::new(Inner {
            limit: settings.limits.answer * 2,
            may_search: settings.account.is_some() || settings.direct.is_none(),
            searches: Pool::new("search", &servers, settings.account, settings.searches),
            binds: Pool::new("password", &servers, None, settings.binds),
            place: settings.place,
            direct: settings.direct,
            attributes,
            groups: settings.groups,
        }))
    }

    /// The state of its two pools: for searches and for passwords.
    pub fn pools(&self) -> [(&'static str, PoolStatus); 2] {
        [
            ("search", self.0.searches.status()),
            ("password", self.0.binds.status()),
        ]
    }

    /// How long ago the directory refused the account that searches; `None` if it has not, or has taken it since.
    pub fn refused_since(&self) -> Option<Duration> {
        self.0.searches.refused_since()
    }

    /// Whether people can be looked up without their password.
    pub fn may_search(&self) -> bool {
        self.0.may_search
    }

    /// Searches for a person, with their groups.
    ///
    /// # Errors
    /// The directory does not answer the question.
    pub async fn look_up(&self, user: &str) -> Result<Lookup, Error> {
        let looked = async {
            let mut found = self.find(user).await?;
            if let Lookup::Found(person) = &mut found {
                person.groups = self.groups_of(user, &person.entry).await?;
            }
            Ok(found)
        };
        self.in_time(looked).await
    }

    /// Whether a person in this directory has the name.
    ///
    /// # Errors
    /// The directory does not answer the question.
    pub async fn knows(&self, user: &str) -> Result<bool, Error> {
        Ok(self.in_time(self.find(user)).await? != Lookup::Nobody)
    }

    /// Searches for entries by one attribute, whatever attribute people sign in with: with this value, or with any.
    /// Returns two at most.
    ///
    /// # Errors
    /// The directory does not answer the question.
    pub async fn with(
        &self,
        attribute: &str,
        value: Option<&(impl AsRef<[u8]> + ?Sized)>,
    ) -> Result<Vec<Entry>, Error> {
        let filter = match value {
            Some(value) => Template::any_of(attribute, [value.as_ref().to_vec()].into_iter()),
            None => Template::present(attribute),
        };
        self.in_time(async {
            let mut again = Again::default();
            loop {
                let mut connection = self.0.searches.get().await?;
                match self.entries(&mut connection, &filter, "").await {
                    Err(error) if again.may_help(&error, &self.0.searches) => {}
                    found => return found,
                }
            }
        })
        .await
    }

    /// Connections that are bound as the account that searches.
    pub(crate) fn searches(&self) -> &Pool {
        &self.0.searches
    }

    /// Connections for passwords.
    pub(crate) fn binds(&self) -> &Pool {
        &self.0.binds
    }

    /// The name that a person binds with when they are not searched for first.
    pub(crate) fn direct_name(&self, user: &str) -> Option<String> {
        self.0.direct.as_ref().map(|name| name.fill(user))
    }

    /// Applies one limit to all steps: after that time, the person at the login page has given up.
    pub(crate) async fn in_time<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let done = tokio::time::timeout(self.0.limit, work).await;
        done.unwrap_or(Err(Error::Late))
    }

    pub(crate) async fn find(&self, user: &str) -> Result<Lookup, Error> {
        let mut again = Again::default();
        loop {
            let mut connection = self.0.searches.get().await?;
            match self.find_on(&mut connection, user).await {
                Err(error) if again.may_help(&error, &self.0.searches) => {}
                found => return found,
            }
        }
    }

    pub(crate) async fn find_on(
        &self,
        connection: &mut Connection,
        user: &str,
    ) -> Result<Lookup, Error> {
        let entries = self.entries(connection, &self.0.place.filter, user);
        let mut entries = entries.await?.into_iter();
        match (entries.next(), entries.next()) {
            (None, _) => Ok(Lookup::Nobody),
            (Some(_), Some(_)) => Ok(Lookup::Several),
            (Some(entry), None) if !self.0.place.may_be(&entry, user) => {
                Err(connection.wrong("the server returned another user's entry"))
            }
            (Some(mut entry), None) => {
                ranges::complete(connection, &mut entry).await?;
                let groups = Vec::new();
                Ok(Lookup::Found(Box::new(Person { entry, groups })))
            }
        }
    }

    /// What a filter finds among people: two entries at most, enough to know whether there is
    /// exactly one.
    async fn entries(
        &self,
        connection: &mut Connection,
        filter: &Template,
        user: &str,
    ) -> Result<Vec<Entry>, Error> {
        let place = &self.0.place;
        let mut entries = Vec::new();
        for base in &place.bases {
            let search = Search {
                base,
                scope: place.scope,
                filter,
                values: Values { user, dn: "" },
                attributes: &self.0.attributes,
                page: None,
                at_most: 2,
            };
            let found = connection.search(&search).await;
            entries.extend(found.inspect_err(|_| self.0.searches.has_failed())?);
            // A third entry is not needed, and the rest may still be arriving on this connection.
            if entries.len() >= 2 {
                break;
            }
        }
        Ok(entries)
    }

    async fn groups_of(&self, user: &str, entry: &Entry) -> Result<Vec<Vec<u8>>, Error> {
        let Some(groups) = &self.0.groups else {
            return Ok(Vec::new());
        };
        let values = Values {
            user,
            dn: &entry.dn,
        };
        let mut again = Again::default();
        loop {
            let mut connection = self.0.searches.get().await?;
            match groups.of(&mut connection, values).await {
                Err(error) if again.may_help(&error, &self.0.searches) => {}
                found => return found,
            }
        }
    }

    /// Checks a name and a password with exactly one bind, because the directory may count each
    /// attempt.
    ///
    /// # Errors
    /// The directory does not answer, or does not check the password: the attempt then does not
    /// count against the person.
    pub async fn sign_in(&self, user: &str, password: &Zeroizing<String>) -> Result<SignIn, Error> {
        self.in_time(async {
            match &self.0.direct {
                Some(name) => {
                    let name = name.fill(user);
                    self.sign_in_directly(&name, user, password).await
                }
                None => self.sign_in_as_found(user, password).await,
            }
        })
        .await
    }

    async fn sign_in_as_found(
        &self,
        user: &str,
        password: &Zeroizing<String>,
    ) -> Result<SignIn, Error> {
        let mut person = match self.find(user).await? {
            Lookup::Nobody => return Ok(SignIn::Nobody),
            Lookup::Several => return Ok(SignIn::Several),
            Lookup::Found(person) => person,
        };
        let mut connection = self.0.binds.get().await?;
        let notice = match bind(&mut connection, &person.entry.dn, password).await? {
            Ok(notice) => notice,
            Err(refusal) => return Ok(SignIn::Refused(refusal)),
        };
        drop(connection);
        person.groups = self.groups_of(user, &person.entry).await?;
        Ok(SignIn::Accepted(person, notice))
    }

    /// Binds with a name made from what the person typed, and then searches for that person, with their own rights if
    /// there is no account for searches.
    async fn sign_in_directly(
        &self,
        name: &str,
        user: &str,
        password: &Zeroizing<String>,
    ) -> Result<SignIn, Error> {
        let mut connection = self.0.binds.get().await?;
        let notice = match bind(&mut connection, name, password).await? {
            Ok(notice) => notice,
            Err(refusal) => {
                drop(connection);
                // Another directory may be asked only when no person here has the name.
                let is_unknown = refusal.problem == Problem::WrongPassword
                    && self.0.may_search
                    && self.find(user).await? == Lookup::Nobody;
                return Ok(if is_unknown {
                    SignIn::Nobody
                } else {
                    SignIn::Refused(refusal)
                });
            }
        };
        let bound = connection.who_am_i().await?;
        let found = if self.0.may_search {
            drop(connection);
            let mut found = self.find(user).await?;
            if let Lookup::Found(person) = &mut found {
                person.groups = self.groups_of(user, &person.entry).await?;
            }
            found
        } else {
            let mut found = self.find_on(&mut connection, user).await?;
            if let (Lookup::Found(person), Some(groups)) = (&mut found, &self.0.groups) {
                let values = Values {
                    user,
                    dn: &person.entry.dn,
                };
                person.groups = groups.of(&mut connection, values).await?;
            }
            found
        };
        Ok(match found {
            Lookup::Found(person) if is_entry(&bound, &person.entry) => {
                SignIn::Accepted(person, notice)
            }
            // The same name belongs to one person in the bind and to another one in the search.
            Lookup::Found(_) | Lookup::Several => SignIn::Several,
            Lookup::Nobody => SignIn::Nobody,
        })
    }
}

/// Whether the identity that the server assigned after a sign-in belongs to this entry.
pub(crate) fn is_entry(bound: &Bound, entry: &Entry) -> bool {
    match bound {
        Bound::Name(name) => match name.split_once(':') {
            Some(("dn", dn)) => dn::folded(dn) == dn::folded(&entry.dn),
            Some(("u", name)) => {
                let name = name.rsplit('\\').next().unwrap_or(name).to_lowercase();
                entry.text("sAMAccountName").map(str::to_lowercase) == Some(name)
            }
            _ => false,
        },
        // Groups have numbers, too, but no account state.
        Bound::Numbers(numbers) => {
            let own = entry.values("objectSid").first();
            entry.text("userAccountControl").is_some()
                && own.is_some_and(|own| numbers.contains(own))
        }
    }
}

async fn bind(
    connection: &mut Connection,
    name: &str,
    password: &Zeroizing<String>,
) -> Result<Result<Option<Notice>, Refusal>, Error> {
    let outcome = connection.bind(name, password).await?;
    match state::judge(&outcome) {
        Standing::Good(notice) => Ok(Ok(notice)),
        Standing::Refused(refusal) => Ok(Err(refusal)),
        Standing::Unclear => Err(connection.refused(&outcome, "a login")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_must_have_the_name_that_was_looked_for() {
        let place = |filter| SearchBase {
            bases: vec![],
            scope: Scope::Subtree,
            filter: Template::parse(filter).unwrap(),
            is_alike: str::eq_ignore_ascii_case,
        };
        let names = [("uid", "Ada"), ("mail", "ada@example.edu")];
        let attribute = |(name, value): (&str, &str)| (name.to_owned(), vec![value.into()]);
        let entry = Entry {
            dn: String::new(),
            attributes: names.map(attribute).into(),
        };
        for (filter, user, may_be) in [
            ("(&(objectClass=person)(uid={user}))", "ada", true),
            ("uid={user}", "eva", false),
            ("(|(uid={user})(mail={user}))", "ADA@example.edu", true),
            ("(|(uid={user})(mail={user}))", "eva", false),
            ("(uid={user}*)", "a", true),
            ("(!(uid={user}))", "eva", true),
            ("(employeeNumber={user})", "7", true),
        ] {
            assert_eq!(
                place(filter).may_be(&entry, user),
                may_be,
                "{filter} {user}"
            );
        }
    }

    #[test]
    fn who_has_signed_in_is_the_entry_or_another() {
        let entry = Entry {
            dn: "CN=Ada,OU=People,DC=example".to_owned(),
            attributes: vec![("sAMAccountName".to_owned(), vec![b"Ada".to_vec()])],
        };
        for (bound, is_ada) in [
            ("dn:cn=ada, ou=people, dc=example", true),
            ("dn:cn=eva,ou=people,dc=example", false),
            ("u:EXAMPLE\\ada", true),
            ("u:EXAMPLE\\eva", false),
            ("", false),
        ] {
            let bound = Bound::Name(bound.to_owned());
            assert_eq!(is_entry(&bound, &entry), is_ada, "{bound:?}");
        }
    }
    #[test]
    fn samba_tells_who_has_signed_in_by_numbers() {
        // S-1-5-21-…-1103 is a person, S-1-5-21-…-513 the group of all users.
        let number = |last: [u8; 2]| {
            let domain =
                b"\x01\x05\0\0\0\0\0\x05\x15\0\0\0\x27\xf2\x22\xe4\x4a\xaf\x8a\xc2\xfb\x14\x63\xf0";
            [&domain[..], &last, &[0, 0]].concat()
        };
        let (ada, eva, everybody) = (number([0x4f, 4]), number([0x50, 4]), number([1, 2]));
        let bound = Bound::Numbers(vec![ada.clone(), everybody.clone()]);
        let person = ("userAccountControl".to_owned(), vec![b"512".to_vec()]);
        for (own, state, is_ada) in [
            (ada.clone(), Some(person.clone()), true),
            (eva, Some(person), false),
            (everybody, None, false),
        ] {
            let number = ("objectSid".to_owned(), vec![own]);
            let entry = Entry {
                dn: "CN=Ada,DC=example".to_owned(),
                attributes: [number].into_iter().chain(state).collect(),
            };
            assert_eq!(is_entry(&bound, &entry), is_ada, "{entry:?}");
        }
    }
}
