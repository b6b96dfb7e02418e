//! Restores documents from a backup.
//!
//! A backup of this cluster is restored completely. From another cluster's backup, only the
//! portable documents are restored, unless the operator asks for all, and the skipped ones are
//! reported. A restore never replaces an active signing key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use castor_documents::{DocumentId, DocumentVersion, InvalidVersionError, VersionStamp};
use castor_proto::error::SealedValueError;
use castor_proto::seal::KeyRing;
use zeroize::Zeroizing;

use super::completeness::DocumentSource;
use super::secrets::{BackupDecryptor, DATA_KEY};
use super::signing_keys::{SigningKeyMerge, SigningKeyTexts};
use super::{
    CONSENT, DocumentChange, DocumentChangeError, Documents, GENERATIONS, OIDC_KEY, Precondition,
    SAML_KEY, SAML_METADATA, SECOND_FACTOR, SERVICE, SETTING, SavedChanges, is_secret,
};
use castor_api::backup::{PlannedChange, RestorePreview};
use castor_config::cluster_settings::is_cluster_specific;
use castor_util::boxed;
use castor_util::formatting::pluralize;

/// A backup and the options for restoring it.
#[derive(Clone, Debug, Default)]
pub struct DocumentRestore {
    /// The versions of the backup.
    pub versions: Vec<DocumentVersion>,
    /// The key ring of the source cluster, needed to decrypt the backup's secrets.
    pub ring: Option<Arc<KeyRing>>,
    /// Whether documents that the backup does not have are deleted.
    pub exact: bool,
    /// Whether to restore everything, even from another cluster's backup.
    pub secrets: bool,
}

/// Callbacks that summarize a document's plaintext for a preview.
#[derive(Clone, Copy, Debug)]
pub struct DocumentDescriber {
    /// Describes the content for operators.
    pub describe: fn(&DocumentId, &str) -> String,
    /// Distinguishes second factors that have the same names. Must ignore state that changes with
    /// each use.
    pub fingerprint: fn(&DocumentId, &str) -> String,
}

/// Returns whether a document from another cluster is safe to restore. Its signing keys would be
/// rejected by services, its second factors would unlock other users' accounts with the same name,
/// and its persistent ids belong to other SPs.
fn is_portable(id: &DocumentId) -> bool {
    match id.kind.as_str() {
        SERVICE => true,
        SETTING => !is_cluster_specific(&id.key),
        _ => false,
    }
}

impl Documents {
    /// Imports a backup's history, and reverts the documents that have changed since.
    ///
    /// The new versions have a higher epoch, so they win over those of a node that rejoins with an
    /// old disk. On a node that lacks the cluster's documents, the backup supplies them.
    ///
    /// # Errors
    /// See [`DocumentChangeError`]. Nothing is restored on error.
    #[boxed]
    pub async fn restore(
        &self,
        mut restore: DocumentRestore,
        author: &str,
    ) -> Result<SavedChanges, DocumentChangeError> {
        let _guard = self.0.write_lock.lock().await;
        self.check_restorable(&restore)?;

        let skipped = self.remove_unportable(&mut restore);
        let decryptor = BackupDecryptor::new(&restore.versions, restore.ring.as_deref());
        let (keys, key_notes) = self.extract_signing_keys(&mut restore, &decryptor)?;
        self.import_data_keys(&mut restore).await?;
        let keys = self.seal_secrets(self.effective_changes(keys)?).await?;
        let RestorePlan {
            mut changes,
            merges,
        } = self.plan_restore(&mut restore);
        changes.extend(keys);
        let (checked, faults) = self
            .set_aside_faulty_definitions(changes.clone(), restore.secrets)
            .await;
        let mut notes = self.validate_on_all_nodes(&checked).await?;
        notes.extend(faults);
        notes.extend(skipped_note(&skipped).into_iter().chain(key_notes));
        let transitions = self.prepare_transitions(&changes).await?;
        let new_versions = self.add_revocations(
            self.restored_versions(&restore, changes, author)?,
            &transitions,
        )?;
        let merge_versions = self.add_revocations(
            self.restored_versions(&restore, merges, author)?,
            &transitions,
        )?;
        let versions = [restore.versions, merge_versions, new_versions.clone()].concat();

        let written = if self.is_complete() {
            self.write(versions).await?.new
        } else {
            self.complete(DocumentSource::Backup, versions.clone())
                .await?;
            let warning = "changes since the backup are lost or undone: check the MFA rules and the service definitions";
            notes.push(warning.to_owned());
            versions
        };
        let (stored_on, pending_on) = self.replicate(&written).await;
        Ok(SavedChanges {
            versions: new_versions,
            stored_on,
            pending_on,
            notes,
        })
    }

    /// Returns what a restore would change, and its warnings.
    ///
    /// # Errors
    /// Fails if the restore would be rejected.
    #[boxed]
    pub async fn preview(
        &self,
        restore: DocumentRestore,
        describer: DocumentDescriber,
    ) -> Result<RestorePreview, DocumentChangeError> {
        self.check_restorable(&restore)?;
        let is_own_backup = self.restores_secrets(&restore);
        let this = self.clone();
        // The preview decrypts every MFA record.
        let task = castor_util::blocking::spawn(move || this.build_preview(restore, describer));
        let result = task.await;
        let (mut preview, changes) =
            result.map_err(|error| DocumentChangeError::Rejected(error.to_string()))??;
        let (changes, faults) = self
            .set_aside_faulty_definitions(changes, is_own_backup)
            .await;
        preview.notes.extend(faults);
        let validation = self.validate_locally(&changes).await;
        preview
            .notes
            .extend(validation.map_err(DocumentChangeError::rejected)?);
        Ok(preview)
    }

    /// Checks that this node is ready, or that it only lacks the documents and the backup has them
    /// all.
    fn check_restorable(&self, restore: &DocumentRestore) -> Result<(), DocumentChangeError> {
        if !self.0.handle.progress().borrow().bootstrapped {
            return Err(DocumentChangeError::NotReady);
        }
        if self.is_complete() {
            return self.check_ready();
        }

        // *Security*: without the second factors, the password alone would enroll new ones.
        if !self.restores_secrets(restore) {
            let message = "this node lacks the cluster's documents, and the backup shares no key with it, so second factors and signing \
                 keys would be left out. If the backup is of this cluster, add --secrets. Otherwise run castor start-alone \
                 --accept-data-loss first";
            return Err(DocumentChangeError::Rejected(message.to_owned()));
        }
        Ok(())
    }

    /// Returns whether the backup is of this cluster, or the operator has asked for all of it.
    fn restores_secrets(&self, restore: &DocumentRestore) -> bool {
        let local_ring = self.0.handle.keyring();
        let backup_ring = restore.ring.as_ref();
        restore.secrets || backup_ring.is_some_and(|ring| ring.shares_a_key_with(&local_ring))
    }

    /// Returns the preview, and the non-secret changes that still need validation. Blocking.
    fn build_preview(
        &self,
        mut restore: DocumentRestore,
        describer: DocumentDescriber,
    ) -> Result<(RestorePreview, Vec<DocumentChange>), DocumentChangeError> {
        let decryptor = BackupDecryptor::new(&restore.versions, restore.ring.as_deref());
        let open = |version: &DocumentVersion| self.open_backup_version(version, &decryptor);
        let render = |version: &DocumentVersion, format: fn(&DocumentId, &str) -> String| match open(
            version,
        ) {
            Ok(plain) => plain.map(|plain| format(version.id(), &plain)),
            Err(_) => Some("(secret that cannot be decrypted)".to_owned()),
        };
        let describe = |version: &DocumentVersion| render(version, describer.describe);
        let skipped = self.remove_unportable(&mut restore);
        let (keys, key_notes) = self.extract_signing_keys(&mut restore, &decryptor)?;
        let keys = self.effective_changes(keys)?;
        restore
            .versions
            .retain(|version| version.id().kind != DATA_KEY);
        let entry = |id: &DocumentId, after: Option<String>| PlannedChange {
            kind: id.kind.clone(),
            key: id.key.clone(),
            before: self.versions().read().latest(id).and_then(describe),
            after,
        };
        let fingerprint = |version: &DocumentVersion| render(version, describer.fingerprint);
        let differs = |version: &&DocumentVersion| {
            let local = self.versions().read().latest(version.id()).map(fingerprint);
            version.content().is_some() && local.is_some_and(|local| local != fingerprint(version))
        };
        let factors = latest_versions(&restore.versions).into_values();
        let factors: Vec<DocumentVersion> = factors
            .filter(|version| is_personal(version.id()))
            .collect();
        let kept = factors.iter().filter(differs);
        let kept = kept
            .map(|version| entry(version.id(), describe(version)))
            .collect();
        let changes = self.plan_restore(&mut restore).changes;
        let imported = latest_versions(&restore.versions);
        let key_entries = keys.iter().map(|key| {
            let after = key.content.as_deref();
            entry(
                &key.id,
                after.map(|plain| (describer.describe)(&key.id, plain)),
            )
        });
        let change_entries = changes.iter().map(|change| {
            let after = change.content.as_ref().and(imported.get(&change.id));
            entry(&change.id, after.and_then(describe))
        });
        let skipped_entries = skipped
            .iter()
            .map(|version| entry(version.id(), describe(version)));
        let preview = RestorePreview {
            changes: change_entries.chain(key_entries).collect(),
            left_out: Some(skipped_entries.collect()),
            kept,
            not_in_backup: self.count_untouched(&imported, &changes),
            notes: skipped_note(&skipped)
                .into_iter()
                .chain(key_notes)
                .collect(),
        };
        let is_plain = |change: &DocumentChange| !is_secret(&change.id.kind);
        let open = changes.into_iter().filter(is_plain).collect();
        Ok((preview, open))
    }

    /// Returns the changes that must pass validation, and a note if definitions were exempted.
    ///
    /// A cluster's own backup can have definitions that an earlier release or configuration
    /// accepted. Each disables only its own service, so it must not prevent a recovery.
    async fn set_aside_faulty_definitions(
        &self,
        mut changes: Vec<DocumentChange>,
        is_own_backup: bool,
    ) -> (Vec<DocumentChange>, Option<String>) {
        let is_definition = |change: &&DocumentChange| change.id.kind == SERVICE;
        let definitions: Vec<_> = changes.iter().filter(is_definition).cloned().collect();

        if is_own_backup && let Err(error) = self.validate_locally(&definitions).await {
            changes.retain(|change| change.id.kind != SERVICE);
            let note = format!(
                "warning: these services stay disabled until you correct their definitions:\n{error}"
            );
            return (changes, Some(note));
        }
        (changes, None)
    }

    /// Returns the plaintext of a version, using the backup's data keys or else the cluster's.
    fn open_backup_version(
        &self,
        version: &DocumentVersion,
        decryptor: &BackupDecryptor,
    ) -> Result<Option<Zeroizing<String>>, SealedValueError> {
        decryptor
            .plaintext(version)
            .or_else(|_| self.plaintext(version))
    }

    /// Counts the definitions and settings that a restore neither imports nor deletes, by kind.
    fn count_untouched(
        &self,
        imported: &BTreeMap<DocumentId, DocumentVersion>,
        changes: &[DocumentChange],
    ) -> BTreeMap<String, usize> {
        let stored = self.0.versions.read();
        let touched: BTreeSet<&DocumentId> = changes
            .iter()
            .map(|change| &change.id)
            .chain(imported.keys())
            .collect();
        let count = |kind| {
            stored
                .by_kind(kind)
                .filter(|version| !touched.contains(version.id()))
                .count()
        };
        [SERVICE, SETTING]
            .map(|kind| (kind.to_owned(), count(kind)))
            .into()
    }

    /// Removes and returns the documents of a foreign backup that are not portable. Sets `secrets`
    /// if the backup is from this cluster.
    fn remove_unportable(&self, restore: &mut DocumentRestore) -> Vec<DocumentVersion> {
        restore.secrets = self.restores_secrets(restore);
        if restore.secrets {
            return Vec::new();
        }
        restore.ring = None;
        let versions = std::mem::take(&mut restore.versions).into_iter();
        let (portable, skipped): (Vec<_>, Vec<_>) =
            versions.partition(|version| is_portable(version.id()));
        restore.versions = portable;
        let mut skipped = latest_versions(&skipped);
        // Do not report internal documents, or metadata that will be fetched again.
        let is_reported =
            |id: &DocumentId| ![DATA_KEY, GENERATIONS, SAML_METADATA].contains(&id.kind.as_str());
        skipped.retain(|id, version| version.content().is_some() && is_reported(id));
        skipped.into_values().collect()
    }

    /// Removes the signing keys from a backup, and returns them as plaintext changes, with notes.
    fn extract_signing_keys(
        &self,
        restore: &mut DocumentRestore,
        decryptor: &BackupDecryptor,
    ) -> Result<(Vec<DocumentChange>, Vec<String>), DocumentChangeError> {
        let (mut changes, mut notes) = (Vec::new(), Vec::new());
        if !restore.secrets {
            return Ok((changes, notes));
        }
        let stored = self.0.versions.read();
        let is_in_backup =
            |key: &DocumentVersion| restore.versions.iter().any(|other| other.id() == key.id());
        // *Security*: the keys from before a rotation of the data key may be stolen.
        let has_rotated = stored.by_kind(DATA_KEY).any(is_in_backup)
            && !stored.by_kind(DATA_KEY).all(is_in_backup);
        let open = |version: &DocumentVersion| self.open_backup_version(version, decryptor);
        for kind in [SAML_KEY, OIDC_KEY] {
            let extracted: Vec<_> = restore
                .versions
                .extract_if(.., |version| version.id().kind == kind)
                .collect();
            let mut backup = SigningKeyTexts::new();
            for (id, version) in latest_versions(&extracted) {
                let text = open(&version)
                    .map_err(|error| DocumentChangeError::Rejected(format!("{id}: {error}")))?;
                // Import a retirement, so that a node with an old disk cannot bring the key back.
                if text.is_none() && stored.latest(&id).is_none() {
                    restore.versions.push(version);
                }
                backup.insert(id.key, text);
            }
            let local = stored
                .iter()
                .map(DocumentVersion::id)
                .filter(|id| id.kind == kind);
            let local =
                local.filter_map(|id| Some((id.key.clone(), open(stored.latest(id)?).ok()?)));
            let merge = SigningKeyMerge {
                kind,
                local: local.collect(),
                backup,
                keeps_local: has_rotated || (kind == OIDC_KEY && !restore.exact),
                exact: restore.exact,
            };
            changes.extend(merge.merge(&mut notes).into_iter().map(|(id, text)| {
                unconditional_change(
                    &DocumentId::new(kind, id),
                    text.as_deref().map(String::as_str),
                )
            }));
        }
        Ok((changes, notes))
    }

    /// Computes the changes, and drops the backup's versions that will not be imported.
    fn plan_restore(&self, restore: &mut DocumentRestore) -> RestorePlan {
        let stored = self.0.versions.read();
        // *Security*: a stolen second factor that was removed since the backup must stay removed.
        let is_kept = |id: &DocumentId| {
            (is_personal(id) || id.kind == GENERATIONS) && stored.latest(id).is_some()
        };
        restore.versions.retain(|version| !is_kept(version.id()));
        let exists = |id: &DocumentId| stored.latest(id).is_some_and(|v| v.content().is_some());
        let mut target = latest_versions(&restore.versions);
        let mut deleted = BTreeSet::new();
        if restore.exact {
            let present = stored.iter().map(DocumentVersion::id);
            let is_deletable = |id: &DocumentId| {
                if restore.secrets {
                    ![DATA_KEY, GENERATIONS, SAML_KEY, OIDC_KEY].contains(&id.kind.as_str())
                        && !is_personal(id)
                } else {
                    is_portable(id)
                }
            };
            let is_extra =
                |id: &&DocumentId| is_deletable(id) && !target.contains_key(id) && exists(id);
            deleted.extend(present.filter(is_extra));
        } else {
            // Keep documents that were deleted before the backup and recreated since.
            target.retain(|id, version| version.content().is_some() || !exists(id));
            let versions = &mut restore.versions;
            versions.retain(|version| target.contains_key(version.id()));
        }
        let imported = restore.versions.iter();
        let imported = imported.filter(|version| !stored.history(version.id()).contains(version));
        let imported: BTreeSet<&DocumentId> = imported.map(DocumentVersion::id).collect();
        let (unchanged, changed): (Vec<&DocumentVersion>, Vec<&DocumentVersion>) =
            target.values().partition(|version| {
                stored
                    .latest(version.id())
                    .and_then(DocumentVersion::content)
                    == version.content()
            });
        // A deletion needs a new epoch if it has a revocation, because the revocation may use
        // another cluster's ticket time.
        let is_merged = |version: &&DocumentVersion| {
            (version.content().is_some() || version.revokes_until().is_some())
                && imported.contains(version.id())
        };
        let change_to =
            |version: &DocumentVersion| unconditional_change(version.id(), version.content());
        let deleted = deleted.into_iter().map(|id| unconditional_change(id, None));
        RestorePlan {
            changes: changed.into_iter().map(change_to).chain(deleted).collect(),
            merges: unchanged
                .into_iter()
                .filter(is_merged)
                .map(change_to)
                .collect(),
        }
    }

    /// Builds the versions for a restore. They are based on both histories, so nothing that they
    /// supersede is reported as a conflict.
    fn restored_versions(
        &self,
        restore: &DocumentRestore,
        changes: Vec<DocumentChange>,
        author: &str,
    ) -> Result<Vec<DocumentVersion>, InvalidVersionError> {
        let (handle, versions) = (&self.0.handle, self.0.versions.read());
        let stamps = restore.versions.iter().map(DocumentVersion::stamp);
        let epoch = stamps.map(|stamp| stamp.epoch).max().unwrap_or_default();
        let epoch = epoch.max(versions.epoch()).saturating_add(1);
        let (now, imported) = (handle.wall_now(), latest_versions(&restore.versions));
        let to_version = |change: DocumentChange| {
            let stamp = VersionStamp::after(None, epoch, now, handle.node());
            let parents = [versions.latest(&change.id), imported.get(&change.id)];
            let base = parents
                .into_iter()
                .flatten()
                .map(DocumentVersion::stamp)
                .max();
            DocumentVersion::new(change.id, stamp, base.cloned(), author, change.content)
        };
        changes.into_iter().map(to_version).collect()
    }
}

struct RestorePlan {
    changes: Vec<DocumentChange>,
    /// Documents with the same content but a different history in the backup. Each gets a version
    /// that merges the two.
    merges: Vec<DocumentChange>,
}

impl Documents {
    /// Removes the data keys from a backup, and stores them under this cluster's current key.
    async fn import_data_keys(
        &self,
        restore: &mut DocumentRestore,
    ) -> Result<(), DocumentChangeError> {
        if let Some(backup_ring) = &restore.ring {
            let new = self.0.vault.load(restore.versions.iter(), backup_ring);
            if !new.is_empty() {
                let ring = self.0.handle.keyring();
                self.store_data_keys(&new, &ring).await?;
            }
        }
        restore
            .versions
            .retain(|version| version.id().kind != DATA_KEY);
        Ok(())
    }
}

/// Returns whether a document is managed by its user. A restore must not undo what a user removed
/// or revoked.
fn is_personal(id: &DocumentId) -> bool {
    [SECOND_FACTOR, CONSENT].contains(&id.kind.as_str())
}

fn skipped_note(skipped: &[DocumentVersion]) -> Option<String> {
    (!skipped.is_empty()).then(|| {
        let count = pluralize(skipped.len(), "item", "items");
format!("left out {count} (keys, second factors, settings with user names or addresses), because \
             the backup shares no key with this cluster. --dry-run lists them. Add --secrets to \
             restore them too, as after the loss of all nodes")
    })
}

/// Returns the latest version of each document, which may be a deletion.
pub fn latest_versions(versions: &[DocumentVersion]) -> BTreeMap<DocumentId, DocumentVersion> {
    let mut latest: BTreeMap<DocumentId, DocumentVersion> = BTreeMap::new();
    for version in versions {
        let entry = latest.entry(version.id().clone());
        let entry = entry.or_insert_with(|| version.clone());
        if entry.stamp() < version.stamp() {
            *entry = version.clone();
        }
    }
    latest
}

fn unconditional_change(id: &DocumentId, content: Option<&str>) -> DocumentChange {
    DocumentChange {
        id: id.clone(),
        content: content.map(str::to_owned),
        precondition: Precondition::Any,
    }
}
