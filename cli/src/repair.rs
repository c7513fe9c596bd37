//! `spanlog repair`: repairs the damage that a verification finds, or prints the plan.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;
use spanlog::repair::{RepairAction, RepairPlan, Verification};
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::store::{StoreArgs, Target};

use crate::output::Output;
use crate::plan::Apply;
use crate::verify::{print_finding, run_steps};

const AFTER_HELP: &str = "\
Examples:
  spanlog repair --root /data/log            # print the plan, change nothing
  spanlog repair --root /data/log --apply

The command verifies the store and plans the necessary repairs. With --apply it carries them out
and verifies the store again. Possible repairs are:
  - replace a segment file of the wrong size by one of the right size
  - move files aside that are not segments of the log
  - abandon missing segments: their messages are lost, their offsets are not reused
  - overwrite a corrupt range of the log with padding, which readers skip
  - truncate the incomplete record that a crash left at the end of the log
  - rebuild the consume queues and the key index from the log
  - remove other files that cannot be read and can be rebuilt
  - rewrite the registry, the watermarks, the offset table and the checkpoint
  - rewrite the progress of the cursors; where it is lost, a cursor restarts at the first message

Truncated and overwritten bytes are saved in .spanlog/saved first. Replaced files are moved to
DIRECTORY.aside. Retention deletes both with their segment: move them away to keep them.

Exit code: 0 if the store has no damage left, 1 if the plan was not applied or some damage cannot be
repaired.

In JSON the output is one object: actions: [{action, path, range, text}], saved, findings,
unrepairable, is_sound, root, applied.";

/// The arguments of `spanlog repair`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct RepairArgs {
    #[command(flatten)]
    apply: Apply,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// The repairs carried out so far.
#[derive(Debug, Default)]
struct Done {
    actions: Vec<RepairAction>,
    saved: Vec<PathBuf>,
}

/// Runs `spanlog repair`. Fails with [`Failure::damaged`] if repairs are still needed.
pub fn run(args: &RepairArgs, output: &mut Output) -> Outcome<()> {
    let target = args.store.target()?;
    let mut done = Done::default();
    let (mut verification, mut plan) = verify_and_plan(&target, output)?;
    if !output.is_json() {
        verification.findings().iter().try_for_each(|finding| print_finding(finding, output))?;
        print_plan(&plan, args.apply.is_given, output)?;
    }
    for _ in 0..RepairPlan::MAX_ROUNDS {
        if !args.apply.is_given || plan.is_empty() {
            break;
        }
        done.actions.extend_from_slice(plan.actions());
        let spinner = output.spinner("repairing");
        let repaired = plan.apply();
        spinner.finish_and_clear();
        done.saved.extend(repaired?);
        (verification, plan) = verify_and_plan(&target, output)?;
    }
    if !output.is_json() {
        print_end(&done, &plan, output)?;
    }
    let text = verdict(&done, &verification, &plan);
    if plan.is_empty() && !output.is_json() {
        output.line(text)?;
    } else {
        let object = to_json(args.apply.is_given, &done, &verification, &plan);
        args.apply.report(&target.root, object, text, output)?;
    }
    let needs_repair = !plan.is_empty() || !verification.is_sound();
    if needs_repair { Err(Failure::damaged()) } else { Ok(()) }
}

fn verify_and_plan(target: &Target, output: &Output) -> Outcome<(Verification, RepairPlan)> {
    let mut verification = Verification::new(&target.root, &target.options)?;
    run_steps(&mut verification, output)?;
    // A restore may heal what the plan would give up.
    verification.note_damage();
    let plan = RepairPlan::of(&verification)?;
    Ok((verification, plan))
}

fn print_plan(plan: &RepairPlan, applied: bool, output: &mut Output) -> Outcome<()> {
    if plan.is_empty() {
        return Ok(());
    }
    output.heading(if applied { "Repairs" } else { "Planned repairs" })?;
    for (number, action) in plan.actions().iter().enumerate() {
        output.line(format_args!("  {}. {action}", number + 1))?;
    }
    Ok(())
}

fn print_end(done: &Done, plan: &RepairPlan, output: &mut Output) -> Outcome<()> {
    for path in &done.saved {
        output.line(format_args!("saved  {}", path.display()))?;
    }
    if !plan.unrepairable().is_empty() {
        output.heading("Unrepairable damage")?;
        plan.unrepairable().iter().try_for_each(|finding| print_finding(finding, output))?;
    }
    Ok(())
}

fn verdict(done: &Done, verification: &Verification, plan: &RepairPlan) -> &'static str {
    match (!done.actions.is_empty(), plan.is_empty(), verification.is_sound()) {
        (true, true, true) => "repaired: the store has no damage",
        (false, true, true) => "nothing to repair: the store has no damage",
        (_, true, false) => "the remaining damage is unrepairable",
        (true, false, _) => "the repairs did not remove all damage: `spanlog verify` lists it",
        (false, false, _) => "repairs are needed",
    }
}

fn to_json(
    applied: bool,
    done: &Done,
    verification: &Verification,
    plan: &RepairPlan,
) -> serde_json::Value {
    let shown = if applied { &done.actions[..] } else { plan.actions() };
    let action = |action: &RepairAction| {
        let (path, range) = action.location();
        json!({
            "action": action.name(),
            "path": path.map(Path::to_string_lossy),
            "range": range,
            "text": action.to_string(),
        })
    };
    json!({
        "actions": shown.iter().map(action).collect::<Vec<_>>(),
        "saved": done.saved.iter().map(|path| path.to_string_lossy()).collect::<Vec<_>>(),
        "findings": verification.findings(),
        "unrepairable": plan.unrepairable(),
        "is_sound": verification.is_sound(),
    })
}
