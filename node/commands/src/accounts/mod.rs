//! `castor accounts test`: shows step by step what the configured handlers know of a person, and what applications
//! would learn.
//!
//! The password is read from standard input and goes only to the handlers; it is never written anywhere. [`upstream`] tries
//! another provider instead.

mod hook;
mod upstream;

use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;

use castor_authn::conflicts::{NameCheck, check_name, find_sources};
use castor_ldap::{AuthenticationResult, UserLookup};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::services::{at_node, find};
use super::source::SourceArgs;
use super::table::harmless;
use super::{Done, Failure, password, print, print_json, say};
use castor_authn::attributes::Source;
use castor_authn::costs::NameKey;
use castor_authn::expiry::must_change;
use castor_authn::file::FileAuthenticator;
use castor_authn::ldap::{LdapAuthenticator, rejection_of};
use castor_authn::password::HashPool;
use castor_authn::spelling::composed_secret;
use castor_authn::sql::SqlAuthenticator;
use castor_authn::{Authenticator, Credential, ExpiryWarning, Verdict};
use castor_config::{self as config, Config, Live};
use castor_ops::outbound::{Outbound, OutboundMetrics, Trust, TrustError};
use castor_services::service_url::ServiceUrl;
use castor_services::trial::{Found, TrialPerson};
use castor_upstream::rest::RestAuthenticator;
use castor_user::name::{normalize_name, to_nfc};
use castor_user::{Account, User};
use castor_util::clock::{Clock, Rng};

/// Tests user accounts.
#[derive(Debug, Args)]
pub(super) struct AccountsArgs {
    #[command(subcommand)]
    command: AccountsCommand,
}

#[derive(Debug, Subcommand)]
enum AccountsCommand {
    /// Looks up a user in the users file, databases, LDAP directories and attribute sources, as a
    /// login does, and shows where the user was found and with which attributes. With --upstream,
    /// shows what an external IdP sends about you and which user that maps to.
    #[command(
        after_help = "Examples:\n  castor accounts test ada\n  castor accounts test ada --service \
        https://app.example.edu/\n  castor accounts test ada --saml --service https://wiki.example.edu/shibboleth\n  \
        castor accounts test ada --password --json < password-file\n  castor accounts test --upstream keycloak\n\n\
        Exit codes: 0 the user was found (and the password is correct, and the service allows \
        access), 1 otherwise, 2 usage or configuration error."
    )]
    Test(TestArgs),
}

#[derive(Debug, Args)]
struct TestArgs {
    /// User name, as typed at login.
    #[arg(required_unless_present = "upstream")]
    name: Option<String>,
    /// Name of an external IdP. Prints a link and waits up to ten minutes for you to log in there.
    /// Requires a running node. No Castor session is created.
    #[arg(long, value_name = "PROVIDER", conflicts_with_all = ["name", "password"])]
    upstream: Option<String>,
    /// Prompts for the password and tries it once. The directory records a wrong password as a
    /// failed login.
    #[arg(long)]
    password: bool,
    /// Service URL. Also shows what that service would receive.
    #[arg(long, value_name = "URL")]
    service: Option<String>,
    /// Treats the URL as the entity ID of a SAML 2 SP.
    #[arg(long, requires = "service")]
    saml: bool,
    /// The user's IP address, for access rules and MFA rules that depend on it.
    #[arg(long, value_name = "IP", requires = "service")]
    address: Option<IpAddr>,
    #[command(flatten)]
    source: SourceArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

/// The handlers, in the order in which they are asked.
struct Handlers<'a> {
    users: Option<&'a FileAuthenticator>,
    databases: &'a [SqlAuthenticator],
    directories: &'a [LdapAuthenticator],
    rest: Option<&'a RestAuthenticator>,
}

/// The answer of one handler.
struct Said {
    handler: &'static str,
    /// The result, in a few words.
    outcome: String,
    is_unknown: bool,
    /// Whether the directory did not answer the question.
    is_silent: bool,
    /// The entry in a directory.
    dn: Option<String>,
    stored_name: Option<String>,
    /// The person, if they can sign in.
    person: Option<Account>,
}

const NOBODY: &str = "no such user";

/// The answers of all handlers.
#[derive(Default)]
struct Report {
    handlers: Vec<Said>,
    /// The other account sources that have the user's name.
    conflicts: Vec<&'static str>,
    /// Sources of attributes, each with its result.
    sources: Vec<(&'static str, String)>,
    /// A source that is required did not answer.
    lacks_source: bool,
    /// Directories and sources that cannot be asked, each with the reason and the remedy.
    unusable: Vec<String>,
    person: Option<(User, &'static str)>,
    application: Option<(String, Found)>,
    hook: hook::HookReport,
}

pub(super) fn run(args: &AccountsArgs) -> Done {
    let AccountsCommand::Test(args) = &args.command;
    let loaded = config::load(&args.source.clone().sources())
        .map_err(|error| Failure::Usage(error.to_string()))?;
    let config = &*at_node::in_force(&loaded, args.service.is_some())?;
    let url = args.service.as_deref().filter(|_| !args.saml);
    let url = url.map(ServiceUrl::parse).transpose();
    let url = url.map_err(|error| Failure::Usage(error.to_string()))?;
    if let Some(provider) = &args.upstream {
        return upstream::run(args, config, provider, url.as_ref());
    }
    let typed = args.name.as_deref().unwrap_or_default();
    let name = config.authn.parse_typed_name(typed);
    let name = name.as_str();
    let mut unusable = Vec::new();
    let directories = config.authn.ldap.0.iter().map(LdapAuthenticator::open);
    let directories = usable(directories, &mut unusable);
    let sources = config.authn.attributes.0.iter().map(Source::open);
    let sources = usable(sources, &mut unusable);
    let users = users(config)?;
    let (databases, rest) = open_others(config, &mut unusable)?;
    let handlers = Handlers {
        users: users.as_ref(),
        databases: &databases,
        directories: &directories,
        rest: rest.as_ref(),
    };
    let password = args.password.then(password::read).transpose()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let asked = ask_all(&handlers, &sources, name, password.as_ref());
    let mut report = runtime.block_on(asked);
    report.unusable = unusable;
    report.application =
        at_application(args, config, url.as_ref(), (typed, report.person.clone()))?;
    if config.hook.url.is_some() && report.person.is_some() {
        runtime.block_on(call_hook(args, config, &mut report))?;
        // The rules of the service see the attributes of the hook.
        report.application =
            at_application(args, config, url.as_ref(), (typed, report.person.clone()))?;
    }

    if args.json {
        print_json(&report.as_json())?;
    } else {
        print(&report.as_text())?;
    }
    report.refusal(typed).map_or(Ok(()), |says| {
        Err(anyhow::anyhow!("{}", harmless(&says)).into())
    })
}

async fn call_hook(args: &TestArgs, config: &Config, report: &mut Report) -> Result<(), Failure> {
    let outbound = open_outbound(config).map_err(|error| Failure::Usage(error.to_string()))?;
    let found = report
        .application
        .as_ref()
        .and_then(|(_, found)| found.definition.as_ref().ok());
    if let Some((person, handler)) = &mut report.person {
        let trial = hook::Trial {
            config,
            outbound: &outbound,
            handler,
            service_url: args.service.as_deref(),
            service: found.map(|service| &**service),
            address: args.address,
        };
        report.hook = trial.run(person).await;
    }
    Ok(())
}

/// Why outbound requests cannot be made.
#[derive(Debug, thiserror::Error)]
enum OutboundError {
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error(transparent)]
    Metrics(#[from] prometheus::Error),
}

fn open_outbound(config: &Config) -> Result<Outbound, OutboundError> {
    let trust = Trust::from_settings(&config.outbound)?;
    let metrics = OutboundMetrics::register(&prometheus::Registry::new())?;
    Ok(Outbound::new(Live::new(config.clone()), trust, metrics))
}

/// What the application of `--service` makes of a person, with their handler if one knows them. `url` is `None` with `--saml`.
fn at_application(
    args: &TestArgs,
    config: &Config,
    url: Option<&ServiceUrl>,
    (name, known): (&str, Option<(User, &'static str)>),
) -> Result<Option<(String, Found)>, Failure> {
    let Some(service) = &args.service else {
        return Ok(None);
    };
    let user = Some(TrialPerson {
        name: name.to_owned(),
        known,
        address: args.address,
        factors: config.factors.clone(),
    });
    let found = match url {
        Some(url) => find::find(config, url, user)?,
        None => find::find_provider(config, service, user)?,
    };
    Ok(Some((service.clone(), found)))
}

/// What can be opened: a missing password of one directory must not hide what the others say.
fn usable<T>(
    opened: impl Iterator<Item = Result<T, impl ToString>>,
    unusable: &mut Vec<String>,
) -> Vec<T> {
    opened
        .filter_map(|one| one.map_err(|why| unusable.push(why.to_string())).ok())
        .collect()
}

/// The users file; `None` if there is none yet, as before a cluster is set up.
pub(super) fn users(config: &Config) -> Result<Option<FileAuthenticator>, Failure> {
    let path = config.authn.file.path.clone();
    if matches!(path.try_exists(), Ok(false)) {
        say(&format!("there is no users file {} yet", path.display()));
        return Ok(None);
    }
    let rng = Rng::system();
    let pool = HashPool::start(1, 1).map_err(anyhow::Error::from)?;
    let users = FileAuthenticator::open(path, Arc::new(pool), NameKey::drawn(&rng), rng);
    let users = users.map_err(|error| Failure::Usage(error.to_string()))?;
    Ok(Some(users.ignoring_case(config.authn.file.ignore_case)))
}

fn open_others(
    config: &Config,
    unusable: &mut Vec<String>,
) -> Result<(Vec<SqlAuthenticator>, Option<RestAuthenticator>), Failure> {
    let pool = Arc::new(HashPool::start(1, 1)?);
    let databases = config
        .authn
        .sql
        .0
        .iter()
        .map(|one| SqlAuthenticator::open(one, Arc::clone(&pool)));
    let rest = config.authn.rest.url.iter().map(|url| {
        let outbound = open_outbound(config).map_err(|error| error.to_string())?;
        RestAuthenticator::new(url, outbound)
    });
    Ok((usable(databases, unusable), usable(rest, unusable).pop()))
}

async fn ask_all(
    handlers: &Handlers<'_>,
    sources: &[Source],
    name: &str,
    password: Option<&Zeroizing<String>>,
) -> Report {
    let mut report = Report::default();

    if let Some(users) = handlers.users {
        report.handlers.push(ask_file(users, name, password).await);
    }
    let databases = handlers
        .databases
        .iter()
        .map(|one| (one as &dyn Authenticator, None));
    let directories = handlers.directories.iter().map(|one| (one as _, Some(one)));
    let rest = handlers.rest.map(|one| (one as _, None));
    let later: Vec<_> = databases.chain(directories).chain(rest).collect();
    let mut all = Vec::from_iter(handlers.users.map(|one| one as &dyn Authenticator));
    all.extend(later.iter().map(|(handler, _)| *handler));
    for (handler, directory) in later {
        // As at a login: the handler that knows the name decides, and no other one gets the password.
        if report
            .handlers
            .last()
            .is_some_and(|before| !before.is_unknown)
        {
            break;
        }
        let mut said = match directory {
            Some(directory) => ask(directory, name, password).await,
            None => ask_handler(handler, name, password).await,
        };
        said.check_name(&all, report.handlers.len(), name).await;
        report.handlers.push(said);
    }
    let mut handlers = report.handlers.iter();
    let found = handlers.find_map(|said| Some((said.person.clone()?, said.handler)));
    if let Some((mut person, handler)) = found {
        for source in sources.iter().filter(|source| source.is_for(handler)) {
            let lacks = source
                .lacks(&person)
                .map(|name| format!("skipped: the user has no attribute for {{{name}}}"));
            let outcome = match source.add_to(&mut person).await.map(|added| added.count) {
                Ok(0) if lacks.is_some() => lacks.unwrap_or_default(),
                Ok(0) => "has no attributes for this user".to_owned(),
                Ok(number) => format!("has {number} attributes"),
                Err(error) => {
                    report.lacks_source |= !source.is_optional();
                    error
                }
            };
            report.sources.push((source.name(), outcome));
        }
        report.conflicts = find_sources(&all, person.name.as_str(), Some(handler)).await;
        report.person = Some((person.into(), handler));
    }
    report
}

async fn ask_file(
    users: &FileAuthenticator,
    name: &str,
    password: Option<&Zeroizing<String>>,
) -> Said {
    if password.is_some() {
        return ask_handler(users, name, password).await;
    }
    let said = |outcome, person| Said::new(users, outcome, person);
    match users.person(name) {
        Some(person) => said("found", Some(person)),
        None if users.is_disabled(name) => {
            said("found, but disabled: the user cannot log in", None)
        }
        None if users.knows(name).await == Some(true) => said(
            "found, but cannot log in: castor config check shows what is wrong with the entry",
            None,
        ),
        None => said(NOBODY, None),
    }
}

async fn ask_handler(
    handler: &dyn Authenticator,
    name: &str,
    password: Option<&Zeroizing<String>>,
) -> Said {
    let said = |outcome: &str, person| Said::new(handler, outcome, person);
    let (verdict, found) = match password.map(|password| Credential::new(name, password)) {
        None if !handler.finds_names() => {
            return said(
                "can check a user only with the password: try --password",
                None,
            );
        }
        None => (handler.admit(name).await, "found"),
        Some(Ok(credential)) => (
            handler.authenticate(&credential).await,
            "the password is right",
        ),
        Some(Err(_)) => {
            return said(
                "the name or the password is empty, too long or malformed",
                None,
            );
        }
    };
    match verdict {
        Verdict::Accepted(person, details) => Said {
            stored_name: details.stored_name,
            ..said(found, Some(person))
        },
        Verdict::Rejected(castor_authn::Rejection::UnknownUser) => said(NOBODY, None),
        Verdict::Rejected(why) | Verdict::Told(why) => {
            said(&format!("refused: {}", in_words(why.as_str())), None)
        }
        Verdict::Busy => said("does not answer", None),
        Verdict::Unavailable(why) => said(&why, None),
    }
}

impl Said {
    /// Refuses the account if a login would find its name taken.
    async fn check_name(&mut self, all: &[&dyn Authenticator], position: usize, typed: &str) {
        if let Some(Account { name, .. }) = &self.person
            && check_name(all, position, typed, name, self.stored_name.as_deref()).await
                == NameCheck::Taken
        {
            let _ = match self
                .stored_name
                .as_ref()
                .filter(|stored| normalize_name(stored) != **stored)
            {
                Some(stored) => write!(
                    self.outcome,
                    ", but the stored name {stored:?} may pass for that of another user: correct it"
                ),
                None => write!(
                    self.outcome,
                    ", but {name} is the name of another user in an earlier handler"
                ),
            };
            self.person = None;
        }
    }

    fn new(handler: &dyn Authenticator, outcome: &str, person: Option<Account>) -> Self {
        Self {
            handler: handler.name(),
            is_unknown: outcome == NOBODY,
            is_silent: false,
            outcome: outcome.to_owned(),
            dn: None,
            stored_name: None,
            person,
        }
    }
}

async fn ask(of: &LdapAuthenticator, name: &str, password: Option<&Zeroizing<String>>) -> Said {
    let name = &*to_nfc(name);
    let several = || "several entries have this name: narrow base or filter".to_owned();
    let mut is_silent = false;
    let mut silent = |error: castor_ldap::LdapError| {
        is_silent = true;
        (error.to_string(), false, None)
    };
    let (outcome, is_good, person) = match password {
        None if !of.directory().can_search() => {
            let says =
                "without bind_dn, a user can be looked up only with their password: try --password";
            (says.to_owned(), false, None)
        }
        None => match of.directory().look_up(name).await {
            Ok(UserLookup::Found(person)) => ("found".to_owned(), true, Some(person)),
            Ok(UserLookup::NotFound) => (NOBODY.to_owned(), false, None),
            Ok(UserLookup::Ambiguous) => (several(), false, None),
            Err(error) => silent(error),
        },
        Some(password) => {
            let password = composed_secret(password);
            let now = Clock::system().timestamp();
            match of.directory().authenticate(name, &password).await {
                Ok(AuthenticationResult::Accepted(person, notice)) => {
                    let must_change = must_change(&person.entry, notice, now);
                    let says = match notice {
                        _ if must_change => "the password is right, and must be changed first",
                        Some(ExpiryWarning::GraceLogins(_)) => {
                            "the password is right, and has expired"
                        }
                        Some(ExpiryWarning::ExpiresIn(_)) => {
                            "the password is right, and expires soon"
                        }
                        None => "the password is right",
                    };
                    (says.to_owned(), !must_change, Some(person))
                }
                Ok(AuthenticationResult::Rejected(refusal)) => {
                    let why = rejection_of(refusal.reason).as_str();
                    (format!("refused: {}", in_words(why)), false, None)
                }
                Ok(AuthenticationResult::NotFound) => (NOBODY.to_owned(), false, None),
                Ok(AuthenticationResult::Ambiguous) => (several(), false, None),
                Err(error) => silent(error),
            }
        }
    };
    let mut said = Said {
        handler: of.name(),
        is_unknown: outcome == NOBODY,
        is_silent,
        outcome,
        dn: person.as_ref().map(|person| person.entry.dn.clone()),
        stored_name: person
            .as_ref()
            .and_then(|person| of.stored_name(&person.entry, name)),
        person: None,
    };
    if let Some(person) = person.filter(|_| is_good) {
        said.person = of.principal(&person, name);
        if said.person.is_none() {
            said.outcome.push_str(
                ", but the entry has no user name, or several: see user_name in authn.ldap",
            );
        }
    }
    said
}

fn in_words(word: &str) -> String {
    word.replace('_', " ")
}

impl Report {
    /// Why the person cannot sign in.
    fn refusal(&self, name: &str) -> Option<String> {
        match (&self.person, &self.application) {
            (None, _) if self.handlers.iter().any(|said| said.is_silent) => Some(format!(
                "{name} cannot log in with the configuration that this command has read. A \
                 running node that rejected a change still uses its previous directories: see \
                 castor status"
            )),
            (None, _) => Some(format!("{name} cannot log in")),
            _ if !self.unusable.is_empty() => Some(
                "no node will start while a directory or an attribute source is unusable: see \
                 above"
                    .to_owned(),
            ),
            _ if self.lacks_source => Some(format!(
                "{name} cannot log in while an attribute source does not answer; set optional = \
                 true to allow it"
            )),
            _ if self.hook.is_refused => Some(format!("{name} is refused by the login hook")),
            (Some(_), Some((_, found))) => find::refusal(found),
            (Some(_), None) => None,
        }
    }

    fn as_json(&self) -> Value {
        let handlers = self.handlers.iter().map(|said| {
            json!({
                "handler": said.handler,
                "outcome": said.outcome,
                "good": said.person.is_some(),
                "dn": said.dn,
            })
        });
        let sources = self.sources.iter();
        let sources =
            sources.map(|(source, outcome)| json!({"source": source, "outcome": outcome}));
        let person = self.person.as_ref().map(|(person, handler)| {
            let attributes = person.attributes.iter();
            let attributes: serde_json::Map<String, Value> = attributes
                .map(|(name, values)| (name.clone(), json!(values)))
                .collect();
            json!({"user": person.name, "handler": handler, "attributes": attributes})
        });
        json!({
            "handlers": handlers.collect::<Vec<_>>(),
            "sources": sources.collect::<Vec<_>>(),
            "conflicts": self.conflicts,
            "unusable": self.unusable,
            "hook": self.hook.outcomes,
            "person": person,
            "application": self.application.as_ref().map(|(url, found)| find::as_json(url, found)),
        })
    }

    fn as_text(&self) -> String {
        let mut out = String::new();
        for said in &self.handlers {
            let _ = writeln!(out, "{}: {}", said.handler, harmless(&said.outcome));
            if let Some(dn) = &said.dn {
                let _ = writeln!(out, "  entry: {}", harmless(dn));
            }
        }
        for source in &self.conflicts {
            let _ = writeln!(
                out,
                "conflict: {source} also has this user name; if it is another user, rename one of them"
            );
        }
        for why in &self.unusable {
            let _ = writeln!(out, "not queried: {}", harmless(why));
        }
        for (source, outcome) in &self.sources {
            let _ = writeln!(out, "{source}: {}", harmless(outcome));
        }
        for outcome in &self.hook.outcomes {
            let _ = writeln!(out, "hook, {}", harmless(outcome));
        }
        if let Some((person, _)) = &self.person {
            let _ = writeln!(out, "\nuser name: {}", harmless(person.name.as_str()));
            for (name, values) in person.attributes.iter() {
                let _ = writeln!(out, "{}: {}", harmless(name), harmless(&values.join(", ")));
            }
        }
        if let Some((url, found)) = &self.application {
            let _ = writeln!(out, "\n{}:\n{}", harmless(url), find::as_text(found));
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_does_not_answer_says_nothing_about_a_running_node() {
        let refusal = |is_silent: bool| {
            let said = Said {
                handler: "ldap",
                stored_name: None,
                outcome: "refuses a search with code 32".to_owned(),
                is_unknown: !is_silent,
                is_silent,
                dn: None,
                person: None,
            };
            let report = Report {
                handlers: vec![said],
                ..Report::default()
            };
            report.refusal("ada").unwrap()
        };
        assert_eq!(refusal(false), "ada cannot log in");
        let says = refusal(true);
        assert!(
            says.contains("A running node") && says.contains("castor status"),
            "{says}"
        );
    }
}
