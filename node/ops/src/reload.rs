//! Reloads files without a restart, on SIGHUP or when a watched file changes.
//!
//! Each reloadable component is registered with its files, and a reload tries all of them. If one
//! fails, the error is logged with its file and line and appears in the status as `degraded`.
//! `castor_config_reload_success` then stays 0 until a reload succeeds completely. Each component
//! decides how much of its content an error invalidates.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use castor_util::BoxError;
use notify::{RecursiveMode, Watcher as _};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::metrics::Metrics;
use super::tasks::{Supervisor, Task};

/// How long to wait for further changes, because editors and package managers write in several
/// steps.
const DEBOUNCE: Duration = Duration::from_millis(300);
/// How often to check whether a watched folder has been replaced. Recreating a folder, mounting and
/// unmounting cause no event.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Components whose valid entries take effect even if other entries are invalid.
const PARTIALLY_LOADED: [&str; 3] = ["users", "services", "attributes"];

type ReloadFn = Box<dyn Fn() -> Result<(), BoxError> + Send + Sync>;

struct Reloadable {
    name: &'static str,
    reload: ReloadFn,
}

/// The registry of reloadable components.
pub struct Reloader {
    items: Vec<Reloadable>,
    watched: WatchedPaths,
    metrics: Metrics,
}

/// The watched files and folders.
#[derive(Clone, Default)]
struct WatchedPaths {
    fixed: BTreeSet<PathBuf>,
    /// Functions that return paths which a reload may change.
    dynamic: Vec<Arc<dyn Fn() -> Vec<PathBuf> + Send + Sync>>,
}

impl std::fmt::Debug for Reloader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names: Vec<_> = self.items.iter().map(|item| item.name).collect();
        f.debug_struct("Reloader").field("items", &names).finish()
    }
}

impl Reloader {
    /// Creates an empty registry.
    pub fn new(metrics: &Metrics) -> Self {
        Self {
            items: Vec::new(),
            watched: WatchedPaths::default(),
            metrics: metrics.clone(),
        }
    }

    /// Registers a component whose `reload` is called when one of `paths` (files or folders)
    /// changes. `reload` may block. Its error should name the file, the line and the remedy.
    pub fn add(
        &mut self,
        name: &'static str,
        paths: impl IntoIterator<Item = PathBuf>,
        reload: impl Fn() -> Result<(), BoxError> + Send + Sync + 'static,
    ) {
        self.watched.fixed.extend(paths);
        self.items.push(Reloadable {
            name,
            reload: Box::new(reload),
        });
    }

    /// Also watches the paths that `dynamic` returns, which may change with each reload.
    pub fn watch_dynamic(&mut self, dynamic: impl Fn() -> Vec<PathBuf> + Send + Sync + 'static) {
        self.watched.dynamic.push(Arc::new(dynamic));
    }

    /// Reloads all components, and returns whether all succeeded. Blocks on file I/O.
    pub fn reload(&self) -> bool {
        let failures = self
            .items
            .iter()
            .filter(|item| !self.reload_item(item))
            .count();
        self.metrics.reload_success.set(i64::from(failures == 0));
        if failures == 0 {
            tracing::info!("reloaded");
        }
        failures == 0
    }

    /// Reloads one component. Blocks on file I/O.
    pub fn reload_only(&self, name: &str) {
        for item in self.items.iter().filter(|item| item.name == name) {
            self.reload_item(item);
        }
    }

    /// Returns whether the reload succeeded.
    fn reload_item(&self, item: &Reloadable) -> bool {
        match (item.reload)() {
            Ok(()) => {
                self.metrics.degraded.set(item.name, None);
                true
            }
            Err(error) => {
                self.report_error(item.name, error.to_string());
                false
            }
        }
    }

    /// Logs the error of a component, and marks the node as degraded.
    pub fn report_error(&self, name: &'static str, message: String) {
        if PARTIALLY_LOADED.contains(&name) {
            // Log reference: files/refused-entries | The users file, an attribute file or a service definition has an error. The valid
            // entries were loaded | Correct the file and line in the message
            tracing::error!(what = name, "some entries were refused: {message}");
        } else {
            // Log reference: files/refused-file | A changed file has an error, and was not loaded | Correct the file and line in the
            // message
            tracing::error!(
                what = name,
                "refused, the old content stays in force: {message}"
            );
        }
        self.metrics.degraded.set(name, Some(message));
        self.metrics.reload_success.set(0);
    }

    /// Starts the task that watches the files, and notifies `changed` after each burst of changes.
    ///
    /// # Errors
    ///
    /// Fails if the system does not allow watching. SIGHUP still works.
    pub fn watch(&self, changed: &Arc<Notify>, tasks: &Supervisor) -> notify::Result<()> {
        // The events come from a thread of the watcher.
        if castor_util::blocking::is_simulated() {
            return Ok(());
        }

        // Watch from now on, and not only when the task first runs.
        let events = Arc::new(Notify::new());
        let mut watcher = Some(self.watched.watch(Arc::clone(&events))?);

        let paths = self.watched.clone();
        let changed = Arc::clone(changed);
        tasks.spawn(Task::new("file_watcher").essential(), move |_| {
            let polling = paths
                .clone()
                .poll_for_replacement(watcher.take(), Arc::clone(&events));
            let debouncing = debounce(Arc::clone(&events), Arc::clone(&changed));
            async move {
                tokio::join!(polling, debouncing);
            }
        });
        Ok(())
    }
}

async fn debounce(events: Arc<Notify>, changed: Arc<Notify>) {
    loop {
        events.notified().await;
        while timeout(DEBOUNCE, events.notified()).await.is_ok() {}
        changed.notify_one();
    }
}

impl WatchedPaths {
    fn try_watch(&self, events: &Arc<Notify>) -> Option<notify::RecommendedWatcher> {
        let watcher = self.watch(Arc::clone(events)).inspect_err(|error| {
            tracing::warn!(%error, "files cannot be watched; after a change send SIGHUP");
        });
        watcher.ok()
    }

    /// Creates a watcher for the current paths.
    fn watch(&self, events: Arc<Notify>) -> notify::Result<notify::RecommendedWatcher> {
        let paths = self.resolve_paths();
        let mut watcher = notify::recommended_watcher(move |event: notify::Result<_>| {
            if event.is_ok_and(|event| is_relevant(&event, &paths)) {
                // One notification is enough, because a reload checks everything.
                events.notify_one();
            }
        })?;
        for (folder, mode) in self.folders() {
            if let Err(error) = watcher.watch(&folder, mode) {
                // Log reference: files/watch
                tracing::warn!(folder = %folder.display(), %error, "this folder cannot be watched; after a change \
                    send SIGHUP");
            }
        }
        Ok(watcher)
    }

    /// Recreates the watcher whenever a watched folder is replaced or the set of paths changes.
    /// After a restart there is no watcher, and changes may have been missed.
    async fn poll_for_replacement(
        self,
        mut watcher: Option<notify::RecommendedWatcher>,
        events: Arc<Notify>,
    ) {
        let mut previous = self.clone().identities().await;
        let mut is_outdated = watcher.is_none();

        loop {
            if is_outdated {
                watcher = self.try_watch(&events).or(watcher);
                events.notify_one();
            }

            sleep(POLL_INTERVAL).await;
            let current = self.clone().identities().await;
            is_outdated = current != previous;
            previous = current;
        }
    }

    /// Returns the watched paths, and the device and inode of each folder. Runs on a blocking
    /// thread, because a file system may hang.
    async fn identities(self) -> (BTreeSet<PathBuf>, Vec<Option<(u64, u64)>>) {
        let job = castor_util::blocking::run(move || {
            let folders = self.folders().into_keys();
            let identity = |folder: PathBuf| {
                let metadata = std::fs::metadata(folder).ok()?;
                Some((metadata.dev(), metadata.ino()))
            };
            (self.resolve_paths(), folders.map(identity).collect())
        });
        job.await
    }

    /// Returns the watched paths and the targets of their symbolic links. This is done once per
    /// watcher and not per event, because a folder may also contain a file that changes constantly,
    /// such as the audit log.
    fn resolve_paths(&self) -> BTreeSet<PathBuf> {
        let dynamic = self.dynamic.iter().flat_map(|dynamic| dynamic());
        let mut paths: BTreeSet<PathBuf> = self.fixed.iter().cloned().chain(dynamic).collect();
        let canonical = paths.iter().filter_map(|path| path.canonicalize().ok());
        let canonical: Vec<PathBuf> = canonical.collect();
        paths.extend(canonical);
        paths
    }

    /// Returns the folders to watch. A file is watched through its parent, because it is often
    /// replaced by renaming. A folder is watched recursively.
    fn folders(&self) -> BTreeMap<PathBuf, RecursiveMode> {
        let mut folders = BTreeMap::new();
        for watched in self.resolve_paths() {
            if watched.is_dir() {
                folders.insert(watched, RecursiveMode::Recursive);
            } else if let Some(parent) = watched.parent() {
                let parent = if parent.as_os_str().is_empty() {
                    PathBuf::from(".")
                } else {
                    parent.to_owned()
                };
                // A folder that is itself in the list stays recursive.
                folders.entry(parent).or_insert(RecursiveMode::NonRecursive);
            }
        }
        folders
    }
}

fn is_relevant(event: &notify::Event, paths: &BTreeSet<PathBuf>) -> bool {
    use notify::EventKind;
    // Ignore reads, or each reload would trigger another.
    if matches!(event.kind, EventKind::Access(_)) {
        return false;
    }
    let mut changed = event.paths.iter();
    changed.any(|changed| paths.iter().any(|watched| affects_path(changed, watched)))
}

/// Returns whether `changed` is `watched`, a non-hidden file below it, or the symbolic link with
/// which container platforms replace all files of a folder at once.
fn affects_path(changed: &Path, watched: &Path) -> bool {
    let changed = changed.strip_prefix("./").unwrap_or(changed);
    let name = changed.file_name().unwrap_or_default().to_string_lossy();
    let swapped = name == "..data" && changed.parent() == watched.parent();
    let visible = |part: &OsStr| !part.as_encoded_bytes().starts_with(b".") || part == "..data";
    let inside = changed
        .strip_prefix(watched)
        .is_ok_and(|below| below.iter().all(visible));
    changed == watched || swapped || inside
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn reloader(file: &Path) -> (Reloader, Arc<AtomicUsize>, Metrics) {
        let metrics = Metrics::new(1).unwrap();
        let mut reloader = Reloader::new(&metrics);
        let count = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&count);
        let path = file.to_owned();
        reloader.add("test", [file.to_owned()], move || {
            counter.fetch_add(1, Ordering::SeqCst);
            match std::fs::read_to_string(&path) {
                Ok(text) if text == "good" => Ok(()),
                other => Err(format!("{other:?}").into()),
            }
        });
        (reloader, count, metrics)
    }

    fn watch(reloader: &Reloader) -> (Arc<Notify>, Supervisor) {
        let changed = Arc::default();
        let tasks = Supervisor::new(&reloader.metrics).unwrap();
        reloader.watch(&changed, &tasks).unwrap();
        (changed, tasks)
    }

    async fn expect_event(changed: &Notify) {
        timeout(Duration::from_secs(60), changed.notified())
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn restarted_watcher_reports_a_change_and_watches_again() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("f");
        let (reloader, _, _) = reloader(&file);
        let (changed, tasks) = watch(&reloader);

        tasks.inject_panic("file_watcher");
        expect_event(&changed).await;

        std::fs::write(&file, "good").unwrap();
        expect_event(&changed).await;
    }

    #[test]
    fn invalid_file_shows_in_metric_until_fixed() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("f");
        std::fs::write(&file, "bad").unwrap();
        let (reloader, _, metrics) = reloader(&file);
        assert_eq!(metrics.reload_success.get(), 1);
        assert!(!reloader.reload());
        assert_eq!(metrics.reload_success.get(), 0);
        std::fs::write(&file, "good").unwrap();
        assert!(reloader.reload());
        assert_eq!(metrics.reload_success.get(), 1);
    }

    #[tokio::test]
    async fn detects_replaced_and_new_files() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("f");
        let folder = dir.path().join("services");
        std::fs::write(&file, "good").unwrap();
        std::fs::create_dir(&folder).unwrap();
        let (mut reloader, _, _) = reloader(&file);
        reloader.add("folder", [folder.clone()], || Ok(()));
        let (changed, _) = watch(&reloader);

        let new = dir.path().join("f.new");
        std::fs::write(&new, "good").unwrap();
        std::fs::rename(&new, &file).unwrap();
        expect_event(&changed).await;

        std::fs::write(folder.join("one.json"), "{}").unwrap();
        expect_event(&changed).await;
    }

    #[tokio::test]
    async fn detects_files_in_existing_and_new_subfolders() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("services");
        std::fs::create_dir_all(folder.join("old/deeper")).unwrap();
        let (mut reloader, _, _) = reloader(&dir.path().join("f"));
        reloader.add("folder", [folder.clone()], || Ok(()));
        let (changed, _) = watch(&reloader);
        std::fs::write(folder.join("old/deeper/one.json"), "{}").unwrap();
        expect_event(&changed).await;
        std::fs::create_dir(folder.join("new")).unwrap();
        expect_event(&changed).await;
        std::fs::write(folder.join("new/two.json"), "{}").unwrap();
        expect_event(&changed).await;
    }

    #[tokio::test]
    async fn detects_files_in_recreated_folder() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("below/services");
        std::fs::create_dir_all(&folder).unwrap();
        let (mut reloader, _, _) = reloader(&dir.path().join("f"));
        reloader.add("folder", [folder.clone()], || Ok(()));
        let (changed, _) = watch(&reloader);
        std::fs::remove_dir_all(dir.path().join("below")).unwrap();
        expect_event(&changed).await;
        std::fs::create_dir_all(&folder).unwrap();
        expect_event(&changed).await;
        std::fs::write(folder.join("one.json"), "{}").unwrap();
        expect_event(&changed).await;
    }

    #[tokio::test]
    async fn watches_file_added_by_reload() {
        let dir = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| dir.path().join(name));
        let dynamic = Arc::new(Mutex::new(first.clone()));
        let (mut reloader, _, _) = reloader(&dir.path().join("f"));
        let current = Arc::clone(&dynamic);
        reloader.watch_dynamic(move || vec![current.lock().unwrap().clone()]);
        let (changed, _) = watch(&reloader);
        std::fs::write(&first, "1").unwrap();
        expect_event(&changed).await;
        *dynamic.lock().unwrap() = second.clone();
        // Switching the watcher to the other file also sends an event.
        expect_event(&changed).await;
        std::fs::write(&second, "2").unwrap();
        expect_event(&changed).await;
    }

    #[test]
    fn ignores_reads_and_unrelated_files() {
        use notify::event::{AccessKind, EventKind, ModifyKind};
        let watched = BTreeSet::from([PathBuf::from("/d/file"), PathBuf::from("/d/folder")]);
        let event = |kind, path: &str| notify::Event::new(kind).add_path(path.into());
        let modify = EventKind::Modify(ModifyKind::Any);
        assert!(is_relevant(&event(modify, "/d/file"), &watched));
        assert!(is_relevant(&event(modify, "/d/folder/x.json"), &watched));
        assert!(!is_relevant(
            &event(modify, "/d/folder/.x.json.swp"),
            &watched
        ));
        assert!(!is_relevant(&event(modify, "/d/other"), &watched));
        assert!(is_relevant(
            &event(modify, "/d/folder/a/b/x.json"),
            &watched
        ));
        assert!(!is_relevant(
            &event(modify, "/d/folder/.git/x.json"),
            &watched
        ));
        assert!(is_relevant(&event(modify, "/d/..data"), &watched));
        assert!(is_relevant(&event(modify, "/d/folder/..data"), &watched));
        assert!(!is_relevant(&event(modify, "/e/..data"), &watched));
        let access = EventKind::Access(AccessKind::Any);
        assert!(!is_relevant(&event(access, "/d/file"), &watched));
    }
}
