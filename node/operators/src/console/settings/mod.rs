//! `/console/settings`: the settings of the whole cluster, who set them, and a form for each key that can be shared.

mod notice;

use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use castor_documents::{Id, Version};
use castor_web::routing::{get, post};
use http::StatusCode;
use minijinja::{Value, context};

use super::{Console, Page, SignedInRequest};
use castor_cluster::documents::{Change, ChangeRefusal, SETTING, Seen};
use castor_config::reference::words;
use castor_config::schema::{KeySpec, Resolved};
use castor_config::{cluster_settings, sections};
use castor_web::pages::ErrorKind;

pub(super) const PAGE: Page = Page {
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
    texts: [
        include_str!("../../../templates/console/settings.en.toml"),
        include_str!("../../../templates/console/settings.de.toml"),
    ],
    routes,
};

const PATH: &str = "/settings";
/// Says that the author saw no setting.
const NOTHING: &str = "none";

fn routes(console: &Console) -> Router<Console> {
    Router::new()
        .route(&console.at(PATH), get(list))
        .route(&console.at("/settings/save"), post(save))
        .route(
            &console.at("/settings/notice"),
            get(notice::show).merge(post(notice::save)),
        )
        .route(&console.at("/settings/{key}"), get(show))
}

/// The keys that can be shared.
fn keys() -> Vec<KeySpec> {
    let keys = sections().into_iter().flat_map(|section| section.keys);
    keys.filter(|spec| spec.shared && !spec.secret).collect()
}

/// A value for people: a text without its quotes.
fn shown(value: &str) -> String {
    let table = format!("value = {value}").parse::<toml::Table>();
    match table.ok().and_then(|mut table| table.remove("value")) {
        Some(toml::Value::String(text)) => text,
        _ => value.to_owned(),
    }
}

impl SignedInRequest {
    /// The versions of a setting, the latest last.
    fn setting(&self, key: &str) -> Vec<Version> {
        let Some(documents) = self.site.admin.cluster_documents() else {
            return Vec::new();
        };
        documents
            .versions()
            .read()
            .history(&Id::new(SETTING, key))
            .to_vec()
    }

    /// The number of the latest version, for a form.
    fn seen_setting(&self, key: &str) -> String {
        let versions = self.setting(key);
        let latest = versions.last().filter(|latest| latest.content().is_some());
        latest.map_or_else(|| NOTHING.to_owned(), |latest| latest.stamp().to_string())
    }
}

/// A change by somebody who saw this version.
fn change(key: &str, content: Option<String>, seen: &str) -> Change {
    Change {
        id: Id::new(SETTING, key),
        content,
        seen: seen.parse().map_or(Seen::Nothing, Seen::Version),
    }
}

async fn list(request: SignedInRequest) -> Response {
    let search = request.asked("search").unwrap_or_default().to_lowercase();
    let in_force = request.site.sso.config.resolved();
    let value = |key: &str| {
        let found = in_force.iter().find(|one| one.key == key);
        found.map(here).unwrap_or_default()
    };
    let fits = |spec: &KeySpec| {
        search.is_empty() || spec.key.contains(&search) || spec.doc.to_lowercase().contains(&search)
    };
    let keys = keys().into_iter().filter(fits).map(|spec| {
        context! { key => spec.key.as_str(), doc => words(&spec.doc), value => value(&spec.key) }
    });
    let rows = request.site.admin.cluster_documents().map(|documents| {
        let versions = documents.versions().read();
        let set = versions.of_kind(SETTING).map(|version| {
            context! {
                key => version.id().key.as_str(),
                value => shown(version.content().unwrap_or_default()),
                by => version.by(),
                when => version.stamp().ms,
            }
        });
        set.collect::<Vec<Value>>()
    });
    request.page(
        "settings.html",
        context! {
            keeps => rows.is_some(),
            rows => rows.unwrap_or_default(),
            keys => keys.collect::<Vec<_>>(),
            left_out => request.site.sso.config.left_out(),
            search,
        },
    )
}

/// The value in force on this node.
fn here(resolved: &Resolved) -> String {
    let value = resolved.value.as_ref().filter(|_| !resolved.secret);
    value
        .map(|value| shown(&value.to_string()))
        .unwrap_or_default()
}

async fn show(Path(key): Path<String>, request: SignedInRequest) -> Response {
    page(&request, &key, None, "")
}

/// The page of a key, perhaps with what somebody typed and why it was refused.
fn page(request: &SignedInRequest, key: &str, typed: Option<&str>, refused: &str) -> Response {
    let Some(spec) = keys().into_iter().find(|spec| spec.key == key) else {
        return request.context().error(ErrorKind::Missing);
    };
    let versions = request.setting(key);
    let latest = versions.last().and_then(Version::content).map(shown);
    let in_force = request.site.sso.config.resolved();
    let in_force = in_force.iter().find(|one| one.key == key);
    let rows = versions.iter().rev().map(|version| {
        context! {
            by => version.by(),
            when => version.stamp().ms,
            value => version.content().map(shown),
        }
    });
    let status = match refused {
        "" => StatusCode::OK,
        _ => StatusCode::BAD_REQUEST,
    };
    request.page_as(
        status,
        "setting.html",
        context! {
            key,
            doc => words(&spec.doc),
            is_list => (spec.typed)("a, b").is_array(),
            expected => spec.expected,
            default => spec.default,
            range => spec.range.map(|(least, most)| format!("{least} – {most}")),
            is_set => latest.is_some(),
            value => typed.map(str::to_owned).or(latest).unwrap_or_default(),
            here => in_force.map(here),
            origin => in_force.map(|one| one.origin.to_string()),
            seen => request.seen_setting(key),
            rows => rows.collect::<Vec<_>>(),
            refused,
            keeps => request.site.admin.cluster_documents().is_some(),
        },
    )
}

/// `POST /console/settings/save`: sets `key` to `value`, or removes it.
async fn save(request: SignedInRequest) -> Response {
    let given = |name| request.form.one(name).ok().flatten().unwrap_or_default();
    let (key, seen) = (given("key"), given("seen"));
    let typed = given("value").replace("\r\n", "\n");
    let content = match given("do") {
        "unset" => None,
        _ => match cluster_settings::written(key, typed.trim()) {
            Ok(value) => Some(value),
            Err(unfit) => return page(&request, key, Some(&typed), &unfit.to_string()),
        },
    };
    let said = match content {
        Some(_) => "setting_saved",
        None => "setting_unset",
    };
    match request.put(vec![change(key, content, seen)]).await {
        Ok(saved) => {
            let notes = saved.notes.join(" ");
            let values = [("name", key.to_owned()), ("notes", notes)];
            request.done(&format!("{PATH}/{key}"), said, &values)
        }
        Err(refused) => page(&request, key, Some(&typed), &message(&refused)),
    }
}

fn message(refused: &ChangeRefusal) -> String {
    match refused {
        ChangeRefusal::Overtaken(latest) => {
            let value = latest.content().map(shown).unwrap_or_default();
            format!("{refused}. It is now: {value}")
        }
        refused => refused.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_shown_as_people_type_it() {
        for (value, text) in [
            ("\"8h\"", "8h"),
            ("true", "true"),
            ("[\"a\", 1]", "[\"a\", 1]"),
            ("\"a\\nb\"", "a\nb"),
        ] {
            assert_eq!(shown(value), text);
        }
    }
}
