//! Tests of folders with and without mistakes.

use super::*;
use crate::copies::load_in_force;
use castor_util::lists::AT_ONCE;

fn write(folder: &Path, name: &str, id: i64) {
    let text = format!(
        "{{\n\"@class\": \"org.apereo.cas.services.RegexRegisteredService\",\n\
         \"id\": {id}, \"name\": \"n{id}\", \"serviceId\": \"https://{id}\"}}"
    );
    std::fs::write(folder.join(name), text).unwrap();
}

#[test]
fn a_broken_file_costs_itself() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("sub")).unwrap();
    write(dir.path(), "a-1.json", 1);
    write(dir.path(), "sub/b-2.json", 2);
    std::fs::write(dir.path().join("notes.txt"), "not a definition").unwrap();
    std::fs::write(dir.path().join(".a-1.json.swp"), "not one either").unwrap();
    let folder = ServiceFolder::open(dir.path().to_owned()).unwrap();
    let registry = folder.registry();
    assert_eq!(registry.snapshot().len(), 2);

    std::fs::write(dir.path().join("c-3.json"), "{\n\"id\": 3,,\n}").unwrap();
    let error = folder.reload().unwrap_err().to_string();
    assert!(error.contains("c-3.json: line 2"), "{error}");
    assert!(
        error.contains("c-3.json: Castor cannot tell which URLs"),
        "{error}"
    );
    assert_eq!(registry.snapshot().in_force(), 2);

    write(dir.path(), "c-3.json", 2);
    let error = folder.reload().unwrap_err().to_string();
    assert!(error.contains("c-3.json: id 2 is also used by"), "{error}");
    assert!(registry.find("https://2").is_some());

    write(dir.path(), "c-3.json", 3);
    assert_eq!(folder.reload(), Ok(3));
    assert!(registry.find("https://3").is_some());
}

#[test]
fn what_is_not_text_or_too_large_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("a.json"), [0xff, 0xfe, 0]).unwrap();
    std::fs::write(dir.path().join("b.json"), vec![b' '; json::TEXT_MAX + 10]).unwrap();
    std::fs::create_dir(dir.path().join("c.json")).unwrap();
    std::os::unix::fs::symlink(dir.path(), dir.path().join("d.json")).unwrap();
    let problems = load(dir.path()).unwrap().problems;
    let error = LoadError { problems }.to_string();
    assert!(error.contains("a.json: it is truncated or"), "{error}");
    assert!(
        error.contains("b.json: line 1: the file is larger"),
        "{error}"
    );
    assert!(error.contains("d.json: is not a file"), "{error}");
    assert!(load(Path::new("/nonexistent")).is_err());
}

#[test]
fn what_only_several_definitions_show() {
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
    let loaded = load(dir.path()).unwrap();
    let told: Vec<String> = loaded.warnings.iter().map(ToString::to_string).collect();
    let told = told.join("\n");
    let first = "is never used: the definition with id 2 has the same serviceId and comes first";
    assert!(told.contains(&format!("App-1.json: {first}")), "{told}");
    assert!(told.contains(&format!("App-7.json: {first}")), "{told}");
    assert!(
        told.contains("App-7.json: the number in the file name differs"),
        "{told}"
    );
    assert!(!told.contains("App-2.json"), "{told}");
}

#[test]
fn a_warning_is_told_once() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str| {
        let text = format!(
            r#"{{"@class": "org.apereo.cas.services.OidcRegisteredService", "id": 1, "name": "{name}", "clientId": "app",
            "serviceId": "https://app.example.org/cb"}}"#
        );
        std::fs::write(dir.path().join(format!("{name}-1.json")), text).unwrap();
    };
    write("App");
    let folder = ServiceFolder::open(dir.path().to_owned()).unwrap();
    let warnings = load(dir.path()).unwrap().warnings;
    assert!(warnings[0].to_string().contains("clientSecret"));
    assert_eq!(folder.not_told(&warnings), [""; 0]);
    assert_eq!(folder.not_told(&[]), [""; 0]);
    assert_eq!(folder.not_told(&warnings).len(), 1, "it was gone");
}

#[test]
fn a_public_key_is_read_with_its_definition() {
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
    let wrong = || {
        let problems = load(dir.path()).unwrap().problems;
        LoadError { problems }.to_string()
    };
    let error = wrong();
    assert!(
        error.contains("n-1.json: line 3, key `publicKey.location`"),
        "{error}"
    );
    assert!(error.contains("key.pem: cannot read the file"), "{error}");
    std::fs::write(&key, "-----BEGIN NOTHING-----").unwrap();
    let error = wrong();
    assert!(error.contains("truncated or damaged"), "{error}");
}

/// The folders with examples in the repository.
fn testdata(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("testdata")
        .join(name)
}

#[test]
fn definitions_as_institutions_write_them_are_taken() {
    let loaded = load(&testdata("definitions")).unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(loaded.services.len(), 15);
    let told: Vec<String> = loaded.warnings.iter().map(ToString::to_string).collect();
    let wiki = told.iter().filter(|says| says.contains("Wiki-2004.json"));
    let portal = told.iter().filter(|says| says.contains("Portal-100.json"));
    let erp = told.iter().filter(|says| says.contains("Erp-1128.json"));
    assert_eq!((wiki.count(), portal.count(), erp.count()), (1, 0, 2));
    assert_eq!(told.len(), 3, "{told:?}");
    let registry = Registry::new(loaded.into_snapshot());
    for (url, id) in [
        ("https://portal.example.edu/login?x=1", Some(100)),
        ("https://library.example.edu/search", Some(1010)),
        ("https://physics.example.edu/lab", Some(2001)),
        // The department's public pages do not belong to the application.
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
fn of_two_definitions_for_one_client_the_older_counts() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, class: &str, id: u32, extra: &str| {
        let text = format!(
            r#"{{"@class": "org.apereo.cas.services.{class}", "id": {id}, "name": "n", "clientSecret": "s", {extra}
            "serviceId": "https://{name}.edu/cb"}}"#
        );
        std::fs::write(folder.path().join(format!("{name}.json")), text).unwrap();
    };
    let (client, app) = ("OidcRegisteredService", r#""clientId": "app","#);
    write("b", client, 8, app);
    write("c", client, 7, app);
    let examination = examine(folder.path());
    let wrong = |file: &Examined| file.report.errors.first().map(|error| error.says.clone());
    let wrong: Vec<Option<String>> = examination.files.iter().map(wrong).collect();
    let says = wrong[0].as_ref().unwrap();
    assert!(says.contains("clientId app is also used by") && says.contains("c.json"));
    assert_eq!(wrong[1], None);
    let client_of = || {
        load(folder.path())
            .unwrap()
            .into_snapshot()
            .client("app")
            .cloned()
    };
    assert_eq!(client_of().unwrap().id, 7);
    // A mistake in the older one does not put the other in its place.
    write(
        "c",
        client,
        7,
        r#""clientId": "app", "encryptIdToken": true,"#,
    );
    assert_eq!(client_of().unwrap().standing, Standing::Refused);
    // A client never costs an application of another protocol its id.
    write("c", client, 8, r#""clientId": "c","#);
    write("d", "CasRegisteredService", 8, "");
    let snapshot = load(folder.path()).unwrap().into_snapshot();
    assert_eq!(
        snapshot
            .definition_for("https://d.edu/cb", None)
            .unwrap()
            .id,
        8
    );
}

#[test]
fn a_client_without_addresses_disables_only_itself() {
    let strict = Strict::new();
    for address in ["", r#", "serviceId": "^https://a(""#] {
        let text = format!("{{{CLASS}, \"id\": 9, \"clientId\": \"a\"{address}}}");
        let text = text.replace(".CasReg", ".OidcReg");
        assert_eq!(strict.with("client-9.json", &text), [true; 3], "{address}");
    }
}

#[test]
fn what_cannot_be_served_is_refused_with_its_reason() {
    let examination = examine(&testdata("refused"));
    assert!(!examination.is_good());
    let mut told: Vec<String> = Vec::new();
    for file in &examination.files {
        let name = file.path.file_name().unwrap().to_string_lossy();
        let errors = file.report.errors.iter();
        told.extend(errors.map(|finding| format!("{name}: {finding}")));
    }
    let expected = [
        "Broken-2.json: line 3: `\\.` is not an escape",
        "Contradictory-5.json: line 3, key `serviceId`: unclosed group",
        "Contradictory-5.json: line 8, key `multifactorPolicy.multifactorAuthenticationProviders`",
        "Contradictory-5.json: line 13, key `accessStrategy.endingDateTime`: is before",
        "Duplicate-4.json: line 0: id 4 is also used by",
        "Groovy-1.json: line 8, key `attributeReleasePolicy.allowedAttributes`: attribute uid",
        "Groovy-1.json: line 14, key `accessStrategy.@class`: GroovyRegistered",
        "ServiceProvider-3.json: line 7, key `skipValidatingAuthnRequest`: is not supported: requests are always verified",
    ];
    for (told, expected) in told.iter().zip(expected) {
        assert!(told.starts_with(expected), "{told}\n{expected}");
    }
    assert_eq!(told.len(), expected.len(), "{told:#?}");
    let broken = &examination.files[0];
    assert_eq!(broken.outline.id, None);
    let refused = examination.files.iter().find(|f| f.outline.id == Some(5));
    assert_eq!(refused.unwrap().outline.name.as_deref(), Some("Never"));
}

/// A folder with a wide definition behind the ones that a test writes.
struct Strict {
    dir: tempfile::TempDir,
    folder: ServiceFolder,
}

const WIDE: &str = r#""id": 9, "evaluationOrder": 99, "serviceId": "^https://.*""#;
const SECRET: &str = r#""id": 1, "evaluationOrder": 1, "serviceId": "^https://secret\\.edu/.*""#;

impl Strict {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let text = format!("{{{CLASS}, {WIDE}}}");
        std::fs::write(dir.path().join("wide-9.json"), text).unwrap();
        let folder = ServiceFolder::open(dir.path().to_owned()).unwrap();
        Self { dir, folder }
    }

    /// Writes a file, reads the folder again, and returns which URLs are admitted.
    fn with(&self, name: &str, text: &str) -> [bool; 3] {
        std::fs::write(self.dir.path().join(name), text).unwrap();
        let _ = self.folder.reload();
        self.lets_in()
    }

    /// Whether these are admitted: the strict definition's host, another host, and an application with
    /// its own definition.
    fn lets_in(&self) -> [bool; 3] {
        lets_in(&self.folder.registry())
    }

    /// The same for a node that has just started.
    fn anew(&self) -> [bool; 3] {
        let folder = ServiceFolder::open(self.dir.path().to_owned()).unwrap();
        lets_in(&folder.registry())
    }
}

const CLASS: &str = r#""@class": "org.apereo.cas.services.CasRegisteredService", "name": "n""#;

fn lets_in(registry: &Registry) -> [bool; 3] {
    let headers = http::HeaderMap::new();
    let asking = crate::testing::at(0, &headers);
    let hosts = ["secret.edu", "other.edu", "own.edu"];
    hosts.map(|host| {
        let found = registry.definition_for(&format!("https://{host}/x"), None);
        found.is_ok_and(|service| service.is_open(&asking))
    })
}

#[test]
fn what_a_wrong_definition_covers_is_not_handed_to_a_wider_one() {
    let own = format!(
        r#"{{{CLASS}, "id": 2, "evaluationOrder": 50, "serviceId": "^https://own\\.edu/.*"}}"#
    );
    for (text, expected) in [
        (format!("{{{CLASS}, {SECRET}}}"), [true, true, true]),
        (
            format!("{{{CLASS}, {SECRET}, \"logoutType\": \"LOUD\"}}"),
            [false, true, true],
        ),
        (format!("{{{CLASS}, {SECRET}, ]}}"), [false, true, true]),
        (
            format!("{{{CLASS}, {SECRET}}}").replace("\\\\", "\\"),
            [false, true, true],
        ),
        (
            format!("{{{CLASS}, {SECRET}}}").replace(".CasReg", ".OidcReg"),
            [false, true, true],
        ),
        (
            format!("{{{CLASS}, {SECRET}}}").replace("\"id\": 1,", "\"id\": 9,"),
            [false, true, true],
        ),
        // The URLs that it covers are unknown.
        (format!("{{{CLASS}, \"id\": 1}}"), [false, false, true]),
        (String::new(), [false, false, true]),
    ] {
        let strict = Strict::new();
        std::fs::write(strict.dir.path().join("own-2.json"), &own).unwrap();
        assert_eq!(strict.with("secret-1.json", &text), expected, "{text}");
        assert_eq!(strict.anew(), expected, "{text}");
        // The last good version decides them.
        strict.with("secret-1.json", &format!("{{{CLASS}, {SECRET}}}"));
        let known = strict.with("secret-1.json", &text);
        assert_eq!(known, [expected[0], true, true], "{text}");
        assert_eq!(
            strict.with("secret-1.json", &text),
            known,
            "read again: {text}"
        );
        std::fs::remove_file(strict.dir.path().join("secret-1.json")).unwrap();
        strict.folder.reload().unwrap();
        assert_eq!(strict.lets_in(), [true; 3]);
    }
}

#[test]
fn a_folder_that_is_gone_leaves_everything_as_it_was() {
    let strict = Strict::new();
    let path = strict.dir.path();
    let elsewhere = path.with_extension("away");
    std::fs::rename(path, &elsewhere).unwrap();
    let error = strict.folder.reload().unwrap_err().to_string();
    assert!(error.contains("cannot read the folder"), "{error}");
    assert_eq!(strict.lets_in(), [true; 3]);
    std::fs::rename(&elsewhere, path).unwrap();
}

#[test]
fn a_copy_with_the_same_id_costs_the_copy() {
    let strict = Strict::new();
    let text = format!("{{{CLASS}, {SECRET}}}");
    strict.with("app-1.json", &text);
    // The copy is sorted before the original.
    let copy = strict.with("app (copy).json", &text);
    assert_eq!(copy, [true; 3]);
    let error = strict.folder.reload().unwrap_err().to_string();
    assert!(
        error.contains("app (copy).json: id 1 is also used"),
        "{error}"
    );
}

#[test]
fn only_a_file_in_the_last_place_gives_way_to_a_stored_definition_with_its_id() {
    for (order, counts) in [(0, "file"), (LAST - 1, "file"), (LAST, "stored")] {
        let dir = tempfile::tempdir().unwrap();
        let text = |host: &str| {
            format!(
                r#"{{{CLASS}, "id": 7, "evaluationOrder": {order}, "serviceId": "^https://{host}\\.edu/.*"}}"#
            )
        };
        std::fs::write(dir.path().join("n-7.json"), text("file")).unwrap();
        let folder = ServiceFolder::open(dir.path().to_owned()).unwrap();
        assert_eq!(folder.files().contains_key(&7), counts == "file");
        folder.set_stored(vec![StoredDefinition {
            key: "7".to_owned(),
            text: text("stored").into(),
        }]);
        assert_eq!(folder.reload(), Ok(1));
        let found = folder.registry().find(&format!("https://{counts}.edu/"));
        assert!(found.is_some(), "{order}: not the {counts}");
        folder.set_stored(Vec::new());
        folder.reload().unwrap();
        assert!(folder.registry().find("https://file.edu/").is_some());
    }
}

/// A folder with applications, `app-1.json` and so on.
struct Apps {
    dir: tempfile::TempDir,
    folder: ServiceFolder,
}

impl Apps {
    fn new(number: i64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("services")).unwrap();
        fill(&dir.path().join("services"), 1..=number);
        let folder = ServiceFolder::open(dir.path().join("services")).unwrap();
        let this = Self { dir, folder };
        this.folder.remember_in(&this.dir.path().join("state"));
        this
    }

    fn place(&self) -> PathBuf {
        self.dir.path().join("services")
    }

    fn fill(&self, numbers: std::ops::RangeInclusive<i64>) -> Vec<i64> {
        fill(&self.place(), numbers);
        self.open()
    }

    fn remove(&self, numbers: std::ops::RangeInclusive<i64>) -> Vec<i64> {
        for number in numbers {
            std::fs::remove_file(self.place().join(format!("app-{number}.json"))).unwrap();
        }
        self.open()
    }

    /// The applications that are in force when the folder has been read again.
    fn open(&self) -> Vec<i64> {
        self.folder.reload().unwrap();
        ids(&self.folder)
    }

    /// The same for a node that has just started.
    fn anew(&self) -> Vec<i64> {
        let folder = ServiceFolder::open(self.place()).unwrap();
        folder.remember_in(&self.dir.path().join("state"));
        assert_eq!(folder.missing().files, self.folder.missing().files);
        let told = load_in_force(&self.place(), &self.dir.path().join("state"), Vec::new());
        let (loaded, missing) = told.unwrap();
        assert_eq!(
            missing.unwrap(),
            self.folder.missing(),
            "commands know it, too"
        );
        assert_eq!(loaded.services.len(), ids(&folder).len());
        ids(&folder)
    }
}

fn fill(place: &Path, numbers: std::ops::RangeInclusive<i64>) {
    numbers.for_each(|number| write(place, &format!("app-{number}.json"), number));
}

fn ids(folder: &ServiceFolder) -> Vec<i64> {
    let registry = folder.registry().snapshot();
    let mut ids: Vec<i64> = registry.iter().map(|service| service.id).collect();
    ids.sort_unstable();
    ids
}

fn numbers(ranges: &[std::ops::RangeInclusive<i64>]) -> Vec<i64> {
    ranges.iter().cloned().flatten().collect()
}

#[tokio::test(start_paused = true)]
async fn many_definitions_that_are_gone_at_once_stay_in_force_until_somebody_confirms_it() {
    let apps = Apps::new(12);
    assert_eq!(apps.remove(1..=1), numbers(&[2..=12]), "one counts at once");
    assert_eq!(
        apps.remove(2..=7),
        numbers(&[2..=12]),
        "half of them do not"
    );
    let missing = apps.folder.missing();
    assert_eq!((missing.files.len(), missing.of), (6, 11));
    tokio::time::advance(AT_ONCE).await;
    assert_eq!(
        apps.remove(8..=8),
        numbers(&[2..=7, 9..=12]),
        "one more does"
    );
    assert_eq!(apps.anew(), numbers(&[2..=7, 9..=12]));
    apps.folder.forget_missing().unwrap();
    assert_eq!(apps.open(), numbers(&[9..=12]));
    assert_eq!(apps.anew(), numbers(&[9..=12]));

    // A copy that failed, a mount that is not there, and a folder that is gone.
    assert_eq!(apps.remove(9..=12), numbers(&[9..=12]));
    std::fs::remove_dir(apps.place()).unwrap();
    assert!(apps.folder.reload().is_err());
    assert_eq!(ids(&apps.folder), numbers(&[9..=12]));
    std::fs::create_dir(apps.place()).unwrap();
    assert_eq!(apps.open(), numbers(&[9..=12]));
}

#[tokio::test(start_paused = true)]
async fn a_deletion_that_has_counted_is_not_taken_back() {
    let apps = Apps::new(15);
    let step = AT_ONCE / 6;
    for number in 1..=15 {
        let open = apps.remove(number..=number);
        // From the sixth within the time on, they may be missing.
        assert_eq!(open, numbers(&[(number + 1).min(6)..=15]), "{number}");
        assert_eq!(apps.anew(), open, "after a restart, too");
        tokio::time::advance(step).await;
    }
    assert_eq!(apps.folder.missing().files.len(), 10);
    apps.folder.forget_missing().unwrap();
    assert!(apps.open().is_empty());

    let few = Apps::new(4);
    for number in 1..=4 {
        let open = few.remove(number..=number);
        assert_eq!(open, numbers(&[(number + 1).min(4)..=4]), "{number}");
        assert_eq!(few.anew(), open);
        tokio::time::advance(step).await;
    }

    few.fill(1..=4);
    for number in 1..=4 {
        tokio::time::advance(AT_ONCE).await;
        let open = few.remove(number..=number);
        assert_eq!(open, numbers(&[number + 1..=4]), "somebody deletes them");
    }
}

#[test]
fn a_file_that_is_back_takes_no_other_definition_out_of_force() {
    for number in [2, 4, 15] {
        let apps = Apps::new(number);
        let all = numbers(&[1..=number]);
        assert_eq!(apps.remove(1..=number), all);
        for back in 1..=number {
            assert_eq!(apps.fill(back..=back), all, "{back} of {number}");
            assert_eq!(apps.anew(), all);
            let missing = usize::try_from(number - back).unwrap();
            assert_eq!(apps.folder.missing().files.len(), missing);
        }
    }
}

#[test]
fn what_is_missing_from_a_folder_below_stays_so_while_that_cannot_be_read() {
    let apps = Apps::new(1);
    let below = apps.place().join("below");
    std::fs::create_dir(&below).unwrap();
    fill(&below, 2..=9);
    assert_eq!(apps.open().len(), 9);
    std::fs::remove_dir_all(&below).unwrap();
    assert_eq!(apps.open().len(), 9);
    // Deeper than a node reads.
    let deep: PathBuf = std::iter::repeat_n("x", DEPTH_MAX).collect();
    std::fs::create_dir_all(below.join(deep)).unwrap();
    assert!(apps.folder.reload().is_err());
    assert_eq!(ids(&apps.folder).len(), 9);
    std::fs::remove_dir_all(&below).unwrap();
    assert_eq!(apps.open().len(), 9);
    assert_eq!(apps.folder.missing().files.len(), 8);
}

#[test]
fn a_restart_does_not_hide_that_definitions_are_missing() {
    let dir = tempfile::tempdir().unwrap();
    let [place, state] = ["services", "state"].map(|name| dir.path().join(name));
    std::fs::create_dir_all(place.join("below")).unwrap();
    let names = ["app-1.json", "below/app-2.json", "app-3.json"];
    let fill = || {
        let numbered = names.iter().zip(1..);
        numbered.for_each(|(name, number)| write(&place, name, number));
    };
    let start = || {
        let folder = ServiceFolder::open(place.clone()).unwrap();
        folder.remember_in(&state);
        (folder.registry().snapshot().in_force(), folder)
    };
    fill();
    assert_eq!(start().0, 3);
    let remove = |name: &str| std::fs::remove_file(place.join(name)).unwrap();
    names.into_iter().for_each(remove);
    let (in_force, folder) = start();
    assert_eq!((in_force, folder.missing().files.len()), (3, 3));
    assert_eq!(start().0, 3, "after two restarts, too");

    // One was deleted while no node ran.
    fill();
    assert_eq!(start().1.missing().files.len(), 0);
    remove(names[1]);
    let (in_force, folder) = start();
    assert_eq!((in_force, folder.missing().files.len()), (2, 0));
    names[..1]
        .iter()
        .chain(&names[2..])
        .for_each(|name| remove(name));
    assert_eq!(folder.reload(), Ok(2));
    assert_eq!(folder.forget_missing(), Ok(0));
    assert_eq!(start().0, 0, "an operator has confirmed it");
}

#[test]
fn the_only_definition_can_be_deleted_and_its_mount_can_be_away() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().join("services");
    let fill = || {
        std::fs::create_dir(&place).unwrap();
        write(&place, "app-1.json", 1);
    };
    fill();
    let folder = ServiceFolder::open(place.clone()).unwrap();
    std::fs::rename(&place, dir.path().join("away")).unwrap();
    std::fs::create_dir(&place).unwrap();
    assert_eq!(folder.reload(), Ok(1));
    assert_eq!(folder.reload(), Ok(1), "nobody has deleted it meanwhile");
    std::fs::remove_dir(&place).unwrap();
    fill();
    assert_eq!(folder.reload(), Ok(1));
    std::fs::remove_file(place.join("app-1.json")).unwrap();
    assert_eq!(folder.reload(), Ok(0));
}

#[test]
fn a_definition_that_moves_is_not_missing() {
    let dir = tempfile::tempdir().unwrap();
    let name = |number: i64| dir.path().join(format!("app-{number}.json"));
    (1..=8).for_each(|number| write(dir.path(), &format!("app-{number}.json"), number));
    let folder = ServiceFolder::open(dir.path().to_owned()).unwrap();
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
    assert_eq!(folder.reload(), Ok(0), "they were deleted in the cluster");
}

#[test]
fn a_file_that_cannot_be_read_leaves_its_last_good_version_in_force() {
    let strict = Strict::new();
    let text = format!("{{{CLASS}, {SECRET}}}");
    assert_eq!(strict.with("secret-1.json", &text), [true; 3]);
    let path = strict.dir.path().join("secret-1.json");
    std::fs::remove_file(&path).unwrap();
    std::os::unix::fs::symlink("/not/mounted", &path).unwrap();
    let error = strict.folder.reload().unwrap_err().to_string();
    assert!(error.contains("cannot read the file"), "{error}");
    assert_eq!(strict.lets_in(), [true; 3]);
}

#[test]
fn a_copy_that_fails_does_not_hide_that_definitions_are_missing() {
    let apps = Apps::new(12);
    let state = apps.dir.path().join("state");
    let copies = std::fs::read_dir(&state).unwrap().next().unwrap();
    let copies = copies.unwrap().path();
    // No file can be written in its place.
    std::fs::create_dir(copies.join("app-13.json")).unwrap();
    apps.fill(13..=13);
    apps.remove(1..=10);
    assert_eq!(apps.anew().len(), 13);

    let list = copies.join(".missing");
    std::fs::remove_file(&list).unwrap();
    std::fs::create_dir(&list).unwrap();
    let (_, missing) = load_in_force(&apps.place(), &state, Vec::new()).unwrap();
    assert!(missing.is_err(), "it cannot be read: {missing:?}");
}
