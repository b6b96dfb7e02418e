//! Codes that stand in for an app or key, each once: recovery codes, and the pass of the help desk.

use castor_factors::recovery::{Code, CodeHash};

use super::{Factors, Record, Shown};
use castor_cluster::tickets::UsedOnce;
use castor_user::UserName;

impl Record {
    /// Whether this is the pass of the help desk, and still good.
    pub fn is_pass(&self, typed: &str, key: &[u8; 32], now_ms: u64) -> bool {
        let hash = Code::read(typed).map(|code| code.hash(key));
        let pass = self.pass.as_ref().filter(|pass| now_ms < pass.until);
        pass.is_some_and(|pass| Some(&pass.hash) == hash.as_ref())
    }

    /// The place of a recovery code.
    pub fn recovery_code(&self, typed: &str, key: &[u8; 32]) -> Option<CodeHash> {
        let hash = Code::read(typed)?.hash(key);
        // All are compared, so that the time does not tell the place.
        let same = self.recovery.iter().filter(|one| **one == hash);
        same.fold(None, |_, one| Some(one.clone()))
    }
}

impl Factors {
    /// The key under which the hashes of recovery codes are made. They stand in a sealed document, so the key only has to
    /// differ between people.
    pub fn recovery_key(&self, person: &UserName) -> [u8; 32] {
        blake3::derive_key("castor 2026 recovery code v1", person.key().as_bytes())
    }

    /// Uses up a recovery code.
    pub(super) async fn check_recovery(
        &self,
        record: &Record,
        code: CodeHash,
        attempt: &str,
    ) -> Shown {
        let Ok(what) = serde_json::to_vec(&code) else {
            return Shown::NotNow;
        };
        match self.use_up(&what, attempt).await {
            UsedOnce::Won => {}
            UsedOnce::Lost => return Shown::Wrong,
            UsedOnce::Undecided => return Shown::NotNow,
        }
        let remove = |record: &mut Record| {
            let before = record.recovery.len();
            record.recovery.retain(|one| *one != code);
            record.recovery.len() < before
        };
        match self
            .change(&record.person, record.person.as_str(), remove)
            .await
        {
            Ok(_) => Shown::Right,
            Err(error) => {
                tracing::warn!(%error, "a recovery code could not be used up");
                Shown::NotNow
            }
        }
    }
}
