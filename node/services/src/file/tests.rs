//! Tests of loading and reloading a definitions folder.

use super::*;
use crate::backup::load_with_backup;
use crate::registry::ServiceRegistry;
use crate::stored::StoredDefinition;
use crate::testing::default_names;
use castor_util::mass_removal::REMOVAL_WINDOW;

fn write(folder: &Path, name: &str, id: i64) {
    let text = format!(
        "{{\n\"@class\": \"org.apereo.cas.services.RegexRegisteredService\",\n\
         \"id\": {id}, \"name\": \"n{id}\", \"serviceId\": \"https://{id}\"}}"
    );
    std::fs::write(folder.join(name), text).unwrap();
}

#[test]
fn broken_file_does_not_affect_others() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("sub")).unwrap();
    write(dir.path(), "a-1.json", 1);
    write(dir.path(), "sub/b-2.json", 2);
    std::fs::write(dir.path().join("notes.txt"), "not a definition").unwrap();
    std::fs::write(dir.path().join(".a-1.json.swp"), "not one either").unwrap();
    let folder = ServiceFolder::open(dir.path().to_owned(), default_names()).unwrap();
    let registry = folder.registry();
    assert_eq!(registry.snapshot().len(), 2);

    std::fs::write(dir.path().join("c-3.json"), "{\n\"id\": 3,,\n}").unwrap();
    let error = folder.reload().unwrap_err().to_string();
    assert!(error.contains("c-3.json: line 2"), "{error}");
    assert!(
        error.contains("c-3.json: Castor cannot tell which URLs"),
        "{error}"
    );
    assert_eq!(registry.snapshot().valid_count(), 2);

    write(dir.path(), "c-3.json", 2);
    let error = folder.reload().unwrap_err().to_string();
    assert!(error.contains("c-3.json: id 2 is also used by"), "{error}");
    assert!(registry.find("https://2").is_some());

    write(dir.path(), "c-3.json", 3);
    assert_eq!(folder.reload(), Ok(3));
    assert!(registry.find("https://3").is_some());
}

#[test]
fn binary_and_oversized_files_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("a.json"), [0xff, 0xfe, 0]).unwrap();
    std::fs::write(
        dir.path().join("b.json"),
        vec![b' '; json::MAX_DEFINITION_BYTES + 10],
    )
    .unwrap();
    std::fs::create_dir(dir.path().join("c.json")).unwrap();
    std::os::unix::fs::symlink(dir.path(), dir.path().join("d.json")).unwrap();
    let problems = load(dir.path(), &default_names()).unwrap().problems;
    let error = DefinitionLoadError { problems }.to_string();
    assert!(error.contains("a.json: it is truncated or"), "{error}");
    assert!(
        error.contains("b.json: line 1: the file is larger"),
        "{error}"
    );
    assert!(error.contains("d.json: is not a file"), "{error}");
    assert!(load(Path::new("/nonexistent"), &default_names()).is_err());
}

#[test]
fn warns_of_duplicate_patterns_and_misnamed_files() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, id: i64, order: i32| {
        let text = format!(
            "{{\"@class\": \"org.apereo.cas.services.CasRegisteredService\", \"id\": {id}, \
             \"name\": \"n\", \"serviceId\": \"^https://a/.*\", \"evaluationOrder\": {order}}}"
        );
        std::fs::write(dir.path().join(name), text).unwrap();
    };
    write("App-1.json", 1, 9);
    write("App-2.json", 2, 3);
    write("App-7.json", 3, 20);
    let loaded = load(dir.path(), &default_names()).unwrap();
    let messages: Vec<String> = loaded.warnings.iter().map(ToString::to_string).collect();
    let messages = messages.join("\n");
    let unused_warning =
        "is never used: the definition with id 2 has the same serviceId and comes first";
    assert!(
        messages.contains(&format!("App-1.json: {unused_warning}")),
        "{messages}"
    );
    assert!(
        messages.contains(&format!("App-7.json: {unused_warning}")),
        "{messages}"
    );
    assert!(
        messages.contains("App-7.json: the number in the file name differs"),
        "{messages}"
    );
    assert!(!messages.contains("App-2.json"), "{messages}");
}

#[test]
fn warning_is_logged_once() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str| {
        let text = format!(
            r#"{{"@class": "org.apereo.cas.services.OidcRegisteredService", "id": 1, "name": "{name}", "clientId": "app",
            "serviceId": "https://app.example.org/cb"}}"#
        );
        std::fs::write(dir.path().join(format!("{name}-1.json")), text).unwrap();
    };
    write("App");
    let folder = ServiceFolder::open(dir.path().to_owned(), default_names()).unwrap();
    let warnings = load(dir.path(), &default_names()).unwrap().warnings;
    assert!(warnings[0].to_string().contains("clientSecret"));
    assert_eq!(folder.unlogged_warnings(&warnings), [""; 0]);
    assert_eq!(folder.unlogged_warnings(&[]), [""; 0]);
    assert_eq!(
        folder.unlogged_warnings(&warnings).len(),
        1,
        "a warning that reappears is logged again"
    );
}

#[test]
fn public_key_is_loaded_with_definition() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key.pem");
    let text = format!(
        "{{\"@class\": \"org.apereo.cas.services.CasRegisteredService\", \"id\": 1, \
         \"name\": \"n\", \"serviceId\": \"x\",\n\"publicKey\": {{\n\"location\": \"file:{}\"}},\n\
         \"usernameAttributeProvider\": {{\"@class\": \"org.apereo.cas.services.\
         DefaultRegisteredServiceUsernameProvider\", \"encryptUsername\": true}}}}",
        key.display()
    );
    std::fs::write(dir.path().join("n-1.json"), text).unwrap();
    let errors = || {
        let problems = load(dir.path(), &default_names()).unwrap().problems;
        DefinitionLoadError { problems }.to_string()
    };
    let error = errors();
    assert!(
        error.contains("n-1.json: line 3, key `publicKey.location`"),
        "{error}"
    );
    assert!(error.contains("key.pem: cannot read the file"), "{error}");
    std::fs::write(&key, "-----BEGIN NOTHING-----").unwrap();
    let error = errors();
    assert!(error.contains("truncated or damaged"), "{error}");
}

fn testdata(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("testdata")
        .join(name)
}

#[test]
fn real_world_definitions_load() {
    let loaded = load(&testdata("definitions"), &default_names()).unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(loaded.services.len(), 15);
    let messages: Vec<String> = loaded.warnings.iter().map(ToString::to_string).collect();
    let wiki = messages
        .iter()
        .filter(|message| message.contains("Wiki-2004.json"));
    let portal = messages
        .iter()
        .filter(|message| message.contains("Portal-100.json"));
    let erp = messages
        .iter()
        .filter(|message| message.contains("Erp-1128.json"));
    assert_eq!((wiki.count(), portal.count(), erp.count()), (1, 0, 2));
    assert_eq!(messages.len(), 3, "{messages:?}");
    let registry = ServiceRegistry::new(loaded.into_snapshot());
    for (url, id) in [
        ("https://portal.example.edu/login?x=1", Some(100)),
        ("https://library.example.edu/search", Some(1010)),
        ("https://physics.example.edu/lab", Some(2001)),
        // The department's definition excludes its public pages.
        ("https://physics.example.edu/public/x", Some(9000)),
        ("https://STAGING.example.edu/APP", Some(8000)),
        ("https://staging.example.edu/app/", Some(9000)),
        ("imaps://mail.example.edu:993", Some(2003)),
        ("https://wiki.example.edu/Start", Some(2004)),
        ("http://wiki.example.edu/Start", None),
        ("https://example.edu.evil.org/", None),
    ] {
        assert_eq!(registry.find(url).map(|s| s.id), id, "{url}");
    }
    let provider = registry.service_provider("https://wiki.example.edu/shibboleth", &[]);
    assert_eq!(provider.unwrap().id, 1125);
    let clients = ["grafana", "erp", "hub"].map(|id| registry.client(id).unwrap().id);
    assert_eq!(clients, [1127, 1128, 1129]);
}

#[test]
fn older_definition_keeps_duplicate_client_id() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, class: &str, id: u32, extra: &str| {
        let text = format!(
            r#"{{"@class": "org.apereo.cas.services.{class}", "id": {id}, "name": "n", "clientSecret": "s", {extra}
            "serviceId": "https://{name}.edu/cb"}}"#
        );
        std::fs::write(folder.path().join(format!("{name}.json")), text).unwrap();
    };
    let (oidc_class, client_id_member) = ("OidcRegisteredService", r#""clientId": "app","#);
    write("b", oidc_class, 8, client_id_member);
    write("c", oidc_class, 7, client_id_member);
    let scan = scan_folder(folder.path());
    let errors = |file: &DefinitionFile| {
        file.report
            .errors
            .first()
            .map(|error| error.message.clone())
    };
    let errors: Vec<Option<String>> = scan.files.iter().map(errors).collect();
    let message = errors[0].as_ref().unwrap();
    assert!(message.contains("clientId app is also used by") && message.contains("c.json"));
    assert_eq!(errors[1], None);
    let load_client = || {
        load(folder.path(), &default_names())
            .unwrap()
            .into_snapshot()
            .client("app")
            .cloned()
    };
    assert_eq!(load_client().unwrap().id, 7);
    // An error in the older definition does not hand the client id to the newer one.
    write(
        "c",
        oidc_class,
        7,
        r#""clientId": "app", "encryptIdToken": true,"#,
    );
    assert_eq!(load_client().unwrap().status, DefinitionStatus::Rejected);
    // A client never takes the id from a service of another protocol.
    write("c", oidc_class, 8, r#""clientId": "c","#);
    write("d", "CasRegisteredService", 8, "");
    let snapshot = load(folder.path(), &default_names())
        .unwrap()
        .into_snapshot();
    assert_eq!(
        snapshot
            .definition_for("https://d.edu/cb", None)
            .unwrap()
            .id,
        8
    );
}

#[test]
fn client_without_redirect_uris_disables_only_itself() {
    let fixture = CatchAllFixture::new();
    for service_id_member in ["", r#", "serviceId": "^https://a(""#] {
        let text = format!("{{{CLASS}, \"id\": 9, \"clientId\": \"a\"{service_id_member}}}");
        let text = text.replace(".CasReg", ".OidcReg");
        assert_eq!(
            fixture.write_and_reload("client-9.json", &text),
            [true; 3],
            "{service_id_member}"
        );
    }
}

#[test]
fn invalid_definitions_are_rejected_with_reason() {
    let scan = scan_folder(&testdata("refused"));
    assert!(!scan.is_valid());
    let mut messages: Vec<String> = Vec::new();
    for file in &scan.files {
        let name = file.path.file_name().unwrap().to_string_lossy();
        let errors = file.report.errors.iter();
        messages.extend(errors.map(|diagnostic| format!("{name}: {diagnostic}")));
    }
    let expected = [
        "Broken-2.json: line 3: `\\.` is not an escape",
        "Contradictory-5.json: line 3, key `serviceId`: unclosed group",
        "Contradictory-5.json: line 8, key `multifactorPolicy.multifactorAuthenticationProviders`",
        "Contradictory-5.json: line 13, key `accessStrategy.endingDateTime`: is before",
        "Duplicate-4.json: id 4 is also used by",
        "Groovy-1.json: line 8, key `attributeReleasePolicy.allowedAttributes`: attribute uid",
        "Groovy-1.json: line 14, key `accessStrategy.@class`: GroovyRegistered",
        "ServiceProvider-3.json: line 7, key `skipValidatingAuthnRequest`: is not supported: requests are always verified",
    ];
    for (messages, expected) in messages.iter().zip(expected) {
        assert!(messages.starts_with(expected), "{messages}\n{expected}");
    }
    assert_eq!(messages.len(), expected.len(), "{messages:#?}");
    let broken = &scan.files[0];
    assert_eq!(broken.outline.id, None);
    let refused = scan.files.iter().find(|f| f.outline.id == Some(5));
    assert_eq!(refused.unwrap().outline.name.as_deref(), Some("Never"));
}

/// A folder with a catch-all definition, evaluated after those that a test adds.
struct CatchAllFixture {
    dir: tempfile::TempDir,
    folder: ServiceFolder,
}

const CATCH_ALL: &str = r#""id": 9, "evaluationOrder": 99, "serviceId": "^https://.*""#;
const RESTRICTED: &str =
    r#""id": 1, "evaluationOrder": 1, "serviceId": "^https://secret\\.edu/.*""#;

impl CatchAllFixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let text = format!("{{{CLASS}, {CATCH_ALL}}}");
        std::fs::write(dir.path().join("wide-9.json"), text).unwrap();
        let folder = ServiceFolder::open(dir.path().to_owned(), default_names()).unwrap();
        Self { dir, folder }
    }

    /// Writes a file, reloads the folder, and returns `allowed_hosts`.
    fn write_and_reload(&self, name: &str, text: &str) -> [bool; 3] {
        std::fs::write(self.dir.path().join(name), text).unwrap();
        let _ = self.folder.reload();
        self.allowed_hosts()
    }

    /// Returns whether each of three hosts is allowed: the restricted one, an arbitrary one, and
    /// one with its own definition.
    fn allowed_hosts(&self) -> [bool; 3] {
        allowed_hosts(&self.folder.registry())
    }

    /// Like `allowed_hosts`, on a freshly started node.
    fn after_restart(&self) -> [bool; 3] {
        let folder = ServiceFolder::open(self.dir.path().to_owned(), default_names()).unwrap();
        allowed_hosts(&folder.registry())
    }
}

const CLASS: &str = r#""@class": "org.apereo.cas.services.CasRegisteredService", "name": "n""#;

fn allowed_hosts(registry: &ServiceRegistry) -> [bool; 3] {
    let headers = http::HeaderMap::new();
    let request = crate::testing::request_at(0, &headers);
    let hosts = ["secret.edu", "other.edu", "own.edu"];
    hosts.map(|host| {
        let found = registry.definition_for(&format!("https://{host}/x"), None);
        found.is_ok_and(|service| service.allows_request(&request))
    })
}

#[test]
fn invalid_definition_does_not_fall_through_to_catch_all() {
    let own = format!(
        r#"{{{CLASS}, "id": 2, "evaluationOrder": 50, "serviceId": "^https://own\\.edu/.*"}}"#
    );
    for (text, expected) in [
        (format!("{{{CLASS}, {RESTRICTED}}}"), [true, true, true]),
        (
            format!("{{{CLASS}, {RESTRICTED}, \"logoutType\": \"LOUD\"}}"),
            [false, true, true],
        ),
        (format!("{{{CLASS}, {RESTRICTED}, ]}}"), [false, true, true]),
        (
            format!("{{{CLASS}, {RESTRICTED}}}").replace("\\\\", "\\"),
            [false, true, true],
        ),
        (
            format!("{{{CLASS}, {RESTRICTED}}}").replace(".CasReg", ".OidcReg"),
            [false, true, true],
        ),
        (
            format!("{{{CLASS}, {RESTRICTED}}}").replace("\"id\": 1,", "\"id\": 9,"),
            [false, true, true],
        ),
        // The URLs of these two cannot be determined.
        (format!("{{{CLASS}, \"id\": 1}}"), [false, false, true]),
        (String::new(), [false, false, true]),
    ] {
        let fixture = CatchAllFixture::new();
        std::fs::write(fixture.dir.path().join("own-2.json"), &own).unwrap();
        assert_eq!(
            fixture.write_and_reload("secret-1.json", &text),
            expected,
            "{text}"
        );
        assert_eq!(fixture.after_restart(), expected, "{text}");
        // Once there is a last valid version, its URLs are used.
        fixture.write_and_reload("secret-1.json", &format!("{{{CLASS}, {RESTRICTED}}}"));
        let with_history = fixture.write_and_reload("secret-1.json", &text);
        assert_eq!(with_history, [expected[0], true, true], "{text}");
        assert_eq!(
            fixture.write_and_reload("secret-1.json", &text),
            with_history,
            "second reload: {text}"
        );
        std::fs::remove_file(fixture.dir.path().join("secret-1.json")).unwrap();
        fixture.folder.reload().unwrap();
        assert_eq!(fixture.allowed_hosts(), [true; 3]);
    }
}

#[test]
fn missing_folder_changes_nothing() {
    let fixture = CatchAllFixture::new();
    let path = fixture.dir.path();
    let elsewhere = path.with_extension("away");
    std::fs::rename(path, &elsewhere).unwrap();
    let error = fixture.folder.reload().unwrap_err().to_string();
    assert!(error.contains("cannot read the folder"), "{error}");
    assert_eq!(fixture.allowed_hosts(), [true; 3]);
    std::fs::rename(&elsewhere, path).unwrap();
}

#[test]
fn duplicate_id_disables_the_copy() {
    let fixture = CatchAllFixture::new();
    let text = format!("{{{CLASS}, {RESTRICTED}}}");
    fixture.write_and_reload("app-1.json", &text);
    // The copy is sorted before the original.
    let copy = fixture.write_and_reload("app (copy).json", &text);
    assert_eq!(copy, [true; 3]);
    let error = fixture.folder.reload().unwrap_err().to_string();
    assert!(
        error.contains("app (copy).json: id 1 is also used"),
        "{error}"
    );
}

#[test]
fn stored_definition_overrides_only_fallback_file() {
    for (order, winner) in [
        (0, "file"),
        (FALLBACK_ORDER - 1, "file"),
        (FALLBACK_ORDER, "stored"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let text = |host: &str| {
            format!(
                r#"{{{CLASS}, "id": 7, "evaluationOrder": {order}, "serviceId": "^https://{host}\\.edu/.*"}}"#
            )
        };
        std::fs::write(dir.path().join("n-7.json"), text("file")).unwrap();
        let folder = ServiceFolder::open(dir.path().to_owned(), default_names()).unwrap();
        assert_eq!(folder.files().contains_key(&7), winner == "file");
        folder.set_stored(vec![StoredDefinition {
            key: "7".to_owned(),
            text: text("stored").into(),
        }]);
        assert_eq!(folder.reload(), Ok(1));
        let found = folder.registry().find(&format!("https://{winner}.edu/"));
        assert!(
            found.is_some(),
            "{order}: expected the {winner} definition to apply"
        );
        folder.set_stored(Vec::new());
        folder.reload().unwrap();
        assert!(folder.registry().find("https://file.edu/").is_some());
    }
}

/// A backed-up folder with the definitions `app-1.json`, `app-2.json` and so on.
struct BackupFixture {
    dir: tempfile::TempDir,
    folder: ServiceFolder,
}

impl BackupFixture {
    fn new(count: i64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("services")).unwrap();
        create_files(&dir.path().join("services"), 1..=count);
        let folder = ServiceFolder::open(dir.path().join("services"), default_names()).unwrap();
        let this = Self { dir, folder };
        this.folder.enable_backup(&this.dir.path().join("state"));
        this
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("services")
    }

    fn create(&self, ids: std::ops::RangeInclusive<i64>) -> Vec<i64> {
        create_files(&self.path(), ids);
        self.reload()
    }

    fn remove(&self, ids: std::ops::RangeInclusive<i64>) -> Vec<i64> {
        for number in ids {
            std::fs::remove_file(self.path().join(format!("app-{number}.json"))).unwrap();
        }
        self.reload()
    }

    /// Reloads the folder, and returns the ids of the active services.
    fn reload(&self) -> Vec<i64> {
        self.folder.reload().unwrap();
        active_ids(&self.folder)
    }

    /// Returns the ids of the active services on a freshly started node.
    fn after_restart(&self) -> Vec<i64> {
        let folder = ServiceFolder::open(self.path(), default_names()).unwrap();
        folder.enable_backup(&self.dir.path().join("state"));
        assert_eq!(folder.missing().files, self.folder.missing().files);
        let result = load_with_backup(
            &self.path(),
            &self.dir.path().join("state"),
            Vec::new(),
            &default_names(),
        );
        let (loaded, missing) = result.unwrap();
        assert_eq!(
            missing.unwrap(),
            self.folder.missing(),
            "commands report the same missing definitions"
        );
        assert_eq!(loaded.services.len(), active_ids(&folder).len());
        active_ids(&folder)
    }
}

fn create_files(path: &Path, ids: std::ops::RangeInclusive<i64>) {
    ids.for_each(|number| write(path, &format!("app-{number}.json"), number));
}

fn active_ids(folder: &ServiceFolder) -> Vec<i64> {
    let snapshot = folder.registry().snapshot();
    let mut ids: Vec<i64> = snapshot.iter().map(|service| service.id).collect();
    ids.sort_unstable();
    ids
}

fn id_ranges(ranges: &[std::ops::RangeInclusive<i64>]) -> Vec<i64> {
    ranges.iter().cloned().flatten().collect()
}

#[tokio::test(start_paused = true)]
async fn mass_removal_needs_confirmation() {
    let fixture = BackupFixture::new(12);
    assert_eq!(
        fixture.remove(1..=1),
        id_ranges(&[2..=12]),
        "a single removal applies immediately"
    );
    assert_eq!(
        fixture.remove(2..=7),
        id_ranges(&[2..=12]),
        "a bulk removal is deferred"
    );
    let missing = fixture.folder.missing();
    assert_eq!((missing.files.len(), missing.total), (6, 11));
    tokio::time::advance(REMOVAL_WINDOW).await;
    assert_eq!(
        fixture.remove(8..=8),
        id_ranges(&[2..=7, 9..=12]),
        "a further single removal still applies"
    );
    assert_eq!(fixture.after_restart(), id_ranges(&[2..=7, 9..=12]));
    fixture.folder.forget_missing().unwrap();
    assert_eq!(fixture.reload(), id_ranges(&[9..=12]));
    assert_eq!(fixture.after_restart(), id_ranges(&[9..=12]));

    // Simulate a failed copy, a missing mount and a deleted folder.
    assert_eq!(fixture.remove(9..=12), id_ranges(&[9..=12]));
    std::fs::remove_dir(fixture.path()).unwrap();
    assert!(fixture.folder.reload().is_err());
    assert_eq!(active_ids(&fixture.folder), id_ranges(&[9..=12]));
    std::fs::create_dir(fixture.path()).unwrap();
    assert_eq!(fixture.reload(), id_ranges(&[9..=12]));
}

#[tokio::test(start_paused = true)]
async fn applied_deletion_is_not_reverted() {
    let fixture = BackupFixture::new(15);
    let step = REMOVAL_WINDOW / 6;
    for number in 1..=15 {
        let active = fixture.remove(number..=number);
        // From the sixth removal within the window, definitions are treated as missing.
        assert_eq!(active, id_ranges(&[(number + 1).min(6)..=15]), "{number}");
        assert_eq!(
            fixture.after_restart(),
            active,
            "a restart must not change the active services"
        );
        tokio::time::advance(step).await;
    }
    assert_eq!(fixture.folder.missing().files.len(), 10);
    fixture.folder.forget_missing().unwrap();
    assert!(fixture.reload().is_empty());

    let small = BackupFixture::new(4);
    for number in 1..=4 {
        let active = small.remove(number..=number);
        assert_eq!(active, id_ranges(&[(number + 1).min(4)..=4]), "{number}");
        assert_eq!(small.after_restart(), active);
        tokio::time::advance(step).await;
    }

    small.create(1..=4);
    for number in 1..=4 {
        tokio::time::advance(REMOVAL_WINDOW).await;
        let active = small.remove(number..=number);
        assert_eq!(
            active,
            id_ranges(&[number + 1..=4]),
            "deletions in separate windows all apply"
        );
    }
}

#[test]
fn restored_file_keeps_other_missing_definitions_active() {
    for count in [2, 4, 15] {
        let fixture = BackupFixture::new(count);
        let all = id_ranges(&[1..=count]);
        assert_eq!(fixture.remove(1..=count), all);
        for restored in 1..=count {
            assert_eq!(
                fixture.create(restored..=restored),
                all,
                "{restored} of {count}"
            );
            assert_eq!(fixture.after_restart(), all);
            let missing = usize::try_from(count - restored).unwrap();
            assert_eq!(fixture.folder.missing().files.len(), missing);
        }
    }
}

#[test]
fn missing_definitions_survive_unreadable_subfolder() {
    let fixture = BackupFixture::new(1);
    let subfolder = fixture.path().join("below");
    std::fs::create_dir(&subfolder).unwrap();
    create_files(&subfolder, 2..=9);
    assert_eq!(fixture.reload().len(), 9);
    std::fs::remove_dir_all(&subfolder).unwrap();
    assert_eq!(fixture.reload().len(), 9);
    // Exceed the depth limit.
    let deep: PathBuf = std::iter::repeat_n("x", MAX_DEPTH).collect();
    std::fs::create_dir_all(subfolder.join(deep)).unwrap();
    assert!(fixture.folder.reload().is_err());
    assert_eq!(active_ids(&fixture.folder).len(), 9);
    std::fs::remove_dir_all(&subfolder).unwrap();
    assert_eq!(fixture.reload().len(), 9);
    assert_eq!(fixture.folder.missing().files.len(), 8);
}

#[test]
fn missing_definitions_survive_restart() {
    let dir = tempfile::tempdir().unwrap();
    let [path, state] = ["services", "state"].map(|name| dir.path().join(name));
    std::fs::create_dir_all(path.join("below")).unwrap();
    let names = ["app-1.json", "below/app-2.json", "app-3.json"];
    let populate = || {
        let numbered = names.iter().zip(1..);
        numbered.for_each(|(name, number)| write(&path, name, number));
    };
    let start = || {
        let folder = ServiceFolder::open(path.clone(), default_names()).unwrap();
        folder.enable_backup(&state);
        (folder.registry().snapshot().valid_count(), folder)
    };
    populate();
    assert_eq!(start().0, 3);
    let remove = |name: &str| std::fs::remove_file(path.join(name)).unwrap();
    names.into_iter().for_each(remove);
    let (active, folder) = start();
    assert_eq!((active, folder.missing().files.len()), (3, 3));
    assert_eq!(start().0, 3, "missing definitions survive a second restart");

    // Delete one file while the node is stopped.
    populate();
    assert_eq!(start().1.missing().files.len(), 0);
    remove(names[1]);
    let (active, folder) = start();
    assert_eq!((active, folder.missing().files.len()), (2, 0));
    names[..1]
        .iter()
        .chain(&names[2..])
        .for_each(|name| remove(name));
    assert_eq!(folder.reload(), Ok(2));
    assert_eq!(folder.forget_missing(), Ok(0));
    assert_eq!(start().0, 0, "a confirmed removal survives a restart");
}

#[test]
fn deleting_last_definition_differs_from_lost_mount() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("services");
    let populate = || {
        std::fs::create_dir(&path).unwrap();
        write(&path, "app-1.json", 1);
    };
    populate();
    let folder = ServiceFolder::open(path.clone(), default_names()).unwrap();
    std::fs::rename(&path, dir.path().join("away")).unwrap();
    std::fs::create_dir(&path).unwrap();
    assert_eq!(folder.reload(), Ok(1));
    assert_eq!(
        folder.reload(),
        Ok(1),
        "the missing definition survives another reload"
    );
    std::fs::remove_dir(&path).unwrap();
    populate();
    assert_eq!(folder.reload(), Ok(1));
    std::fs::remove_file(path.join("app-1.json")).unwrap();
    assert_eq!(folder.reload(), Ok(0));
}

#[test]
fn definition_moved_to_cluster_is_not_missing() {
    let dir = tempfile::tempdir().unwrap();
    let name = |number: i64| dir.path().join(format!("app-{number}.json"));
    (1..=8).for_each(|number| write(dir.path(), &format!("app-{number}.json"), number));
    let folder = ServiceFolder::open(dir.path().to_owned(), default_names()).unwrap();
    let stored = |number: i64| StoredDefinition {
        key: number.to_string(),
        text: std::fs::read_to_string(name(number)).unwrap().into(),
    };
    folder.set_stored((1..=8).map(stored).collect());
    folder.reload().unwrap();
    (1..=8).for_each(|number| std::fs::remove_file(name(number)).unwrap());
    assert_eq!(folder.reload(), Ok(8));
    assert_eq!(folder.missing().files.len(), 0);
    folder.set_stored(Vec::new());
    assert_eq!(
        folder.reload(),
        Ok(0),
        "deleting stored definitions applies immediately"
    );
}

#[test]
fn unreadable_file_keeps_last_valid_version() {
    let fixture = CatchAllFixture::new();
    let text = format!("{{{CLASS}, {RESTRICTED}}}");
    assert_eq!(fixture.write_and_reload("secret-1.json", &text), [true; 3]);
    let path = fixture.dir.path().join("secret-1.json");
    std::fs::remove_file(&path).unwrap();
    std::os::unix::fs::symlink("/not/mounted", &path).unwrap();
    let error = fixture.folder.reload().unwrap_err().to_string();
    assert!(error.contains("cannot read the file"), "{error}");
    assert_eq!(fixture.allowed_hosts(), [true; 3]);
}

#[test]
fn missing_definitions_survive_failed_backup() {
    let fixture = BackupFixture::new(12);
    let state = fixture.dir.path().join("state");
    let backup = std::fs::read_dir(&state).unwrap().next().unwrap();
    let backup = backup.unwrap().path();
    // A directory at this path makes the copy fail.
    std::fs::create_dir(backup.join("app-13.json")).unwrap();
    fixture.create(13..=13);
    fixture.remove(1..=10);
    assert_eq!(fixture.after_restart().len(), 13);

    let list = backup.join(".missing");
    std::fs::remove_file(&list).unwrap();
    std::fs::create_dir(&list).unwrap();
    let (_, missing) =
        load_with_backup(&fixture.path(), &state, Vec::new(), &default_names()).unwrap();
    assert!(missing.is_err(), "expected a read error: {missing:?}");
}
