//! What is missing from the users file and the folder of definitions, where many entries went at once: nodes show it, and an operator
//! confirms that it was removed on purpose.
//!
//! Each node watches its own files. A confirmation reaches all nodes on which exactly the same is missing, and no other: there the
//! files may really be damaged.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::extract::{Extension, State};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use super::parts::Shared;
use castor_api::missing::{DEFINITIONS, Everywhere, Missing, OfNode, PEOPLE};
use castor_api::status::order;
use castor_authn::file::FileAuthenticator;
use castor_cluster::questions::Questions;
use castor_operators::admin::{Access, Actor, Admin, authorise};
use castor_ops::audit::Action;
use castor_ops::degraded::Degraded;
use castor_services::copies::COPIES;
use castor_services::file::ServiceFolder;

const ABOUT: &str = "missing";
/// How long another node may take.
const LIMIT: Duration = Duration::from_secs(5);
/// Most names of each kind in an answer.
const NAMES_MAX: usize = 20;
/// What every message about it ends with.
const REMEDY: &str = "repair it, or run castor config confirm if they were removed on purpose";

/// The lists of this node; cheap to clone.
#[derive(Clone, Debug)]
pub struct Lists {
    users: Arc<FileAuthenticator>,
    services: Arc<ServiceFolder>,
    degraded: Degraded,
    /// What the log has.
    logged: Arc<Mutex<Option<String>>>,
}

/// What is missing from one list, if anything is.
fn missing(what: &str, place: String, names: &BTreeSet<String>, of: usize) -> Option<Missing> {
    let mut hasher = blake3::Hasher::new();
    hasher.update(what.as_bytes());
    for name in names {
        hasher.update(b"\0").update(name.as_bytes());
    }
    (!names.is_empty()).then(|| Missing {
        what: what.to_owned(),
        place,
        missing: names.len(),
        of,
        names: names.iter().take(NAMES_MAX).cloned().collect(),
        mark: hasher.finalize().to_hex().to_string(),
    })
}

/// The same without names.
fn says(missing: &Missing) -> String {
    let Missing {
        what,
        place,
        missing,
        of,
        ..
    } = missing;
    let meanwhile = match what.as_str() {
        PEOPLE => "they cannot log in, and their sessions continue",
        _ => "the last good ones stay in force",
    };
    // Log reference: files/missing | The file or folder is truncated, empty or not mounted | Repair it. If the removal was intended, run
    // `castor config confirm`
    format!("{missing} of {of} {what} are missing from {place} at once: {meanwhile}; {REMEDY}")
}

impl Lists {
    /// Tells `degraded` what is missing.
    pub fn new(
        users: &Arc<FileAuthenticator>,
        services: &Arc<ServiceFolder>,
        degraded: &Degraded,
    ) -> Self {
        Self {
            users: Arc::clone(users),
            services: Arc::clone(services),
            degraded: degraded.clone(),
            logged: Arc::default(),
        }
    }

    /// Remembers in `folder` what there is, so that a restart does not hide that many entries are missing. Blocking.
    pub(super) fn remember_in(&self, folder: &Path) {
        self.users.remember_in(folder.join("people"));
        self.services.remember_in(&folder.join(COPIES));
        self.show();
    }

    fn missing(&self) -> Vec<Missing> {
        let (people, definitions) = (self.users.missing(), self.services.missing());
        let (users, folder) = (self.users.path(), self.services.path());
        let file = |path: &PathBuf| {
            let inside = path.strip_prefix(folder).unwrap_or(path);
            inside.display().to_string()
        };
        let files = definitions.files.iter().map(file).collect();
        let of_people = missing(
            PEOPLE,
            users.display().to_string(),
            &people.names,
            people.of,
        );
        let place = folder.display().to_string();
        let of_definitions = missing(DEFINITIONS, place, &files, definitions.of);
        of_people.into_iter().chain(of_definitions).collect()
    }

    /// Shows in the log, in the status and in metrics whether many entries are missing. Call it after each reading.
    pub fn show(&self) {
        let lines: Vec<String> = self.missing().iter().map(says).collect();
        let says = (!lines.is_empty()).then(|| lines.join("\n"));
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if *logged != says {
            lines.iter().for_each(|line| tracing::error!("{line}"));
            logged.clone_from(&says);
        }
        self.degraded.set(ABOUT, says);
    }

    /// Takes missing entries for removed ones if their mark is among these. Blocking.
    fn confirm(&self, marks: &[String]) -> bool {
        let missing = self.missing();
        let meant = missing.iter().filter(|one| marks.contains(&one.mark));
        let mut is_meant = false;
        for one in meant {
            is_meant = true;
            if one.what == PEOPLE {
                self.users.forget_missing();
            } else if let Err(error) = self.services.forget_missing() {
                // The next reload says so, too.
                tracing::warn!(%error, "the folder of definitions was read again");
            }
        }
        self.show();
        is_meant
    }
}

/// What one node is told or asked.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Question {
    /// The marks of the missing entries that were removed on purpose.
    confirmed: Vec<String>,
}

/// Shows and confirms what is missing, on all nodes.
#[derive(Clone)]
struct MissingEntries {
    lists: Lists,
    admin: Admin,
    node: String,
    questions: Option<Questions>,
}

impl Lists {
    /// The endpoints behind `castor config confirm`, for clients that pass `access`. Answers the other nodes, too.
    pub(super) fn router(&self, shared: &Shared, admin: &Admin, access: Access) -> Router {
        let entries = MissingEntries {
            lists: self.clone(),
            admin: admin.clone(),
            node: shared.handle.node().to_string(),
            questions: shared.questions.clone(),
        };
        if let Some(questions) = &entries.questions {
            let entries = entries.clone();
            questions.answer(ABOUT, move |_, question: Question| {
                let entries = entries.clone();
                async move { entries.own(question).await }
            });
        }
        Router::new()
            .route("/admin/v1/missing", get(list))
            .route("/admin/v1/missing/confirm", post(confirm))
            .with_state(entries)
            .layer(from_fn_with_state(Arc::new(access), authorise))
    }
}

impl MissingEntries {
    async fn own(&self, question: Question) -> Option<OfNode> {
        let (lists, node) = (self.lists.clone(), self.node.clone());
        let looking = tokio::task::spawn_blocking(move || OfNode {
            node,
            confirmed: lists.confirm(&question.confirmed),
            missing: lists.missing(),
        });
        looking.await.ok()
    }

    async fn all(&self, confirmed: Vec<String>) -> Response {
        let question = Question { confirmed };
        let (mut nodes, mut silent) = (Vec::new(), Vec::new());
        if let Some(questions) = &self.questions {
            let asked = questions.ask_all::<Option<OfNode>>(ABOUT, &question, LIMIT);
            for (node, answer) in asked.await {
                match answer {
                    Ok(Some(answer)) => nodes.push(answer),
                    _ => silent.push(node.to_string()),
                }
            }
        }
        nodes.extend(self.own(question).await);
        nodes.sort_by(|one, other| order(&one.node).cmp(&order(&other.node)));
        Json(Everywhere {
            nodes,
            silent_nodes: silent,
        })
        .into_response()
    }
}

/// `GET /admin/v1/missing`: on all nodes.
async fn list(State(entries): State<MissingEntries>) -> Response {
    entries.all(Vec::new()).await
}

/// Marks that the operator has seen.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Seen {
    marks: Vec<String>,
    /// What they stand for, for the audit record.
    says: String,
}

/// `POST /admin/v1/missing/confirm`: it was removed on purpose.
async fn confirm(
    State(entries): State<MissingEntries>,
    Extension(actor): Extension<Actor>,
    Json(seen): Json<Seen>,
) -> Response {
    let what = format!("confirmed as removed: {}", seen.says);
    entries.admin.record(&actor, Action::SettingChanged, what);
    entries.all(seen.marks).await
}
