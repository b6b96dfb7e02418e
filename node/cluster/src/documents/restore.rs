//! Restores documents from a backup.
//!
//! A backup of this cluster is restored completely. From another cluster's backup, only the
//! portable documents are restored, unless the operator asks for all, and the skipped ones are
//! reported. A restore never replaces the active SAML signing key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use castor_documents::{DocumentId, DocumentVersion, InvalidVersionError, VersionStamp};
use castor_proto::error::SealedValueError;
use castor_proto::seal::KeyRing;
use zeroize::Zeroizing;

use super::saml_key::{SigningKeyState, StoredSamlKey};
use super::secrets::{DATA_KEY, DataKeyVault};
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
    /// old disk.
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
        self.check_ready()?;
        let (skipped, keys_note) = (
            self.remove_unportable(&mut restore),
            self.keep_signing_keys(&mut restore),
        );
        self.import_data_keys(&mut restore).await?;
        let (keys, saml_note) =
            self.extract_saml_keys(&mut restore, |version| self.plaintext(version))?;
        let keys = self.seal_secrets(self.effective_changes(keys)?).await?;
        let RestorePlan {
            mut changes,
            merges,
        } = self.plan_restore(&mut restore);
        changes.extend(keys);
        let mut notes = self.validate_on_all_nodes(&changes).await?;
        notes.extend(
            skipped_note(&skipped)
                .into_iter()
                .chain(saml_note)
                .chain(keys_note),
        );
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
        let written = self.write(versions).await?;
        let (stored_on, pending_on) = self.replicate(&written.new).await;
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
        self.check_ready()?;
        let this = self.clone();
        // The preview decrypts every MFA record.
        let task = tokio::task::spawn_blocking(move || this.build_preview(restore, describer));
        let result = task.await;
        let (mut preview, changes) =
            result.map_err(|error| DocumentChangeError::Rejected(error.to_string()))??;
        let validation = self.validate_locally(&changes).await;
        preview
            .notes
            .extend(validation.map_err(DocumentChangeError::rejected)?);
        Ok(preview)
    }

    /// Returns the preview, and the non-secret changes that still need validation. Blocking.
    fn build_preview(
        &self,
        mut restore: DocumentRestore,
        describer: DocumentDescriber,
    ) -> Result<(RestorePreview, Vec<DocumentChange>), DocumentChangeError> {
        // Use a separate vault, so that the backup's data keys are not imported.
        let backup_vault = DataKeyVault::default();
        if let Some(ring) = &restore.ring {
            backup_vault.load(restore.versions.iter(), ring);
        }
        let open = |version: &DocumentVersion| self.open_backup_version(version, &backup_vault);
        let render = |version: &DocumentVersion, format: fn(&DocumentId, &str) -> String| match open(
            version,
        ) {
            Ok(plain) => plain.map(|plain| format(version.id(), &plain)),
            Err(_) => Some("(secret that cannot be decrypted)".to_owned()),
        };
        let describe = |version: &DocumentVersion| render(version, describer.describe);
        let (skipped, keys_note) = (
            self.remove_unportable(&mut restore),
            self.keep_signing_keys(&mut restore),
        );
        let (keys, saml_note) = self.extract_saml_keys(&mut restore, open)?;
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
            notes: skipped_note(&skipped)
                .into_iter()
                .chain(saml_note)
                .chain(keys_note)
                .collect(),
        };
        let is_plain = |change: &DocumentChange| !is_secret(&change.id.kind);
        let open = changes.into_iter().filter(is_plain).collect();
        Ok((preview, open))
    }

    /// Returns the plaintext of a version, using the backup's data keys or else the cluster's.
    fn open_backup_version(
        &self,
        version: &DocumentVersion,
        backup_vault: &DataKeyVault,
    ) -> Result<Option<Zeroizing<String>>, SealedValueError> {
        match version.content() {
            Some(sealed) if is_secret(&version.id().kind) => {
                let opened = backup_vault.open(version.id(), sealed);
                opened
                    .or_else(|_| self.unseal(version.id(), sealed))
                    .map(Some)
            }
            content => Ok(content.map(|plain| Zeroizing::new(plain.to_owned()))),
        }
    }

    /// Removes and returns the documents of a foreign backup that are not portable. Sets `secrets`
    /// if the backup is from this cluster.
    fn remove_unportable(&self, restore: &mut DocumentRestore) -> Vec<DocumentVersion> {
        let local_ring = self.0.handle.keyring();
        let backup_ring = restore.ring.as_ref();
        restore.secrets |=
            backup_ring.is_some_and(|backup_ring| backup_ring.shares_a_key_with(&local_ring));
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

    /// Replaces signing keys in a backup with their current state, where the backup would undo a rotation. Returns a note.
    ///
    /// *Security*: the keys from before a rotation of the data key may be stolen.
    fn keep_signing_keys(&self, restore: &mut DocumentRestore) -> Option<String> {
        let stored = self.0.versions.read();
        let in_backup: Vec<bool> = stored
            .by_kind(DATA_KEY)
            .map(|key| {
                restore
                    .versions
                    .iter()
                    .any(|version| version.id() == key.id())
            })
            .collect();
        let has_rotated = in_backup.contains(&true) && in_backup.contains(&false);
        let mut kept = Vec::new();
        for kind in [SAML_KEY, OIDC_KEY] {
            // Otherwise the old and the new OIDC key would both be active.
            let would_reactivate =
                kind == OIDC_KEY && !restore.exact && stored.by_kind(kind).next().is_some();
            if has_rotated || would_reactivate {
                let replaced: Vec<DocumentVersion> = restore
                    .versions
                    .extract_if(.., |version| {
                        version.id().kind == kind && stored.latest(version.id()).is_some()
                    })
                    .collect();
                let differs = latest_versions(&replaced).iter().any(|(id, version)| {
                    stored.latest(id).and_then(DocumentVersion::content) != version.content()
                });
                if differs {
                    kept.push(if kind == SAML_KEY { "SAML" } else { "OIDC" });
                }
                restore.versions.extend(stored.by_kind(kind).cloned());
            }
        }
        (!kept.is_empty()).then(|| {
            format!(
                "{} signing keys that were replaced or retired after the backup stay as they are",
                kept.join(" and ")
            )
        })
    }

    /// Removes the SAML keys from a backup, and returns them as plaintext changes. An active key
    /// stays active, because SPs trust it. The backup's keys are then only published, with a note
    /// about the one that was active there.
    fn extract_saml_keys(
        &self,
        restore: &mut DocumentRestore,
        open: impl Fn(&DocumentVersion) -> Result<Option<Zeroizing<String>>, SealedValueError>,
    ) -> Result<(Vec<DocumentChange>, Option<String>), DocumentChangeError> {
        let is_key = |version: &DocumentVersion| version.id().kind == SAML_KEY;
        let backup_keys: Vec<DocumentVersion> = restore
            .versions
            .extract_if(.., |version| is_key(version))
            .collect();
        let backup_keys = latest_versions(&backup_keys);
        let versions = self.0.versions.read();
        let is_active = |version: &&DocumentVersion| {
            let plain = self.plaintext(version).ok().flatten();
            let key = plain.and_then(|plain| StoredSamlKey::parse(&plain).ok());
            key.is_some_and(|(key, _)| key.state == SigningKeyState::Active)
        };
        let signing = versions
            .by_kind(SAML_KEY)
            .find(is_active)
            .map(DocumentVersion::id);
        let (mut changes, mut saml_note) = (Vec::new(), None);
        for (id, version) in &backup_keys {
            let plain = open(version)
                .map_err(|error| DocumentChangeError::Rejected(format!("{id}: {error}")))?;
            let Some(plain) = plain.filter(|_| Some(id) != signing) else {
                continue;
            };
            let mut content = plain.to_string();
            if let Some(signing) = signing {
                let to_error = |error| DocumentChangeError::Rejected(format!("{id}: {error}"));
                let (mut key, _) = StoredSamlKey::parse(&plain).map_err(to_error)?;
                if key.state == SigningKeyState::Active {
                    saml_note = Some(format!(
                        "the SAML key {} was the signing key when the backup was made, but {} \
                         remains the signing key here. If SPs know only the first, run castor \
                         saml keys activate {0}",
                        id.key, signing.key
                    ));
                }
                key.state = SigningKeyState::Published;
                content = key.to_text();
            }
            changes.push(unconditional_change(id, Some(&content)));
        }
        if restore.exact && restore.secrets {
            let exists = |id: &DocumentId| {
                backup_keys
                    .get(id)
                    .is_some_and(|version| version.content().is_some())
            };
            let present = versions.by_kind(SAML_KEY).map(DocumentVersion::id);
            let deleted = present.filter(|id| Some(*id) != signing && !exists(id));
            changes.extend(deleted.map(|id| unconditional_change(id, None)));
        }
        Ok((changes, saml_note))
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
                    ![DATA_KEY, GENERATIONS, SAML_KEY].contains(&id.kind.as_str())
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
        let count = pluralize(skipped.len(), "document", "documents");
        format!(
            "the backup has no key in common with this cluster, so only definitions and settings \
             are restored. Left out: {count} with keys, second factors, user names or addresses, \
             which --dry-run shows. Add --secrets to restore them too, as after the loss of all \
             nodes"
        )
    })
}

fn latest_versions(versions: &[DocumentVersion]) -> BTreeMap<DocumentId, DocumentVersion> {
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
