//! `/console/settings`: lists the cluster-wide settings by section, the changed ones first, and has
//! a form for each.

mod notice;

use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use castor_documents::{DocumentId, DocumentVersion};
use castor_web::routing::{get, post};
use http::StatusCode;
use minijinja::{Value, context};

use super::{Console, ConsolePage, SignedInRequest};
use castor_cluster::documents::{DocumentChange, DocumentChangeError, Precondition, SETTING};
use castor_config::reference::strip_links;
use castor_config::schema::{ResolvedSetting, SettingSpec};
use castor_config::source::SettingOrigin;
use castor_config::{cluster_settings, display_name, sections, stored_key};
use castor_web::pages::ErrorPageKind;

pub(super) const PAGE: ConsolePage = ConsolePage {
    name: "settings",
    path: PATH,
    templates: &[
        (
            "settings.html",
            include_str!("../../../templates/console/settings.html"),
        ),
        (
            "setting.html",
            include_str!("../../../templates/console/setting.html"),
        ),
        (
            "notice.html",
            include_str!("../../../templates/console/notice.html"),
        ),
    ],
    messages: [
        include_str!("../../../templates/console/settings.en.toml"),
        include_str!("../../../templates/console/settings.de.toml"),
    ],
    routes,
};

const PATH: &str = "/settings";
/// The base version of a setting that is not set.
const NO_VERSION: &str = "none";

fn routes(console: &Console) -> Router<Console> {
    Router::new()
        .route(&console.full_path(PATH), get(list))
        .route(&console.full_path("/settings/save"), post(save))
        .route(
            &console.full_path("/settings/notice"),
            get(notice::show).merge(post(notice::save)),
        )
        .route(&console.full_path("/settings/{key}"), get(show))
}

/// Returns the settings that can be stored in the cluster, except secrets.
fn shared_settings() -> Vec<SettingSpec> {
    let keys = sections().into_iter().flat_map(|section| section.keys);
    keys.filter(is_editable).collect()
}

fn is_editable(spec: &SettingSpec) -> bool {
    spec.shareable && !spec.secret
}

/// Formats a TOML value for display. Strings lose their quotes.
fn display_value(value: &str) -> String {
    let table = format!("value = {value}").parse::<toml::Table>();
    match table.ok().and_then(|mut table| table.remove("value")) {
        Some(toml::Value::String(text)) => text,
        _ => value.to_owned(),
    }
}

impl SignedInRequest {
    /// Returns the versions of a setting, oldest first.
    fn setting_versions(&self, key: &str) -> Vec<DocumentVersion> {
        let documents = &self.site.admin.documents;
        documents
            .versions()
            .read()
            .history(&DocumentId::new(SETTING, key))
            .to_vec()
    }

    /// Returns the base version for a form.
    fn latest_setting_version(&self, key: &str) -> String {
        let versions = self.setting_versions(key);
        let latest = versions.last().filter(|latest| latest.content().is_some());
        latest.map_or_else(
            || NO_VERSION.to_owned(),
            |latest| latest.stamp().to_string(),
        )
    }
}

/// Builds a change that applies only if `base_version` is still current.
fn setting_change(key: &str, content: Option<String>, base_version: &str) -> DocumentChange {
    DocumentChange {
        id: DocumentId::new(SETTING, key),
        content,
        precondition: base_version
            .parse()
            .map_or(Precondition::Absent, Precondition::Version),
    }
}

async fn list(request: SignedInRequest) -> Response {
    let search = request
        .query_param("search")
        .unwrap_or_default()
        .trim()
        .to_lowercase();
    let specs = sections().into_iter().flat_map(|section| section.keys);
    let matching = specs.filter(|spec| {
        let text = format!("{} {} {}", display_name(&spec.key), spec.key, spec.doc).to_lowercase();
        search.split_whitespace().all(|word| text.contains(word))
    });
    let (shared, local): (Vec<_>, Vec<_>) = matching.partition(is_editable);
    let effective = request.site.sso.config.resolved();
    let rows = shared.iter().map(|spec| {
        let resolved = effective.iter().find(|setting| setting.key == spec.key);
        setting_row(&request, spec, resolved)
    });
    // A search also names the settings that only a file can hold, but never shows their values.
    let local_keys = local.into_iter().filter(|_| !search.is_empty());
    let local_keys: Vec<String> = local_keys
        .map(|spec| display_name(&spec.key).to_owned())
        .collect();
    request.render(
        "settings.html",
        context! {
            settings => rows.collect::<Vec<_>>(),
            local_keys,
            left_out => request.site.sso.config.rejected_settings(),
            search,
        },
    )
}

fn setting_row(
    request: &SignedInRequest,
    spec: &SettingSpec,
    resolved: Option<&ResolvedSetting>,
) -> Value {
    let stored = request.setting_versions(&spec.key).pop();
    let stored = stored.filter(|version| version.content().is_some());
    let local = resolved.filter(|setting| is_set_locally(setting));
    let doc = strip_links(&spec.doc);
    context! {
        key => display_name(&spec.key),
        group => spec.key.split('.').next(),
        summary => doc.split_inclusive(". ").next(),
        value => resolved.map(effective_value),
        default => spec.default,
        is_changed => stored.is_some() || local.is_some_and(|local| local.value != spec.default_toml),
        is_overridden => stored.is_some() && local.is_some(),
        by => stored.as_ref().map(DocumentVersion::author),
        when => stored.as_ref().map(|version| version.stamp().ms.as_millis()),
    }
}

/// Returns whether the node's own configuration has the setting, and so overrides the cluster.
fn is_set_locally(setting: &ResolvedSetting) -> bool {
    !matches!(
        setting.origin,
        SettingOrigin::Default | SettingOrigin::Cluster { .. }
    )
}

/// Returns the value that this node uses.
fn effective_value(resolved: &ResolvedSetting) -> String {
    let value = resolved.value.as_ref().filter(|_| !resolved.secret);
    value
        .map(|value| display_value(&value.to_string()))
        .unwrap_or_default()
}

async fn show(Path(key): Path<String>, request: SignedInRequest) -> Response {
    render_setting(&request, stored_key(&key), None, "")
}

/// Renders the page of a setting, optionally with rejected input and its error.
fn render_setting(
    request: &SignedInRequest,
    key: &str,
    input: Option<&str>,
    refused: &str,
) -> Response {
    let Some(spec) = shared_settings().into_iter().find(|spec| spec.key == key) else {
        return request.context().error(ErrorPageKind::NotFound);
    };
    let versions = request.setting_versions(key);
    let latest = versions
        .last()
        .and_then(DocumentVersion::content)
        .map(display_value);
    let effective = request.site.sso.config.resolved();
    let effective = effective.iter().find(|setting| setting.key == key);
    let rows = versions.iter().rev().map(|version| {
        context! {
            by => version.author(),
            when => version.stamp().ms.as_millis(),
            value => version.content().map(display_value),
        }
    });
    let status = match refused {
        "" => StatusCode::OK,
        _ => StatusCode::BAD_REQUEST,
    };
    request.render_with_status(
        status,
        "setting.html",
        context! {
            key => display_name(key),
            doc => strip_links(&spec.doc),
            is_list => (spec.parse_input)("a, b").is_array(),
            is_boolean => spec.default_toml.as_ref().is_some_and(toml::Value::is_bool),
            is_local => effective.is_some_and(is_set_locally),
            expected => spec.expected,
            default => spec.default,
            range => spec.range.map(|(min, max)| format!("{min} – {max}")),
            is_set => latest.is_some(),
            value => input.map(str::to_owned).or(latest).unwrap_or_default(),
            here => effective.map(effective_value),
            origin => effective.map(|setting| setting.origin.to_string()),
            seen => request.latest_setting_version(key),
            rows => rows.collect::<Vec<_>>(),
            refused,
        },
    )
}

/// `POST /console/settings/save`: sets `key` to `value`, or removes it.
async fn save(request: SignedInRequest) -> Response {
    let param = |name| request.form.single(name).ok().flatten().unwrap_or_default();
    let (key, base_version) = (stored_key(param("key")), param("seen"));
    let input = param("value").replace("\r\n", "\n");
    let content = match param("do") {
        "unset" => None,
        _ => match cluster_settings::input_to_toml(key, input.trim()) {
            Ok(value) => Some(value),
            Err(error) => return render_setting(&request, key, Some(&input), &error.to_string()),
        },
    };
    let message_key = match content {
        Some(_) => "setting_saved",
        None => "setting_unset",
    };
    match request
        .save_changes(vec![setting_change(key, content, base_version)])
        .await
    {
        Ok(saved) => {
            let notes = saved.notes.join(" ");
            let key = display_name(key);
            let values = [("name", key.to_owned()), ("notes", notes)];
            request.flash_success(&format!("{PATH}/{key}"), message_key, &values)
        }
        Err(error) => render_setting(&request, key, Some(&input), &error_message(&error)),
    }
}

fn error_message(error: &DocumentChangeError) -> String {
    match error {
        DocumentChangeError::Conflict(latest) => {
            let value = latest.content().map(display_value).unwrap_or_default();
            format!("{error}. It is now: {value}")
        }
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_displayed_without_quotes() {
        for (value, text) in [
            ("\"8h\"", "8h"),
            ("true", "true"),
            ("[\"a\", 1]", "[\"a\", 1]"),
            ("\"a\\nb\"", "a\nb"),
        ] {
            assert_eq!(display_value(value), text);
        }
    }
}
