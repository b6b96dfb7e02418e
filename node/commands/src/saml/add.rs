//! `castor saml add`: connects an application, or gives one that is connected new metadata.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use castor_saml::metadata::ServiceProvider;
use castor_saml::xml::decode;
use clap::Args;
use serde_json::{Value, json};

use super::NodeAndFormat;
use crate::client::{Client, read_answer};
use crate::documents::{self, SERVICES, Sent};
use crate::table::harmless;
use crate::{Done, print, print_json, say};
use castor_api::documents::{Change, Changed};
use castor_api::saml::Report;
use castor_services::definition::whole;
use castor_services::json::{self as source, TEXT_MAX};
use castor_services::uploaded;
use castor_util::clock::Clock;

#[derive(Debug, Args)]
pub(super) struct AddArgs {
    /// File with the SP's metadata, or `-` for standard input.
    file: PathBuf,
    /// Name that users see on the login page. Defaults to the name in the metadata.
    #[arg(long)]
    name: Option<String>,
    /// Comma-separated attributes to release to the SP. Without this option, a new SP receives
    /// none.
    #[arg(long, value_delimiter = ',', value_parser = attribute)]
    attributes: Vec<String>,
    #[command(flatten)]
    asked: NodeAndFormat,
}

pub(super) fn run(args: &AddArgs) -> Done {
    let file = args.file.display();
    let text = read(&args.file).with_context(|| file.to_string())?;
    let now = Clock::system().timestamp();
    let provider = uploaded::read(&text, now);
    // The cause is in the message already.
    let provider = provider.map_err(|error| anyhow!("{file}: {error}"))?;
    let client = Client::new(&args.asked.node)?;
    let known = documents::all(&client, SERVICES)?;
    let former = former(&known, &provider);
    let is_new = former.is_none();
    let (key, mut document, seen) = former.unwrap_or_else(|| {
        let id = Clock::system().wall_ms();
        (id.to_string(), uploaded::begin(id), "none".to_owned())
    });
    uploaded::put(&mut document, &provider, &text);
    if is_new || args.name.is_some() {
        let name = args.name.as_deref();
        document["name"] = json!(name.unwrap_or(uploaded::name_of(&provider)));
    }
    if !args.attributes.is_empty() {
        document["attributeReleasePolicy"] = json!({
            "@class": "org.apereo.cas.services.ReturnAllowedAttributeReleasePolicy",
            "allowedAttributes": ["java.util.ArrayList", args.attributes],
        });
    }
    let named_by = uploaded::naming_attribute(&provider).filter(|_| is_new);
    if let Some(attribute) = named_by {
        document["usernameAttributeProvider"] = uploaded::named_by(attribute);
    }
    let change = Change {
        key: key.clone(),
        content: Some(format!("{document:#}")),
        seen: Some(seen),
    };
    let answer = documents::send(&client, SERVICES, &[change])?;
    if args.asked.json {
        return print_json(&answer);
    }
    let name = harmless(document["name"].as_str().unwrap_or_default());
    let entity_id = harmless(&provider.entity_id);
    let Changed { changed, .. } = read_answer(&answer)?;
    let verb = match (is_new, changed.is_empty()) {
        (true, _) => "added",
        (false, false) => "changed",
        (false, true) => "unchanged:",
    };
    print(&format!(
        "{verb} {name}, definition {key}, for {entity_id}\n"
    ))?;
    for note in uploaded::notes(&provider, now) {
        say(&harmless(&note));
    }
    if let Some(attribute) = named_by {
        say(&format!(
            "the SP asks for an email address as NameID, so it receives the attribute \
             {attribute}. For another NameID, remove or change usernameAttributeProvider: castor \
             services get {key}"
        ));
    }
    let (wishes, _) = uploaded::wishes(&provider);
    if is_new && args.attributes.is_empty() && !wishes.is_empty() {
        let wishes = harmless(&wishes.join(","));
        say(&format!(
            "the SP requests attributes, but none are released: add --attributes {wishes}"
        ));
    }
    tell_what_is_missing(&client);
    Ok(())
}

pub(super) fn attribute(name: &str) -> Result<String, String> {
    match name.trim() {
        "" => Err("an attribute has no name: write them as in mail,displayName".to_owned()),
        name => Ok(name.to_owned()),
    }
}

pub(super) fn read(path: &Path) -> anyhow::Result<String> {
    let most = TEXT_MAX as u64 + 1;
    let mut bytes = Vec::new();
    if path == Path::new("-") {
        std::io::stdin().lock().take(most).read_to_end(&mut bytes)?;
    } else {
        std::fs::File::open(path)?
            .take(most)
            .read_to_end(&mut bytes)?;
    }
    if bytes.len() > TEXT_MAX {
        bail!(
            "is larger than {TEXT_MAX} bytes: use the metadata of this SP alone, or set \
             metadataLocation to its federation's server"
        );
    }
    Ok(decode(&bytes)?.into_owned())
}

/// The stored definition for this application alone: its id, what it says, and its version.
fn former(known: &[Sent], provider: &ServiceProvider) -> Option<(String, Value, String)> {
    let mut known = known.iter().filter_map(|one| {
        let document = whole(&source::parse(one.content.as_deref()?).ok()?);
        Some((one.key.clone(), document, one.version.clone()))
    });
    known.find(|(_, document, _)| uploaded::is_for(document, &provider.entity_id))
}

/// Applications can be connected before anybody can sign in to them.
pub(super) fn tell_what_is_missing(client: &Client) {
    let answer = client.get("/admin/v1/saml");
    let Ok(known) = answer.and_then(|answer| read_answer::<Report>(&answer)) else {
        return;
    };
    if known.entity_id.is_none() {
        say("before users can log in, run: castor settings set http.public_url URL");
    }
    if known.keys.is_empty() {
        say("before users can log in, run: castor saml keys init");
    }
}
