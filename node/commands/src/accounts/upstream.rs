//! `castor accounts test --upstream`: the operator signs in at another provider, and sees what that sends and who it would be.
//!
//! The running node does the work, and keeps the result under the random id in the link. Nobody is signed in to Castor.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{anyhow, bail};
use serde_json::{Map, Value, json};

use super::{TestArgs, at_application};
use crate::client::{Client, NodeArgs, read_answer};
use crate::services::find;
use crate::table::harmless;
use crate::{Done, Failure, print, print_json, say};
use castor_api::upstream::{TrialAnswer, UpstreamList, UpstreamState, UpstreamTrial};
use castor_config::Config;
use castor_services::service_url::ServiceUrl;
use castor_services::upstream::HANDLER;
use castor_user::{Account, FactorProof, LoginMethod, User, UserName};
use castor_util::clock::{Rng, monotonic};
use castor_util::percent::encode;
use castor_util::words::hexadecimal;

/// How long the command waits, in minutes.
const MINUTES: u64 = 10;
/// The pause between two questions to the node.
const PAUSE: Duration = Duration::from_millis(500);

pub(super) fn run(args: &TestArgs, config: &Config, name: &str, url: Option<&ServiceUrl>) -> Done {
    let socket = Some(config.ops.admin_socket.clone());
    let client = Client::new(&NodeArgs::new(socket, PathBuf::new()))?;
    let list: UpstreamList = read_answer(&client.get("/admin/v1/upstreams")?)?;
    let provider = named(&list, name)?;
    let id = hexadecimal(&Rng::system().bytes::<16>());
    let link = format!(
        "{}/clientredirect?client_name={}&trial={id}",
        list.public_url,
        encode(&provider.name)
    );
    say(&format!(
        "{} must allow the redirect URL {}",
        provider.name, provider.return_url
    ));
    if let Some(why) = &provider.problem {
        say(&format!(
            "cannot fetch or use the IdP's metadata: {}",
            harmless(why)
        ));
    }
    say(&format!(
        "open this link in a browser, and log in there:\n{link}"
    ));
    let trial = wait(&client, &id, provider)?;
    let application = match person(&trial, &provider.name) {
        Some(person) => {
            let name = person.name.clone();
            at_application(args, config, url, (name.as_str(), Some((person, HANDLER))))?
        }
        None => None,
    };
    if args.json {
        let mut all = as_json(&trial, provider);
        all.insert(
            "application".to_owned(),
            json!(
                application
                    .as_ref()
                    .map(|(url, found)| find::as_json(url, found))
            ),
        );
        print_json(&all)?;
    } else {
        print(&as_text(&trial, &provider.name))?;
        if let Some((url, found)) = &application {
            print(&format!("\n{}:\n{}", harmless(url), find::as_text(found)))?;
        }
    }
    let refusal = match (&trial.user, &application) {
        (None, _) => {
            let why = trial.failure.as_deref().unwrap_or_default();
            Some(format!("the login would fail: {why}"))
        }
        (Some(_), Some((_, found))) => find::refusal(found),
        (Some(_), None) => None,
    };
    refusal.map_or(Ok(()), |says| Err(anyhow!("{}", harmless(&says)).into()))
}

/// The provider with this name, if people can be sent there.
fn named<'a>(list: &'a UpstreamList, name: &str) -> Result<&'a UpstreamState, Failure> {
    let all = &list.providers;
    let Some(provider) = all.iter().find(|one| one.name.eq_ignore_ascii_case(name)) else {
        let names: Vec<&str> = all.iter().map(|one| one.name.as_str()).collect();
        let known = match names.as_slice() {
            [] => "the node has none: add [[authn.upstream]], and check in castor status that the \
                 file was not rejected"
                .to_owned(),
            names => format!("the node has {}", names.join(", ")),
        };
        return Err(Failure::Usage(format!(
            "no external IdP is named {}; {known}",
            harmless(name)
        )));
    };
    match list.older_nodes.join(" and ") {
        nodes if nodes.is_empty() => Ok(provider),
        nodes => Err(anyhow!(
            "external IdPs cannot be used until all nodes run this release; upgrade {nodes}"
        )
        .into()),
    }
}

fn wait(client: &Client, id: &str, provider: &UpstreamState) -> anyhow::Result<UpstreamTrial> {
    let began = monotonic();
    let mut announced = None;
    loop {
        let answer = client.send_json("/admin/v1/upstreams/trial", &json!({ "id": id }))?;
        if let Some(trial) = read_answer::<TrialAnswer>(&answer)?.trial {
            return Ok(trial);
        }
        let left = MINUTES.saturating_sub(began.elapsed().as_secs() / 60);
        if left == 0 {
            bail!(
                "no response within {MINUTES} minutes. If the IdP showed an error, compare the \
                 client id and the redirect URL {} with its settings",
                provider.return_url
            );
        }
        if announced.replace(left) != Some(left) {
            say(&format!(
                "waiting for the IdP's response, {left} min left; press Ctrl-C to cancel"
            ));
        }
        let pause = async { tokio::time::sleep(PAUSE).await };
        client.runtime().block_on(pause);
    }
}

/// The person as their session would have them.
fn person(trial: &UpstreamTrial, provider: &str) -> Option<User> {
    let mut person = User::from(Account {
        name: UserName::from_stored(trial.user.clone()?),
        attributes: trial.attributes.clone().into(),
    });
    person.login.method = LoginMethod::at_idp(provider);
    if let Some(factor) = &trial.factor {
        person.login.set_factor(factor, FactorProof::Presented);
    }
    Some(person)
}

fn as_text(trial: &UpstreamTrial, provider: &str) -> String {
    let lines = |attributes: &[(String, Vec<String>)]| -> String {
        let line = |(name, values): &(String, Vec<String>)| {
            format!("  {}: {}\n", harmless(name), harmless(&values.join(", ")))
        };
        match attributes {
            [] => "  none\n".to_owned(),
            all => all.iter().map(line).collect(),
        }
    };
    let mut out = String::new();
    // Otherwise the answer was refused before anybody read it.
    if trial.user.is_some() || !trial.sent.is_empty() {
        let _ = write!(
            out,
            "attributes that {provider} has sent:\n{}",
            lines(&trial.sent)
        );
    }
    if let Some(context) = &trial.context {
        let _ = writeln!(out, "authentication context: {}", harmless(context));
    }
    if let Some(user) = &trial.user {
        let account = trial
            .account
            .as_ref()
            .map(|handler| format!("in {handler}"));
        let _ = write!(
            out,
            "\nuser name: {}\naccount: {}\ncounts as second factor: {}\nattributes in Castor:\n{}",
            harmless(user),
            account.as_deref().unwrap_or("none"),
            trial.factor.as_deref().unwrap_or("no"),
            lines(&trial.attributes)
        );
    }
    out
}

fn as_json(trial: &UpstreamTrial, provider: &UpstreamState) -> Map<String, Value> {
    let object = |attributes: &[(String, Vec<String>)]| -> Map<String, Value> {
        let all = attributes.iter();
        all.map(|(name, values)| (name.clone(), json!(values)))
            .collect()
    };
    let person = trial.user.as_ref().map(|user| {
        json!({
            "user": user,
            "account": trial.account,
            "factor": trial.factor,
            "attributes": object(&trial.attributes),
        })
    });
    let members = [
        ("provider", json!(provider.name)),
        ("return_url", json!(provider.return_url)),
        ("sent", json!(object(&trial.sent))),
        ("context", json!(trial.context)),
        ("person", json!(person)),
        ("refused", json!(trial.failure)),
    ];
    let members = members.into_iter();
    members
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_a_provider_cannot_change_the_terminal() {
        let odd = || "a\u{1b}[2J\nuser name: root".to_owned();
        let trial = UpstreamTrial {
            sent: vec![(odd(), vec![odd()])],
            context: Some(odd()),
            user: Some(odd()),
            attributes: vec![("cn".to_owned(), vec![odd()])],
            ..UpstreamTrial::default()
        };
        let text = as_text(&trial, "partner");
        assert!(
            !text.contains('\u{1b}') && !text.contains("\nuser name: root"),
            "{text}"
        );
    }
}
