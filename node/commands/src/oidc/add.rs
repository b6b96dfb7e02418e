//! `castor oidc add|show`: connects an application, and prints what to type into its settings.

use anyhow::anyhow;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use serde::Serialize;
use serde_json::json;

use super::{NodeAndFormat, PATH};
use crate::client::{Client, encode, read_answer};
use crate::documents::{self, SERVICES};
use crate::table::harmless;
use crate::{Done, Failure, print, print_json, say};
use castor_api::documents::Change;
use castor_api::oidc::{MissingClaims, OidcAddresses, OidcClient, OidcProvider};
use castor_services::connect::applications::{APPLICATIONS, Application};
use castor_services::connect::{self, SCOPES};
use castor_services::stored::StoredDefinition;
use castor_util::clock::{Clock, Rng};

#[derive(Debug, Args)]
pub(super) struct AddArgs {
    /// One or more redirect URIs of the client, exactly as the client shows them. With --for, the
    /// URL of the application.
    #[arg(required = true, value_name = "ADDRESS")]
    addresses: Vec<String>,
    /// Name that users see on the login page. Defaults to the application given with --for, or else
    /// the host name.
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    words: Words,
    /// Registers a public client without a secret, for browser or mobile apps. It must use PKCE
    /// with S256.
    #[arg(long, conflicts_with = "application")]
    public: bool,
    /// Comma-separated claims to release in addition to the user name, name and email address, such
    /// as groups.
    #[arg(long, value_delimiter = ',')]
    claims: Vec<String>,
    /// Allows the client to keep its access after the user logs out (`offline_access`), for example
    /// for a nightly job.
    #[arg(long)]
    offline: bool,
    /// Asks users for consent before releasing any claims, for example to a third-party client.
    #[arg(long)]
    ask: bool,
    #[command(flatten)]
    asked: NodeAndFormat,
}

#[derive(Debug, Args)]
pub(super) struct ShowArgs {
    /// Client id, or the id of the service definition.
    client: String,
    #[command(flatten)]
    words: Words,
    #[command(flatten)]
    asked: NodeAndFormat,
}

#[derive(Debug, Args)]
struct Words {
    /// Prints the client settings under the names that this application uses.
    #[arg(long = "for", value_name = "APP", value_parser = applications())]
    application: Option<&'static Application>,
}

fn applications() -> impl clap::builder::TypedValueParser<Value = &'static Application> {
    let names = APPLICATIONS.iter().map(|one| one.name);
    PossibleValuesParser::new(names)
        .try_map(|name| Application::find(&name).ok_or("is not an application that Castor knows"))
}

pub(super) fn add(args: &AddArgs) -> Done {
    let application = args.words.application;
    let own = args.addresses.iter();
    let uris: Vec<String> = match application {
        Some(one) => own.flat_map(|address| one.redirect_uris(address)).collect(),
        None => own.cloned().collect(),
    };
    for uri in &uris {
        let checked = connect::check(uri);
        checked.map_err(|error| {
            let such = application.map(|one| format!(". Give a URL such as {}", one.example));
            Failure::Usage(format!(
                "{}: {error}{}",
                harmless(uri),
                such.unwrap_or_default()
            ))
        })?;
    }
    let name = args.name.as_deref().or(application.map(|one| one.title));
    let host = || {
        uris.first()
            .and_then(|uri| uri.split('/').find(|part| part.contains('.')))
    };
    let name = name.or_else(host).unwrap_or("Application");
    let client = Client::new(&args.asked.node)?;
    let provider = provider(&client)?;
    let id = Clock::system().wall_ms();
    let mut document = connect::begin(id);
    document["name"] = json!(name);
    document["serviceId"] = json!(connect::pattern_of(&uris));
    connect::identify(&mut document, args.public, &Rng::system());
    document["bypassApprovalPrompt"] = json!(!args.ask);
    document["scopes"] = connect::scopes(args.offline);
    if let Some(application) = application {
        application.register_logout(&mut document);
    }
    if !args.claims.is_empty() {
        document["attributeReleasePolicy"] = connect::release(&args.claims);
    }
    let definition = StoredDefinition {
        key: id.to_string(),
        text: format!("{document:#}").into(),
    };
    let made = definition.examine().service;
    let made = made.and_then(|service| connect::client(&service));
    let made = made.ok_or_else(|| anyhow!("{name} is not a valid service name"))?;
    let change = Change {
        key: definition.key.clone(),
        content: Some(definition.text.to_string()),
        seen: Some("none".to_owned()),
    };
    documents::send(&client, SERVICES, &[change])?;
    if !args.asked.json {
        let says = format!("added {}, definition {id}\n\n", harmless(name));
        print(&says)?;
    }
    tell(&made, &provider, application, args.asked.json)?;
    warn_of_claims(&client, &args.claims);
    Ok(())
}

/// Names the claims that nobody has. The application is added already, so a node that cannot tell is no failure.
fn warn_of_claims(client: &Client, claims: &[String]) {
    if claims.is_empty() {
        return;
    }
    let wanted = encode(&[("names", Some(claims.join(",")))]);
    let answer = client.get(&format!("{PATH}/claims?{wanted}"));
    if let Ok(found) = answer.and_then(|answer| read_answer(&answer))
        && let Some(warning) = warning(&found)
    {
        say(&harmless(&warning));
    }
}

fn warning(found: &MissingClaims) -> Option<String> {
    if found.missing.is_empty() {
        return None;
    }
    let unless = match found.unlisted.as_slice() {
        [] => String::new(),
        sources => format!(", unless {} has one", sources.join(" or ")),
    };
    let known = match found.attributes.as_slice() {
        [] => "none".to_owned(),
        names => names.join(", "),
    };
    Some(format!(
        "warning: the client will not receive {}: no user has a matching attribute{unless}. Known \
         attributes: {known}. Correct allowedAttributes in the definition, or map the attribute \
         in oidc.claims",
        found.missing.join(", ")
    ))
}

pub(super) fn show(args: &ShowArgs) -> Done {
    let client = Client::new(&args.asked.node)?;
    let wanted = encode(&[("id", Some(args.client.clone()))]);
    let found: OidcClient = read_answer(&client.get(&format!("{PATH}/client?{wanted}"))?)?;
    let provider = provider(&client)?;
    tell(&found, &provider, args.words.application, args.asked.json)
}

/// The addresses of the provider. Says what else it needs.
fn provider(client: &Client) -> Result<OidcAddresses, Failure> {
    let provider: OidcProvider = read_answer(&client.get(&format!("{PATH}/provider"))?)?;
    if !provider.signs {
        say("before users can log in, run: castor oidc keys init");
    }
    let addresses = provider.addresses.ok_or_else(|| {
        anyhow!(
            "clients need the public URL of Castor. First run: castor settings set \
             http.public_url URL"
        )
    })?;
    Ok(addresses)
}

/// What `--json` prints.
#[derive(Serialize)]
struct AddedClient<'a> {
    #[serde(flatten)]
    client: &'a OidcClient,
    #[serde(flatten)]
    provider: &'a OidcAddresses,
    /// In the words of the application.
    #[serde(skip_serializing_if = "Option::is_none")]
    settings: Option<String>,
}

fn tell(
    client: &OidcClient,
    provider: &OidcAddresses,
    application: Option<&Application>,
    json: bool,
) -> Done {
    let settings = application.and_then(|one| one.settings(client, provider));
    if json {
        return print_json(&AddedClient {
            client,
            provider,
            settings,
        });
    }
    match (application, settings) {
        (Some(one), Some(settings)) => print(&format!("{}:\n\n{settings}", one.place))?,
        (application, _) => {
            print(&as_text(client, provider))?;
            if let Some(one) = application {
                say(&format!(
                    "a value has characters with a special meaning in the settings of {}: enter \
                     the values manually",
                    one.title
                ));
            }
        }
    }
    if let Some(file) = &client.file {
        say(&format!(
            "the secret is in {}. To replace it, change clientSecret there and in the application",
            harmless(&file.display().to_string())
        ));
    }
    Ok(())
}

fn as_text(client: &OidcClient, provider: &OidcAddresses) -> String {
    let secret = match (&client.client_secret, &*client.token_endpoint_auth_method) {
        (Some(secret), _) => secret.as_str(),
        (None, "none") => "none: it must use PKCE with S256",
        (None, "private_key_jwt") => "none: it signs with its own key (private_key_jwt)",
        (None, _) => "in the file of its definition",
    };
    let scopes = match client.scopes.is_empty() {
        true => SCOPES.join(" "),
        false => client.scopes.join(" "),
    };
    let uris = match client.redirect_uris.is_empty() {
        true => "any that match the pattern in its definition".to_owned(),
        false => client.redirect_uris.join("\n                 "),
    };
    let rows = [
        ("issuer", provider.issuer.as_str()),
        ("client id", &client.client_id),
        ("client secret", secret),
        ("scopes", &scopes),
        ("redirect URI", &uris),
    ];
    let single = [
        ("authorization", &provider.authorization_endpoint),
        ("token", &provider.token_endpoint),
        ("userinfo", &provider.userinfo_endpoint),
        ("keys (JWKS)", &provider.jwks_uri),
        ("logout", &provider.end_session_endpoint),
    ];
    let row = |(name, value): (&str, &str)| {
        let lines: Vec<String> = value.split('\n').map(harmless).collect();
        format!("  {name:<15}{}\n", lines.join("\n"))
    };
    let rows: String = rows.into_iter().map(row).collect();
    let single: String = single
        .into_iter()
        .map(|(name, url)| row((name, url)))
        .collect();
    format!("{rows}\nIf it asks for individual endpoints:\n\n{single}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_names_the_claims_and_the_sources_that_may_have_them() {
        let mut found = MissingClaims {
            attributes: vec!["mail".to_owned(), "memberOf".to_owned()],
            unlisted: vec!["staff".to_owned()],
            ..MissingClaims::default()
        };
        assert_eq!(warning(&found), None);
        found.missing.push("gruops".to_owned());
        let says = warning(&found).unwrap();
        for part in [
            "will not receive gruops",
            "unless staff has",
            "mail, memberOf",
        ] {
            assert!(says.contains(part), "{says}");
        }
    }
}
