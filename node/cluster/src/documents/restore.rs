//! Puts the documents of a backup in force.
//!
//! A backup of this cluster brings everything. Of another cluster's, only what fits here comes along, unless somebody asks for all
//! of it. Promises: the SAML key that signs goes on signing; what was left out is named.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use castor_documents::{Id, Invalid, Stamp, Version};
use castor_proto::error::ValueError;
use castor_proto::seal::KeyRing;
use zeroize::Zeroizing;

use super::saml_key::{KeyState, StoredKey};
use super::secrets::{DATA_KEY, Vault};
use super::{
    CONSENT, Change, ChangeRefusal, Documents, GENERATIONS, OIDC_KEY, SAML_KEY, SAML_METADATA,
    SECOND_FACTOR, SERVICE, SETTING, Saved, Seen, is_secret,
};
use castor_api::backup::{Foreseen, Preview};
use castor_config::cluster_settings::is_of_one_cluster;
use castor_util::boxed;
use castor_util::words::count_of;

/// What a restore does.
#[derive(Clone, Debug, Default)]
pub struct Restore {
    /// The versions of the backup.
    pub versions: Vec<Version>,
    /// The keys of the cluster that it was made from; they open its secrets.
    pub ring: Option<Arc<KeyRing>>,
    /// Whether documents that the backup does not have are deleted.
    pub exact: bool,
    /// Whether everything comes along even if the backup is of another cluster.
    pub secrets: bool,
}

/// What to make of a document, given its plain content.
#[derive(Clone, Copy, Debug)]
pub struct Naming {
    /// Says for people what it has.
    pub says: fn(&Id, &str) -> String,
    /// Tells its phones and keys from others with the same names. Does not depend on what changes with each use.
    pub mark: fn(&Id, &str) -> String,
}

/// Whether a document of another cluster fits here. Its keys would sign answers that applications refuse, its second factors
/// would open the accounts of people with the same name, and its persistent names are those of its own applications.
fn fits_everywhere(id: &Id) -> bool {
    match id.kind.as_str() {
        SERVICE => true,
        SETTING => !is_of_one_cluster(&id.key),
        _ => false,
    }
}

impl Documents {
    /// Takes over the history of a backup, and puts its documents in force again where they have changed since.
    ///
    /// The new versions have a higher epoch: a node that comes back with an old disk loses to them.
    ///
    /// # Errors
    /// [`ChangeRefusal`]; nothing has changed.
    #[boxed]
    pub async fn restore(&self, mut restore: Restore, by: &str) -> Result<Saved, ChangeRefusal> {
        let _writing = self.0.writing.lock().await;
        self.ready()?;
        let (left_out, kept_keys) = (
            self.leave_out(&mut restore),
            self.keep_signing_keys(&mut restore),
        );
        self.take_data_keys(&mut restore).await?;
        let (keys, set_aside) = self.take_saml_keys(&mut restore, |version| self.plain(version))?;
        let keys = self.seal(self.that_differ(keys)?).await?;
        let Plan {
            mut changes,
            settled,
        } = self.plan(&mut restore);
        changes.extend(keys);
        let mut notes = self.judged(&changes).await?;
        notes.extend(
            left_behind(&left_out)
                .into_iter()
                .chain(set_aside)
                .chain(kept_keys),
        );
        let transitions = self.prepare_transitions(&changes).await?;
        let new = self.add_revocations(self.restored(&restore, changes, by)?, &transitions)?;
        let settled = self.add_revocations(self.restored(&restore, settled, by)?, &transitions)?;
        let versions = [restore.versions, settled, new.clone()].concat();
        let written = self.write(versions).await?;
        let (nodes, missing) = self.give(&written.new).await;
        Ok(Saved {
            versions: new,
            nodes,
            missing,
            notes,
        })
    }

    /// What a restore would change, and what its author should know.
    ///
    /// # Errors
    /// [`ChangeRefusal`]: the restore would be refused, too.
    #[boxed]
    pub async fn preview(
        &self,
        restore: Restore,
        naming: Naming,
    ) -> Result<Preview, ChangeRefusal> {
        self.ready()?;
        let this = self.clone();
        // It opens every second factor.
        let looking = tokio::task::spawn_blocking(move || this.look_ahead(restore, naming));
        let looked = looking.await;
        let (mut preview, changes) =
            looked.map_err(|error| ChangeRefusal::Wrong(error.to_string()))??;
        let judged = self.judge_aside(&changes).await;
        preview.notes.extend(judged.map_err(ChangeRefusal::Wrong)?);
        Ok(preview)
    }

    /// What a restore would change, and the changes that others have to judge. Blocking.
    fn look_ahead(
        &self,
        mut restore: Restore,
        naming: Naming,
    ) -> Result<(Preview, Vec<Change>), ChangeRefusal> {
        // The keys of the backup are not taken over yet.
        let theirs = Vault::default();
        if let Some(ring) = &restore.ring {
            theirs.learn(restore.versions.iter(), ring);
        }
        let open = |version: &Version| match version.content() {
            Some(sealed) if is_secret(&version.id().kind) => {
                let opened = theirs.open(version.id(), sealed);
                opened
                    .or_else(|_| self.open(version.id(), sealed))
                    .map(Some)
            }
            content => Ok(content.map(|plain| Zeroizing::new(plain.to_owned()))),
        };
        let told = |version: &Version, tell: fn(&Id, &str) -> String| match open(version) {
            Ok(plain) => plain.map(|plain| tell(version.id(), &plain)),
            Err(_) => Some("(secret that cannot be decrypted)".to_owned()),
        };
        let named = |version: &Version| told(version, naming.says);
        let (left_out, kept_keys) = (
            self.leave_out(&mut restore),
            self.keep_signing_keys(&mut restore),
        );
        let (keys, set_aside) = self.take_saml_keys(&mut restore, open)?;
        let keys = self.that_differ(keys)?;
        restore.versions.retain(|one| one.id().kind != DATA_KEY);
        let foresee = |id: &Id, after: Option<String>| Foreseen {
            kind: id.kind.clone(),
            key: id.key.clone(),
            before: self.versions().read().latest(id).and_then(named),
            after,
        };
        let marked = |version: &Version| told(version, naming.mark);
        let is_other = |one: &&Version| {
            let here = self.versions().read().latest(one.id()).map(marked);
            one.content().is_some() && here.is_some_and(|here| here != marked(one))
        };
        let factors = latest_of(&restore.versions).into_values();
        let factors: Vec<Version> = factors.filter(|one| is_personal(one.id())).collect();
        let kept = factors.iter().filter(is_other);
        let kept = kept.map(|one| foresee(one.id(), named(one))).collect();
        let changes = self.plan(&mut restore).changes;
        let brought = latest_of(&restore.versions);
        let of_keys = keys.iter().map(|key| {
            let after = key.content.as_deref();
            foresee(&key.id, after.map(|plain| (naming.says)(&key.id, plain)))
        });
        let of_changes = changes.iter().map(|change| {
            let after = change.content.as_ref().and(brought.get(&change.id));
            foresee(&change.id, after.and_then(named))
        });
        let left = left_out.iter().map(|one| foresee(one.id(), named(one)));
        let preview = Preview {
            changes: of_changes.chain(of_keys).collect(),
            left_out: Some(left.collect()),
            kept,
            notes: left_behind(&left_out)
                .into_iter()
                .chain(set_aside)
                .chain(kept_keys)
                .collect(),
        };
        let is_open = |change: &Change| !is_secret(&change.id.kind);
        let open = changes.into_iter().filter(is_open).collect();
        Ok((preview, open))
    }

    /// Takes out of a backup of another cluster what does not fit here, and returns it. From now on `secrets` says whether
    /// everything comes along.
    fn leave_out(&self, restore: &mut Restore) -> Vec<Version> {
        let ours = self.0.handle.keyring();
        let theirs = restore.ring.as_ref();
        restore.secrets |= theirs.is_some_and(|theirs| theirs.shares_a_key_with(&ours));
        if restore.secrets {
            return Vec::new();
        }
        restore.ring = None;
        let versions = std::mem::take(&mut restore.versions).into_iter();
        let (fit, other): (Vec<_>, Vec<_>) = versions.partition(|one| fits_everywhere(one.id()));
        restore.versions = fit;
        let mut other = latest_of(&other);
        // What was fetched is fetched again, and a data key has nothing of its own.
        let counts = |id: &Id| ![DATA_KEY, GENERATIONS, SAML_METADATA].contains(&id.kind.as_str());
        other.retain(|id, version| version.content().is_some() && counts(id));
        other.into_values().collect()
    }

    /// Replaces signing keys in a backup with their current state, where the backup would undo a rotation. Returns a note.
    ///
    /// *Security*: the keys from before a rotation of the data key may be stolen.
    fn keep_signing_keys(&self, restore: &mut Restore) -> Option<String> {
        let stored = self.0.versions.read();
        let in_backup: Vec<bool> = stored
            .of_kind(DATA_KEY)
            .map(|key| {
                restore
                    .versions
                    .iter()
                    .any(|version| version.id() == key.id())
            })
            .collect();
        let has_rotated = in_backup.contains(&true) && in_backup.contains(&false);
        let mut is_any_kept = false;
        for kind in [SAML_KEY, OIDC_KEY] {
            // Otherwise the old and the new OIDC key would both be active.
            let would_reactivate =
                kind == OIDC_KEY && !restore.exact && stored.of_kind(kind).next().is_some();
            if has_rotated || would_reactivate {
                let known: Vec<Version> = restore
                    .versions
                    .extract_if(.., |version| {
                        version.id().kind == kind && stored.latest(version.id()).is_some()
                    })
                    .collect();
                is_any_kept |= latest_of(&known).iter().any(|(id, version)| {
                    stored.latest(id).and_then(Version::content) != version.content()
                });
                restore.versions.extend(stored.of_kind(kind).cloned());
            }
        }
        is_any_kept.then(|| {
            "signing keys that were replaced or retired after the backup stay as they are"
                .to_owned()
        })
    }

    /// Takes the SAML keys out of a backup, and returns what becomes of them, plain. Where a key signs, it goes on signing:
    /// applications know it. Those of the backup are published beside it, and a line tells of the one that signed there.
    fn take_saml_keys(
        &self,
        restore: &mut Restore,
        open: impl Fn(&Version) -> Result<Option<Zeroizing<String>>, ValueError>,
    ) -> Result<(Vec<Change>, Option<String>), ChangeRefusal> {
        let is_key = |version: &Version| version.id().kind == SAML_KEY;
        let theirs: Vec<Version> = restore.versions.extract_if(.., |one| is_key(one)).collect();
        let theirs = latest_of(&theirs);
        let versions = self.0.versions.read();
        let signs = |version: &&Version| {
            let plain = self.plain(version).ok().flatten();
            let key = plain.and_then(|plain| StoredKey::read(&plain).ok());
            key.is_some_and(|(key, _)| key.state == KeyState::Active)
        };
        let signing = versions.of_kind(SAML_KEY).find(signs).map(Version::id);
        let (mut changes, mut set_aside) = (Vec::new(), None);
        for (id, version) in &theirs {
            let plain =
                open(version).map_err(|error| ChangeRefusal::Wrong(format!("{id}: {error}")))?;
            let Some(plain) = plain.filter(|_| Some(id) != signing) else {
                continue;
            };
            let mut content = plain.to_string();
            if let Some(signing) = signing {
                let wrong = |error| ChangeRefusal::Wrong(format!("{id}: {error}"));
                let (mut key, _) = StoredKey::read(&plain).map_err(wrong)?;
                if key.state == KeyState::Active {
                    set_aside = Some(format!(
                        "the SAML key {} was the signing key when the backup was made, but {} \
                         remains the signing key here. If SPs know only the first, run castor \
                         saml keys activate {0}",
                        id.key, signing.key
                    ));
                }
                key.state = KeyState::Published;
                content = key.to_text();
            }
            changes.push(change(id, Some(&content)));
        }
        if restore.exact && restore.secrets {
            let is_there = |id: &Id| theirs.get(id).is_some_and(|one| one.content().is_some());
            let present = versions.of_kind(SAML_KEY).map(Version::id);
            let gone = present.filter(|id| Some(*id) != signing && !is_there(id));
            changes.extend(gone.map(|id| change(id, None)));
        }
        Ok((changes, set_aside))
    }

    /// What a restore changes. Leaves only those versions of the backup that are taken over.
    fn plan(&self, restore: &mut Restore) -> Plan {
        let stored = self.0.versions.read();
        // *Security*: a stolen phone that was removed since must not count again.
        let is_kept =
            |id: &Id| (is_personal(id) || id.kind == GENERATIONS) && stored.latest(id).is_some();
        restore.versions.retain(|version| !is_kept(version.id()));
        let is_there = |id: &Id| stored.latest(id).is_some_and(|v| v.content().is_some());
        let mut wanted = latest_of(&restore.versions);
        let mut gone = BTreeSet::new();
        if restore.exact {
            let present = stored.iter().map(Version::id);
            let is_open = |id: &Id| match restore.secrets {
                true => {
                    ![DATA_KEY, GENERATIONS, SAML_KEY].contains(&id.kind.as_str())
                        && !is_personal(id)
                }
                false => fits_everywhere(id),
            };
            let lacks = |id: &&Id| is_open(id) && !wanted.contains_key(id) && is_there(id);
            gone.extend(present.filter(lacks));
        } else {
            // What was deleted before the backup may have come back since.
            wanted.retain(|id, version| version.content().is_some() || !is_there(id));
            let versions = &mut restore.versions;
            versions.retain(|version| wanted.contains_key(version.id()));
        }
        let brought = restore.versions.iter();
        let brought = brought.filter(|version| !stored.history(version.id()).contains(version));
        let brought: BTreeSet<&Id> = brought.map(Version::id).collect();
        let (same, other): (Vec<&Version>, Vec<&Version>) = wanted.values().partition(|version| {
            stored.latest(version.id()).and_then(Version::content) == version.content()
        });
        // A deletion needs a new epoch if it has a revocation, whose ticket time may be that of another cluster.
        let is_merged = |version: &&Version| {
            (version.content().is_some() || version.revokes_until().is_some())
                && brought.contains(version.id())
        };
        let change_to = |version: &Version| change(version.id(), version.content());
        let gone = gone.into_iter().map(|id| change(id, None));
        Plan {
            changes: other.into_iter().map(change_to).chain(gone).collect(),
            settled: same.into_iter().filter(is_merged).map(change_to).collect(),
        }
    }

    /// The versions that put these contents in force. Their author knows the history of the cluster and that of the backup, so
    /// nothing that they overtake is a conflict.
    fn restored(
        &self,
        restore: &Restore,
        changes: Vec<Change>,
        by: &str,
    ) -> Result<Vec<Version>, Invalid> {
        let (handle, versions) = (&self.0.handle, self.0.versions.read());
        let stamps = restore.versions.iter().map(Version::stamp);
        let epoch = stamps.map(|stamp| stamp.epoch).max().unwrap_or_default();
        let epoch = epoch.max(versions.epoch()).saturating_add(1);
        let (now, brought) = (handle.date_now(), latest_of(&restore.versions));
        let make = |change: Change| {
            let stamp = Stamp::after(None, epoch, now, handle.node());
            let known = [versions.latest(&change.id), brought.get(&change.id)];
            let base = known.into_iter().flatten().map(Version::stamp).max();
            Version::new(change.id, stamp, base.cloned(), by, change.content)
        };
        changes.into_iter().map(make).collect()
    }
}

/// What a restore changes.
struct Plan {
    changes: Vec<Change>,
    /// Documents that say the same already, although the backup has another history of them. They get a version that joins the
    /// two.
    settled: Vec<Change>,
}

impl Documents {
    /// Takes the data keys out of a backup, and keeps them under the present key of this cluster.
    async fn take_data_keys(&self, restore: &mut Restore) -> Result<(), ChangeRefusal> {
        if let Some(theirs) = &restore.ring {
            let new = self.0.vault.learn(restore.versions.iter(), theirs);
            if !new.is_empty() {
                let ring = self.0.handle.keyring();
                self.keep_data_keys(&new, &ring).await?;
            }
        }
        restore
            .versions
            .retain(|version| version.id().kind != DATA_KEY);
        Ok(())
    }
}

/// Whether only the person changes it: what they removed or took back must not return.
fn is_personal(id: &Id) -> bool {
    [SECOND_FACTOR, CONSENT].contains(&id.kind.as_str())
}

/// What the author of a restore has to know of what was left out.
fn left_behind(left_out: &[Version]) -> Option<String> {
    (!left_out.is_empty()).then(|| {
        let count = count_of(left_out.len(), "document", "documents");
        format!(
            "the backup has no key in common with this cluster, so only definitions and settings \
             are restored. Left out: {count} with keys, second factors, user names or addresses, \
             which --dry-run shows. Add --secrets to restore them too, as after the loss of all \
             nodes"
        )
    })
}

/// Each document with its latest version.
fn latest_of(versions: &[Version]) -> BTreeMap<Id, Version> {
    let mut latest: BTreeMap<Id, Version> = BTreeMap::new();
    for version in versions {
        let known = latest.entry(version.id().clone());
        let known = known.or_insert_with(|| version.clone());
        if known.stamp() < version.stamp() {
            *known = version.clone();
        }
    }
    latest
}

fn change(id: &Id, content: Option<&str>) -> Change {
    Change {
        id: id.clone(),
        content: content.map(str::to_owned),
        seen: Seen::Any,
    }
}
