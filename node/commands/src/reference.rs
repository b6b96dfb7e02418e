//! Generates the command reference from the help texts.

use clap::CommandFactory as _;

pub(super) fn render_markdown() -> String {
    let mut out = String::from(
        "# Commands\n\n\
         This page has the `--help` of every command of `castor`. Its exit codes:\n\n\
         | exit code | meaning |\n|---|---|\n\
         | 0 | done |\n\
         | 1 | failed |\n\
         | 2 | wrong usage or configuration |\n\
         | 3 | not all members of the cluster are ready (`castor status`), sessions are pending or lost (also `castor journal restore`), or the cluster needs more (`castor capacity`) |\n",
    );
    let mut root = super::Cli::command().term_width(100);
    root.build();
    append_command(&mut root, &mut out);
    out
}

fn append_command(command: &mut clap::Command, out: &mut String) {
    let is_group = command.has_subcommands();
    if command.get_bin_name() != Some("castor") {
        let help = command.render_long_help().to_string();
        let name = command.get_bin_name().unwrap_or_default();
        if !is_group {
            let help: Vec<&str> = help.lines().map(str::trim_end).collect();
            out.push_str(&format!("\n## {name}\n\n```\n{}\n```\n", help.join("\n")));
        }
    }
    for sub in command.get_subcommands_mut() {
        if sub.get_name() != "help" && !sub.is_hide_set() {
            append_command(sub, out);
        }
    }
}
