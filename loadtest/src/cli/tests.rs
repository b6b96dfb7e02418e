//! Generates the tables of options and faults in docs/reference/loadtest.md from the help texts.
//!
//! The test fails if a table is out of date, and `CASTOR_BLESS=1` rewrites it.

use clap::{Arg, Args as _, Command, CommandFactory as _, ValueEnum as _};

use super::{Cli, CommonArgs};
use crate::nemesis::Nemesis;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/loadtest.md");

#[test]
fn reference_page_is_current() {
    let common = option_rows(&CommonArgs::augment_args(Command::new("common")));
    let mut tables = vec![
        ("common options".to_owned(), options_table(&common)),
        ("names of faults".to_owned(), faults_table()),
    ];
    add_commands(&Cli::command(), "castor-loadtest", &common, &mut tables);
    let page = std::fs::read_to_string(PAGE).unwrap();
    let mut expected = page.clone();
    assert_eq!(page.matches("<!-- generated ").count(), tables.len());
    for (part, table) in tables {
        let marker = format!("<!-- generated from --help: {part} -->\n");
        assert!(page.contains(&marker), "the page lacks {marker}");
        let start = expected.find(&marker).unwrap() + marker.len();
        let end = start + expected[start..].find("<!-- end -->").unwrap();
        expected.replace_range(start..end, &format!("\n{table}\n"));
    }
    if std::env::var_os("CASTOR_BLESS").is_some() {
        std::fs::write(PAGE, expected).unwrap();
    } else {
        assert!(
            page == expected,
            "{PAGE} is out of date; CASTOR_BLESS=1 rewrites it"
        );
    }
}

/// Adds a table for each visible command with options. A command that has all common options lists only the others.
fn add_commands(
    command: &Command,
    name: &str,
    common: &[String],
    tables: &mut Vec<(String, String)>,
) {
    let mut rows = option_rows(command);
    if common.iter().all(|row| rows.contains(row)) {
        rows.retain(|row| !common.contains(row));
    }
    if !rows.is_empty() {
        tables.push((name.to_owned(), options_table(&rows)));
    }
    for subcommand in command
        .get_subcommands()
        .filter(|subcommand| !subcommand.is_hide_set())
    {
        let name = format!("{name} {}", subcommand.get_name());
        add_commands(subcommand, &name, common, tables);
    }
}

fn options_table(rows: &[String]) -> String {
    format!(
        "| option | default | meaning |\n|---|---|---|\n{}",
        rows.concat()
    )
}

fn option_rows(command: &Command) -> Vec<String> {
    command.get_arguments().filter_map(option_row).collect()
}

fn option_row(arg: &Arg) -> Option<String> {
    let mut usage = format!("--{}", arg.get_long()?);
    let mut meaning = arg.get_help().unwrap().to_string();
    if arg.get_action().takes_values() {
        usage = format!("{usage} {}", arg.get_value_names().unwrap()[0]);
        for value in arg.get_possible_values() {
            let (name, help) = (value.get_name(), value.get_help().unwrap());
            meaning = format!("{meaning}. `{name}`: {help}");
        }
    }
    let default = arg.get_default_values().first();
    let default = default.map(|value| format!("`{}`", value.to_string_lossy()));
    let default = default.unwrap_or_default();
    Some(format!("| `{usage}` | {default} | {meaning} |\n"))
}

fn faults_table() -> String {
    let mut table = "| name | fault |\n|---|---|\n| `all` | all of these |\n".to_owned();
    for fault in Nemesis::value_variants() {
        let value = fault.to_possible_value().unwrap();
        let (name, help) = (value.get_name(), value.get_help().unwrap());
        table.push_str(&format!("| `{name}` | {help} |\n"));
    }
    table
}
