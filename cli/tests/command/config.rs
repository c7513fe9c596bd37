//! Tests of `init` and `config`, and of other commands beside a running program.

use std::fs;

use serde_json::json;
use spanlog::config::Role;
use spanlog::{CursorOptions, Message, Options, Queue, QueueOptions, Store};

use crate::run::{Cli, command, run_with};

#[test]
fn init_saves_options_and_config_changes_only_the_given_ones() {
    let cli = Cli::new();
    let init = "init --segment-size 64KiB --retention 30d --thresholds clean:60% \
        --directory @/a=force:70% --directory @/b";
    assert!(cli.run(init).text().contains("30d (default: 72h)"));
    assert!(cli.run("init --json").error(3)["message"].as_str().unwrap().contains("config"));
    cli.run("append --topic t tea").text();
    let changed = cli.run("config --thresholds refuse:88% --directory @/c --json").object();
    assert_eq!(changed["changes"].as_array().unwrap().len(), 2, "{changed}");
    assert_eq!(changed["options"]["retention"], "30d");
    assert_eq!(changed["options"]["shared"], true);
    let disks = cli.run("disks --json").object();
    let thresholds = |at: usize| {
        ["clean", "force", "refuse"]
            .map(|name| disks["directories"][at]["thresholds"][name].clone())
    };
    assert_eq!(thresholds(0), [json!(0.6), json!(0.7), json!(0.88)]);
    assert_eq!(thresholds(2), [json!(0.6), json!(0.85), json!(0.88)]);
    assert!(!cli.run("config --retention 720h").text().contains("changed"));
    assert_eq!(cli.run("config --retention 72h").text(), "retention changed from 30d to 3d\n");
}

#[test]
fn force_above_refuse_gets_a_warning_in_the_process_that_gave_it() {
    let cli = Cli::new();
    let warns = |line: &str| {
        let output = cli.run(line);
        assert_eq!(output.code, 0, "{output:?}");
        output.stderr.contains("is above refuse")
    };
    assert!(warns("init --directory @/a --thresholds force:95%"));
    cli.run("config --thresholds force:85%");
    assert!(!warns("disks add @/b=force:95%"), "the other directory of the disk has a lower one");
    assert!(warns("disks add @/c=refuse:80%"));
    cli.run("config --directory @/b=inherit --directory @/c=inherit");
    assert!(!warns("queue init --root @/queue --thresholds refuse:80%"), "it deletes nothing");
    let _owner = Store::open(cli.path("store"), Options::new()).unwrap();
    assert!(!warns("append --topic t tea"));
    assert!(!warns("config --thresholds refuse:95%"));
    assert!(warns("config --directory @/a=refuse:1000TiB"), "free space counts as its ratio");
    assert!(!warns("config --directory @/a=inherit"));
    assert!(warns("disks add @/d=refuse:80%"));
    assert!(warns("disks role @/d cold"));
    assert!(!warns("config --directory @/d=inherit"));
    assert!(warns("config --capacity 64GiB --thresholds refuse:32GiB"));
    assert!(!warns("config --forced-clean=false"), "nothing is deleted early");
}

#[test]
fn backup_always_has_the_delay_levels_of_its_source() {
    let cli = Cli::filled(3);
    for levels in ["1s", "2s", "1s"] {
        cli.run(&format!("config --delay-levels {levels}")).text();
        cli.run("copy @/backup").text();
        let saved = Options::saved(cli.path("backup")).unwrap().unwrap();
        assert_eq!(saved.get("delay_levels").unwrap(), levels);
    }
    cli.run("append --root @/other --topic t tea").text_with_warnings();
    let before = Options::saved(cli.path("other")).unwrap();
    assert_eq!(cli.run("copy @/other").code, 3);
    assert_eq!(Options::saved(cli.path("other")).unwrap(), before);
}

#[test]
fn errors_name_options_as_flags_except_in_json() {
    let cli = Cli::new();
    cli.run("init --max-body 1KiB").text();
    let append = format!("append --topic t {}", "x".repeat(2000));
    assert!(cli.run(&append).stderr.contains("raise the option --max-body"));
    assert!(cli.run(&format!("{append} --json")).stderr.contains("raise the option max_body"));
    fs::write(cli.path("lines"), "x".repeat(2000)).unwrap();
    for source in ["--lines", "--body-file"] {
        let output = cli.run(&format!("append --topic t {source} @/lines"));
        assert!(output.stderr.contains("option --max-body"), "{output:?}");
    }
    assert!(!cli.run("config --max-body many").stderr.contains("max_body"));
}

#[test]
fn warnings_do_not_spell_the_name_of_a_configuration_file_as_a_flag() {
    let cli = Cli::filled(3);
    let root = format!("storePathRootDir={}\n", cli.text("store"));
    fs::write(cli.path("max_body"), root.repeat(2)).unwrap();
    let mut inspect = command(&["inspect", "--conf", "max_body"]);
    let output = inspect.current_dir(cli.path("")).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("warning: max_body: line 1: storePathRootDir is over"), "{stderr}");
}

#[test]
fn other_commands_cannot_change_saved_options() {
    let cli = Cli::filled(2000);
    let refused = cli.run("append --topic t --retention 1s tea");
    assert!(refused.code == 2 && refused.stderr.contains("spanlog config"), "{refused:?}");
    assert!(!run_with(&["append", "--help"], b"").text().contains("--durability"));
    cli.run("config --retention unlimited").text();
    assert_eq!(cli.run("clean --apply --json").object()["deleted"], 0);
    assert_ne!(cli.run("clean --apply --min-age 0s --json").object()["deleted"], 0);
    assert_eq!(cli.run("config --json").object()["options"]["retention"], "unlimited");
}

#[test]
fn commands_join_a_program_that_shares_the_store() {
    let cli = Cli::new();
    cli.run("init --segment-size 4KiB --directory @/a --directory @/b").text();
    let program = Store::open(cli.path("store"), Options::new()).unwrap();
    for _ in 0..10 {
        program.append(&Message::new("t", 0, &[0; 2000])).unwrap();
    }
    cli.run("config --retention 30d --durability group").text();
    assert_eq!(program.options().get("retention").unwrap(), "30d");
    assert_eq!(cli.run("disks --json").object()["retention_ms"], 30 * 86_400_000_u64);
    assert!(cli.run("config --max-body 1KiB").text().contains("from the next opening on"));

    let append = "append --topic t --directory @/a=draining --directory @/b --directory @/c tea";
    assert!(cli.run(append).stderr.contains("ignoring the role draining"));
    let changes = cli.run("config --directory @/a=draining --directory @/c").text();
    assert!(changes.contains("changed from read-write to draining"));
    let roles: Vec<_> = program.disks().unwrap().iter().map(|disk| disk.role).collect();
    assert_eq!(roles[..3], [Role::Draining, Role::ReadWrite, Role::ReadWrite]);
    assert_eq!(cli.run("clean --apply --min-age 0s --json").object()["deleted"], 9);
}

#[test]
fn locked_error_says_how_to_share_the_store() {
    let cli = Cli::new();
    let options = || Options::new().segment_size(4096);
    let program = Store::open(cli.path("store"), options()).unwrap();
    let locked = cli.run("config --retention 1d");
    assert!(locked.code == 9 && locked.stderr.contains("spanlog config --shared"), "{locked:?}");
    program.close().unwrap();
    cli.run("config --shared").text();
    let _program = Store::open(cli.path("store"), options()).unwrap();
    cli.run("config --retention 1d").text();
}

#[test]
fn backup_and_store_without_saved_options_delete_nothing() {
    let cli = Cli::filled(100);
    cli.run("config --retention 1h --delete-hours 5").text();
    cli.run("copy @/backup").text();
    let backup = cli.run("config --root @/backup --json").object();
    assert_eq!(backup["options"]["retention"], "unlimited");
    assert_eq!(backup["options"]["delete_hours"], "05");

    fs::write(cli.path("store/.spanlog/policy"), "retention 1s\n").unwrap();
    let refused = cli.run("append --topic t --json tea").error(11);
    assert!(refused["message"].as_str().unwrap().contains("remove it"), "{refused}");
    assert_eq!(cli.run("verify").code, 1);
    fs::remove_file(cli.path("store/.spanlog/policy")).unwrap();
    assert!(cli.run("append --topic t tea").stderr.contains("deletes nothing"));
    assert_eq!(cli.run("config --json").object()["options"]["retention"], "unlimited");
}

/// Such a copy begins after its first segment, although nothing in it has expired.
#[test]
fn new_backup_with_its_own_retention_is_valid_if_the_source_has_deleted_messages() {
    let cli = Cli::filled(2000);
    assert_ne!(cli.run("clean --apply --min-age 0s --json").object()["deleted"], 0);
    cli.run("init --root @/backup --segment-size 64KiB").text();
    cli.run("config --root @/backup --retention 30d").text();
    let copied = cli.run("copy @/backup --json").object();
    let verified = cli.run("verify --root @/backup --json").object();
    assert_ne!(verified["range"]["start"], 0);
    assert_eq!(verified["records"], copied["records"]);
}

#[test]
fn cursor_is_configured_while_a_program_uses_it() {
    let cli = Cli::new();
    cli.run("init --segment-size 4KiB").text();
    let program = Store::open(cli.path("store"), Options::new()).unwrap();
    let options = CursorOptions::new().hold_bytes(0);
    let cursor = program.cursor("jobs", "workers", options).unwrap();
    let config = "cursors config --topic jobs --name workers";
    cli.run(&format!("{config} --max-attempts 3 --hold-bytes unlimited")).text();
    let report = cursor.report().unwrap();
    assert_eq!((report.max_attempts, report.hold_bytes), (Some(3), None));
    assert_eq!(cli.run(&format!("{config} --json")).object()["max_attempts"], 3);
}

#[test]
fn queue_is_configured_between_two_runs_of_a_program() {
    let cli = Cli::new();
    cli.run("queue init --segment-size 4KiB --capacity 16KiB").text();
    let start = || Queue::open(cli.path("store"), QueueOptions::new()).unwrap();
    let program = start();
    while program.push(&[0; 1000]).is_ok() {}
    assert_eq!(cli.run("queue config --capacity 32KiB").code, 9, "the queue is locked");
    program.close().unwrap();
    cli.run("queue config --capacity 32KiB").text();
    start().push(&[0; 1000]).unwrap();
    assert_eq!(cli.run("queue config --json").object()["options"]["capacity"], "32KiB");
}

#[test]
fn nothing_is_created_without_a_warning() {
    let cli = Cli::new();
    for line in ["append --root @/typo --topic t tea", "queue push --root @/queue tea"] {
        assert!(cli.run(line).created.contains(&cli.text("")), "{line}");
        assert_eq!(cli.run(line).created, "");
        let mistyped = cli.run(&format!("{line} --directory @/nowhere"));
        assert!(mistyped.stderr.contains("nowhere") && !cli.path("nowhere").exists());
    }
    assert_eq!(cli.run("init").created, "");
    assert!(cli.run("config --directory @/unmounted/log").created.contains("unmounted"));
}

#[test]
fn read_only_path_of_a_broker_keeps_its_segments_and_gets_no_more() {
    let cli = Cli::filled(900);
    let append = |closed: &str| {
        let text = format!(
            "storePathRootDir=@store\nstorePathCommitLog=@a,@b\n\
             readOnlyCommitLogStorePaths=@{closed}\n"
        );
        std::fs::write(cli.path("conf"), text.replace('@', &cli.text(""))).unwrap();
        let lines = "tea\n".repeat(2000);
        cli.run_with("append --conf @/conf --topic web --lines", lines.as_bytes())
    };
    let first = || cli.run("inspect --json").object()["directories"][0].clone();
    let before = first();
    append("a").text_with_warnings();
    cli.run("disks rebalance --apply").text();
    assert_eq!(first()["role"], "retiring");
    assert_eq!(first()["segments"], before["segments"]);
    assert!(append("nowhere").stderr.contains("nowhere"));
    assert!(!cli.path("nowhere").exists());
}

/// Appends with the configuration of a broker that has the directories `a` and `b`.
fn append_with_conf(cli: &Cli, line: &str) {
    let text = format!(
        "storePathRootDir=@store\nstorePathCommitLog=@a,@b\nmappedFileSizeCommitLog=65536\n\
         messageIndexEnable=false\n{line}\n"
    );
    std::fs::write(cli.path("conf"), text.replace('@', &cli.text(""))).unwrap();
    cli.run("append --conf @/conf --topic t tea").text_with_warnings();
}

#[test]
fn a_conf_can_return_to_a_default_and_reopen_a_directory() {
    let cli = Cli::new();
    append_with_conf(&cli, "fileReservedTime=1\ndiskSpaceCleanForciblyRatio=80");
    append_with_conf(&cli, "fileReservedTime=72\ndiskSpaceCleanForciblyRatio=85");
    let saved = spanlog::Options::saved(cli.path("store")).unwrap().unwrap();
    assert_eq!(saved.get("retention").unwrap(), "3d");
    assert_eq!(saved.get("thresholds"), spanlog::Options::new().get("thresholds"));
    append_with_conf(&cli, "readOnlyCommitLogStorePaths=@a");
    // This fails unless `a` takes segments again.
    append_with_conf(&cli, "readOnlyCommitLogStorePaths=@b");
}

/// Regression test: the plan showed nothing to delete, and `--apply` then deleted segments.
#[test]
fn a_plan_has_the_options_with_which_it_will_be_applied() {
    let cli = Cli::new();
    append_with_conf(&cli, "fileReservedTime=100");
    let lines = format!("{}\n", "x".repeat(40_000)).repeat(3);
    cli.run_with("append --topic t --lines", lines.as_bytes()).text_with_warnings();
    cli.run("config --retention 0s").text_with_warnings();
    let plan = cli.run("clean --conf @/conf").text_with_warnings();
    assert!(plan.contains("2 segments would be deleted"), "{plan}");
}

#[test]
fn config_saves_the_new_path_of_a_directory() {
    let cli = Cli::filled(3);
    std::fs::rename(cli.path("a"), cli.path("moved")).unwrap();
    cli.run("config --directory @/moved").text_with_warnings();
    assert_eq!(cli.run("read --json").objects().len(), 3);
}
