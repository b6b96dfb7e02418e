//! Decides whether the nodes keep a journal, and whether a run continues the previous run's sessions.

use anyhow::Context as _;
use castor_commands::demo::DemoArgs;
use castor_journal::JournalFolder;

use super::files::NodeFiles;
use super::output;
use super::state::DemoState;

/// Turns the journal on in folders that were created with one. The user's `--set` takes precedence.
pub(super) fn add_default_setting(args: &DemoArgs, state: &DemoState) -> DemoArgs {
    let mut args = args.clone();
    if state.journal {
        args.set.insert(0, "tickets.snapshot=journal".to_owned());
    }
    args
}

/// Deletes all journals if the first `count` nodes would wait in vain for one of the others, or if
/// `--fill` would add its sessions a second time.
///
/// # Errors
/// Fails if a journal is in use or cannot be deleted.
pub(super) fn discard_if_outdated(
    nodes: &[NodeFiles],
    count: usize,
    args: &DemoArgs,
) -> anyhow::Result<()> {
    let has_journal = |node: &&NodeFiles| JournalFolder::has_files(&node.state_folder());
    let reason = if nodes.iter().skip(count).any(|node| has_journal(&node)) {
        "it had more nodes"
    } else if args.fill.is_some() && nodes.iter().any(|node| has_journal(&node)) {
        "--fill creates new ones"
    } else {
        return Ok(());
    };
    for path in nodes
        .iter()
        .filter(has_journal)
        .map(NodeFiles::state_folder)
    {
        let deleted = JournalFolder::lock(&path).and_then(|folder| {
            folder.delete_journal()?;
            Ok(folder.clear_discard_order()?)
        });
        deleted.with_context(|| format!("cannot delete the journal in {}", path.display()))?;
    }
    output::note(&format!(
        "Discarded the sessions of the previous run, because {reason}."
    ));
    Ok(())
}
