//! Tests that all commands follow the conventions of the command line.

use std::collections::BTreeMap;

use clap::Arg;

use super::*;

/// Returns each flag of each command, with the words that select the command.
fn flags() -> Vec<(String, Arg)> {
    let mut found = Vec::new();
    let mut left = vec![("spanlog".to_owned(), definition())];
    while let Some((words, command)) = left.pop() {
        let flags = command.get_arguments().filter(|arg| !arg.is_positional());
        found.extend(flags.map(|arg| (words.clone(), arg.clone())));
        let below = command.get_subcommands();
        left.extend(below.map(|one| (format!("{words} {}", one.get_name()), one.clone())));
    }
    found
}

fn value_name(arg: &Arg) -> Option<String> {
    let name = arg.get_value_names()?.first()?;
    arg.get_action().takes_values().then(|| name.to_string())
}

fn accepts(arg: &Arg, value: &str) -> bool {
    let alone = Arg::new("value").value_parser(arg.get_value_parser().clone());
    clap::Command::new("test").arg(alone).try_get_matches_from(["test", value]).is_ok()
}

#[test]
fn command_definition_is_valid() {
    definition().debug_assert();
}

#[test]
fn help_lists_all_exit_codes() {
    for (kind, code) in spanlog_args::failure::STORE_CODES {
        assert!(AFTER_HELP.contains(&format!("{code:>4}  {:<12} ", kind.name())), "{kind}");
    }
}

#[test]
fn each_command_is_in_one_group_of_the_help() {
    let mut all = definition();
    let names: Vec<_> = all.get_subcommands().map(clap::Command::get_name).collect();
    assert_eq!(names, GROUPS.map(|(_, names)| names).concat());
    let help = all.render_help().to_string();
    assert!(help.contains("\nDelete:\n  clean  ") && help.contains("--json"), "{help}");
    assert!(help.lines().all(|line| line.len() <= 100), "{help}");
}

#[test]
fn flags_of_one_name_take_one_kind_of_value() {
    let mut first = BTreeMap::new();
    for (words, arg) in flags() {
        let long = arg.get_long().expect("each flag has a long name").to_owned();
        assert_eq!(arg.get_all_aliases(), None, "{words} --{long}");
        let (other, expected) =
            first.entry(long.clone()).or_insert((words.clone(), value_name(&arg)));
        assert_eq!(value_name(&arg), *expected, "--{long} of `{words}` and of `{other}`");
    }
}

#[test]
fn flags_use_the_words_of_the_other_commands() {
    let foreign = ["dry", "yes", "confirm", "from", "time", "ms", "commit", "payload"];
    for (words, arg) in flags() {
        let long = arg.get_long().unwrap();
        assert!(!long.split('-').any(|word| foreign.contains(&word)), "{words} --{long}");
    }
}

#[test]
fn times_and_durations_have_one_notation() {
    for (words, arg) in flags() {
        let accepted = ["2026-11-30T08:00:00Z", "60000", "60s"].map(|text| accepts(&arg, text));
        match value_name(&arg).as_deref() {
            // The bounds of a range can also be ages.
            Some("TIME") if matches!(arg.get_long(), Some("since" | "until")) => {
                assert_eq!(accepted, [true; 3], "{words} {arg:?}");
            }
            Some("TIME") => assert_eq!(accepted, [true, true, false], "{words} {arg:?}"),
            Some("DURATION") => assert_eq!(accepted, [false, false, true], "{words} {arg:?}"),
            _ => assert_ne!(accepted, [true, true, false], "{words} {arg:?}"),
        }
    }
}

#[test]
fn commands_that_delete_need_apply() {
    let verbs = "cancel clean delete delete-topic destroy purge recover remove repair reset \
        rollback truncate";
    let flags = flags();
    for (words, _) in &flags {
        let deletes = verbs.split(' ').any(|verb| words.ends_with(&format!(" {verb}")));
        let is_apply = |(other, arg): &(String, Arg)| other == words && arg.get_id() == "apply";
        assert!(!deletes || flags.iter().any(is_apply), "{words}");
    }
}
