//! Asks all nodes for their hourly peaks, and lets [`castor_api::capacity`] judge them.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use castor_api::capacity::{self, Advice, Cluster, History, Node, Source};
use castor_api::status::order;
use castor_ops::capacity::Recorder;
use castor_proto::ids::{NodeName, ZoneName};

use super::{Admin, Hindrance};

/// The subject of the question.
const ABOUT: &str = "peaks";
/// After a start, the other nodes can be asked within this time.
const SETTLES: Duration = Duration::from_secs(60);
/// How often the metrics are made anew.
const REFRESH: Duration = Duration::from_secs(3_600);

/// `GET /admin/v1/capacity`.
pub(super) async fn show(State(admin): State<Admin>) -> Response {
    match admin.capacity().await {
        Ok(advice) => Json(advice).into_response(),
        Err(hindrance) => hindrance.answer(),
    }
}

impl Admin {
    /// Answers `castor capacity`, and tells the other nodes of its peaks. Call it after [`Self::with_questions`].
    #[must_use]
    pub fn with_recorder(mut self, recorder: Option<Recorder>) -> Self {
        if let (Some(questions), Some(recorder)) = (&self.questions, recorder.clone()) {
            questions.answer(ABOUT, move |_, (): ()| {
                let recorder = recorder.clone();
                async move { recorder.history().await }
            });
        }
        self.recorder = recorder;
        self
    }

    /// Keeps the advice in the metrics current, until it is aborted.
    pub async fn follow_capacity(self) {
        tokio::time::sleep(SETTLES).await;
        loop {
            if let Err(error) = self.capacity().await {
                tracing::debug!(%error, "the capacity metrics could not be updated");
            }
            tokio::time::sleep(REFRESH).await;
        }
    }

    /// Judges the size of the cluster, and shows the result in the metrics, too.
    pub(crate) async fn capacity(&self) -> Result<Advice, Hindrance> {
        let cluster = self.histories().await?;
        let advice = tokio::task::spawn_blocking(move || capacity::judge(&cluster)).await;
        let advice = advice.map_err(|error| Hindrance::Failed(error.to_string()))?;
        if let Some(recorder) = &self.recorder {
            recorder.show(&advice);
        }
        Ok(advice)
    }

    async fn histories(&self) -> Result<Cluster, Hindrance> {
        let mut older = Vec::new();
        if let Some(questions) = &self.questions {
            older = questions.older(ABOUT).await;
        }
        let (mut answers, _) = self.ask_others::<History>(ABOUT, &()).await?;
        if let Some(recorder) = &self.recorder {
            answers.push(recorder.history().await);
        }
        let node = |(name, zone): (NodeName, Option<ZoneName>)| {
            let at = answers.iter().position(|one| one.node == name.as_str());
            let why = match older.contains(&name) {
                true => Source::OlderRelease,
                false => Source::NoAnswer,
            };
            Node {
                name: name.to_string(),
                zone: zone.map(|zone| zone.to_string()),
                history: at.map(|at| answers.swap_remove(at)).ok_or(why),
            }
        };
        let status = self.handle.status().await.map_err(Hindrance::NotNow)?;
        let peers = status.peers.into_iter().map(|peer| (peer.node, peer.zone));
        let mut members: Vec<_> = peers.chain([(status.me.node, status.zone)]).collect();
        members.sort_by(|one, other| order(one.0.as_str()).cmp(&order(other.0.as_str())));
        members.dedup_by(|one, other| one.0 == other.0);
        let config = self.config.load();
        Ok(Cluster {
            now_ms: self.handle.date_now(),
            nodes: members.into_iter().map(node).collect(),
            max_sessions: config.tickets.max_sessions,
            max_ticket_bytes: status.bytes_max,
            voters: self.list_voters(),
            view_size: config.cluster.view_size,
        })
    }
}
