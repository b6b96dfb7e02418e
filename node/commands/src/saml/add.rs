//! `castor saml add`: registers an SP, or replaces the metadata of a registered one.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use castor_saml::metadata::ServiceProvider;
use castor_saml::xml::decode;
use clap::Args;
use serde_json::{Value, json};

use crate::client::{AdminClient, CommonArgs, parse_response};
use crate::documents::{self, FetchedVersion, SERVICES};
use crate::table::sanitize;
use crate::{CommandResult, print, print_json, print_stderr};
use castor_api::documents::{DocumentChangeRequest, DocumentsChanged};
use castor_api::saml::SamlReport;
use castor_services::definition::to_json_with_secrets;
use castor_services::json::{self as source, MAX_DEFINITION_BYTES};
use castor_services::uploaded;
use castor_util::clock::Clock;

#[derive(Debug, Args)]
pub(super) struct AddSpArgs {
    /// File with the SP's metadata, or `-` for standard input.
    file: PathBuf,
    /// Name that users see on the login page. Defaults to the name in the metadata.
    #[arg(long)]
    name: Option<String>,
    /// Comma-separated attributes to release to the SP. Without this option, a new SP receives
    /// none.
    #[arg(long, value_delimiter = ',', value_parser = parse_attribute_name)]
    attributes: Vec<String>,
    #[command(flatten)]
    common: CommonArgs,
}

pub(super) fn run(args: &AddSpArgs) -> CommandResult {
    let file = args.file.display();
    let text = read_metadata(&args.file).with_context(|| file.to_string())?;
    let now = Clock::system().timestamp();
    let sp = uploaded::parse(&text, now);
    // The message already includes the cause.
    let sp = sp.map_err(|error| anyhow!("{file}: {error}"))?;
    let client = AdminClient::new(&args.common.node)?;
    let stored = documents::fetch_all(&client, SERVICES)?;
    let existing = find_existing(&stored, &sp);
    let is_new = existing.is_none();
    let (key, mut document, base_version) = existing.unwrap_or_else(|| {
        let id = Clock::system().wall_ms().as_millis();
        (
            id.to_string(),
            uploaded::new_definition(id),
            "none".to_owned(),
        )
    });
    uploaded::embed_metadata(&mut document, &sp, &text);
    if is_new || args.name.is_some() {
        let name = args.name.as_deref();
        document["name"] = json!(name.unwrap_or(uploaded::display_name(&sp)));
    }
    if !args.attributes.is_empty() {
        document["attributeReleasePolicy"] = json!({
            "@class": "org.apereo.cas.services.ReturnAllowedAttributeReleasePolicy",
            "allowedAttributes": ["java.util.ArrayList", args.attributes],
        });
    }
    let name_id_attribute = uploaded::name_id_attribute(&sp).filter(|_| is_new);
    if let Some(attribute) = name_id_attribute {
        document["usernameAttributeProvider"] = uploaded::username_provider(attribute);
    }
    let change = DocumentChangeRequest {
        key: key.clone(),
        content: Some(format!("{document:#}")),
        expected_version: Some(base_version),
    };
    let response = documents::submit_changes(&client, SERVICES, &[change])?;
    if args.common.json {
        return print_json(&response);
    }
    let name = sanitize(document["name"].as_str().unwrap_or_default());
    let entity_id = sanitize(&sp.entity_id);
    let verb = change_verb(&parse_response(&response)?, is_new);
    print(&format!(
        "{verb} {name}, definition {key}, for {entity_id}\n"
    ))?;
    for note in uploaded::warnings(&sp, now) {
        print_stderr(&sanitize(&note));
    }
    if let Some(attribute) = name_id_attribute {
        print_stderr(&format!(
            "the SP asks for an email address as NameID, so it receives the attribute \
             {attribute}. For another NameID, remove or change usernameAttributeProvider: castor \
             services get {key}"
        ));
    }
    let (requested, _) = uploaded::requested_attributes(&sp);
    if is_new && args.attributes.is_empty() && !requested.is_empty() {
        let requested = sanitize(&requested.join(","));
        print_stderr(&format!(
            "the SP requests attributes, but none are released: add --attributes {requested}"
        ));
    }
    warn_if_idp_incomplete(&client);
    Ok(())
}

/// Returns the word that reports what happened to a submitted definition.
pub(super) fn change_verb(response: &DocumentsChanged, is_new: bool) -> &'static str {
    if is_new {
        "added"
    } else if response.changed.is_empty() {
        "unchanged:"
    } else {
        "changed"
    }
}

pub(super) fn parse_attribute_name(name: &str) -> anyhow::Result<String> {
    match name.trim() {
        "" => bail!("an attribute has no name: write them as in mail,displayName"),
        name => Ok(name.to_owned()),
    }
}

pub(super) fn read_metadata(path: &Path) -> anyhow::Result<String> {
    let limit = MAX_DEFINITION_BYTES as u64 + 1;
    let mut bytes = Vec::new();
    if path == Path::new("-") {
        std::io::stdin()
            .lock()
            .take(limit)
            .read_to_end(&mut bytes)?;
    } else {
        std::fs::File::open(path)?
            .take(limit)
            .read_to_end(&mut bytes)?;
    }
    if bytes.len() > MAX_DEFINITION_BYTES {
        bail!(
            "is larger than {MAX_DEFINITION_BYTES} bytes: use the metadata of this SP alone, or set \
             metadataLocation to its federation's server"
        );
    }
    Ok(decode(&bytes)?.into_owned())
}

/// Returns the id, content and version of the stored definition for exactly this SP.
fn find_existing(
    stored: &[FetchedVersion],
    sp: &ServiceProvider,
) -> Option<(String, Value, String)> {
    let mut stored = stored.iter().filter_map(|version| {
        let document = to_json_with_secrets(&source::parse(version.content.as_deref()?).ok()?);
        Some((version.key.clone(), document, version.version.clone()))
    });
    stored.find(|(_, document, _)| uploaded::is_dedicated_to(document, &sp.entity_id))
}

/// SPs can be registered before the IdP has an entity id and a key, but logins fail until it does.
pub(super) fn warn_if_idp_incomplete(client: &AdminClient) {
    let response = client.get("/admin/v1/saml");
    let Ok(status) = response.and_then(|response| parse_response::<SamlReport>(&response)) else {
        return;
    };
    if status.entity_id.is_none() {
        print_stderr("before users can log in, run: castor settings set http.public_url URL");
    }
    if status.keys.is_empty() {
        print_stderr("before users can log in, run: castor saml keys init");
    }
}
