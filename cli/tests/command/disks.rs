//! Tests of the health that `disks` reports, and of `disks add`, `remove` and `role`.

use std::fs;
use std::os::unix::fs::FileExt;
use std::process::Command;

use serde_json::Value;
use spanlog::config::Redundancy;
use spanlog::report::Usage;
use spanlog::{Message, Options, Store};

use crate::run::{Cli, CommandOutput, SmallDisk};

/// Returns the exit code and the report of `spanlog disks`.
fn report(cli: &Cli) -> (i32, Value) {
    let ran = cli.run("disks --json");
    assert_eq!(ran.stderr, "");
    (ran.code, serde_json::from_slice(&ran.stdout).unwrap())
}

fn roles(cli: &Cli) -> Vec<String> {
    let rows = report(cli).1["directories"].take();
    rows.as_array().unwrap().iter().map(|row| row["role"].as_str().unwrap().into()).collect()
}

/// Runs the command that `text` advises after `introduction`.
fn follow(cli: &Cli, text: &str, introduction: &str) -> CommandOutput {
    let (_, rest) = text.split_once(introduction).unwrap_or_else(|| panic!("{text}"));
    let (_, rest) = rest.split_once("spanlog ").unwrap();
    cli.run(rest.split(['\n', '`']).next().unwrap())
}

#[test]
fn totals_count_a_disk_once() {
    let cli = Cli::filled(2000);
    let (code, found) = report(&cli);
    assert_eq!((code, &found["healthy"]), (0, &Value::Bool(true)));
    let [a, b] = [0, 1].map(|at| &found["directories"][at]);
    let number = |value: &Value| value.as_u64().unwrap();
    let totals = &found["totals"];
    assert_eq!(number(&totals["segments"]), number(&a["segments"]) + number(&b["segments"]));
    assert_eq!(totals["available_bytes"], a["available_bytes"]);
    let text = cli.run("disks").text();
    assert!(text.contains("2/2 online") && text.ends_with("health     healthy\n"), "{text}");
}

#[test]
fn the_advice_leads_from_a_lost_disk_to_a_healthy_store() {
    let cli = Cli::filled(2000);
    fs::rename(cli.path("b"), cli.path("lost")).unwrap();
    let (code, found) = report(&cli);
    assert_eq!((code, found["problems"][0]["kind"].as_str()), (7, Some("offline")));

    let early = cli.run("disks add @/b");
    let advice = early.stderr.replace(" --backup BACKUP", "");
    assert_eq!(follow(&cli, &advice, "to replace it").code, 7, "messages would be lost");

    let shown = String::from_utf8(cli.run("disks").stdout).unwrap();
    let asked = follow(&cli, &shown, "without a backup");
    assert_eq!((asked.code, roles(&cli).len()), (0, 2), "{asked:?}");
    let listed = String::from_utf8_lossy(&asked.stdout);
    assert!(listed.contains(" of web, stored") && listed.contains("offline  web"), "{listed}");
    cli.run("disks remove @/b --apply").text_with_warnings();
    cli.run("disks add @/b").text_with_warnings();
    let (code, found) = report(&cli);
    assert_eq!((code, found["problems"][0]["kind"].as_str()), (0, Some("abandoned")));
    cli.run("append --topic web more").text_with_warnings();
    let last = cli.run("read --last 600 --bodies").text_with_warnings();
    assert_eq!(last.lines().count(), 600, "offsets without a message do not count");
}

#[test]
fn the_command_answers_although_a_system_call_hangs() {
    let cli = Cli::new();
    // Opening a pipe without a writer never returns.
    assert!(Command::new("mkfifo").arg(cli.path("pipe")).status().unwrap().success());
    let error = cli.run("disks --conf @/pipe --timeout 100ms --json").error(17);
    assert_eq!(error["kind"], "unresponsive");
}

#[test]
fn directories_of_a_stopped_and_of_a_running_store_are_changed() {
    let cli = Cli::filled(2000);
    let mut program = None;
    for _ in 0..2 {
        let added = cli.run("disks add @/c=read-only");
        assert!(added.code == 0 && added.stderr.contains("on the same disk"), "{added:?}");
        cli.run("disks --root @/store role @/c draining").text();
        assert_eq!(roles(&cli), ["read-write", "read-write", "draining"]);
        follow(&cli, &cli.run("disks").text(), "is drained").text();
        assert_eq!(roles(&cli).len(), 2);
        let used = cli.run("disks remove @/a --apply");
        assert!(used.code == 3 && used.stderr.contains("spanlog disks drain"), "{used:?}");
        program =
            program.or_else(|| Store::open(cli.path("store"), Options::new().shared(true)).ok());
    }
    assert_eq!(program.unwrap().disks().unwrap().len(), 2);
}

#[test]
fn a_store_that_has_deleted_early_warns_although_it_has_space_again() {
    let cli = Cli::new();
    let options = Options::new().segment_size(1 << 18).capacity(8 << 20).shared(true);
    let store = Store::open(cli.path("store"), options).unwrap();
    while store.deleted_segments().unwrap().is_empty() {
        store.append(&Message::new("web", 0, &[7; 50_000])).unwrap();
    }
    cli.run("config --capacity 64MiB").text();
    let (code, found) = report(&cli);
    assert_eq!((code, found["problems"][0]["kind"].as_str()), (0, Some("full")));
    assert_ne!(found["totals"]["headroom_bytes"], 0);
}

#[test]
fn deleting_that_frees_no_space_is_a_warning() {
    let cli = Cli::filled(10);
    let store = Store::open(cli.path("store"), Options::new().shared(true)).unwrap();
    while store.segments().unwrap().len() < 6 {
        store.append(&Message::new("web", 0, &[7; 50_000])).unwrap();
    }
    for name in ["a", "b"] {
        store.set_usage(cli.path(name), Usage::new(87 << 30, 13 << 30)).unwrap();
    }
    store.clean(None).unwrap();
    let (code, found) = report(&cli);
    let title = found["problems"][0]["title"].as_str();
    assert_eq!((code, title), (0, Some("deleting segments frees no space")), "{found}");
}

#[test]
fn refused_appends_that_only_the_owner_knows_have_their_own_code() {
    let cli = Cli::filled(10);
    let store = Store::open(cli.path("store"), Options::new().shared(true)).unwrap();
    for name in ["a", "b"] {
        store.set_usage(cli.path(name), Usage::new(99 << 20, 1 << 20)).unwrap();
    }
    store.append(&Message::new("web", 0, b"tea")).unwrap_err();
    let (code, found) = report(&cli);
    assert_eq!((code, found["problems"][0]["kind"].as_str()), (5, Some("refused")));
    assert_eq!(
        (&found["from_owner"], &found["totals"]["headroom_bytes"]),
        (&true.into(), &0.into())
    );
}

#[test]
fn a_root_that_will_be_full_first_limits_the_headroom_and_is_a_problem() {
    let cli = Cli::new();
    fs::create_dir(cli.path("store")).unwrap();
    let Some(_disk) = SmallDisk::mount(&cli.path("store"), "4m") else {
        return println!("skipped: no permission to mount a file system");
    };
    let options = Options::new().segment_size(1 << 18).max_body(1 << 16).queue_file_size(20_000);
    // Its files would move to the other disk.
    let options = options.key_index(false);
    let store = Store::open(cli.path("store"), options.directory(cli.path("log"))).unwrap();
    let messages = vec![Message::new("web", 0, b"tea"); 500];
    while store.inspect().unwrap().root_disk.used_ratio < Some(0.76) {
        store.append_many(&messages).unwrap();
        store.wait_indexed().unwrap();
    }
    let (code, found) = report(&cli);
    let problems = found["problems"].as_array().unwrap();
    assert!(code == 0 && problems.iter().any(|row| row["kind"] == "root_filling"), "{found}");
    assert!(found["totals"]["headroom_bytes"].as_u64().unwrap() < 4 << 20, "{found}");
}

#[test]
fn a_key_index_that_can_leave_the_root_does_not_limit_the_headroom() {
    let cli = Cli::new();
    fs::create_dir(cli.path("store")).unwrap();
    let Some(_disk) = SmallDisk::mount(&cli.path("store"), "8m") else {
        return println!("skipped: no permission to mount a file system");
    };
    let options = Options::new().segment_size(1 << 18).max_body(1 << 16).queue_file_size(20_000);
    let store = Store::open(cli.path("store"), options.directory(cli.path("log"))).unwrap();
    let messages = vec![Message::new("web", 0, b"tea").keys(&["a", "b", "c"]); 100];
    while store.inspect().unwrap().root_disk.used_ratio < Some(0.6) {
        store.append_many(&messages).unwrap();
        store.wait_keys_indexed().unwrap();
    }
    store.close().unwrap();
    let (_, found) = report(&cli);
    let totals = &found["totals"];
    // A fifth of the root is left below `force`. The queues take an eighth of what the log does.
    let headroom = totals["headroom_bytes"].as_u64().unwrap();
    assert!((10 << 20..32 << 20).contains(&headroom), "{found}");
}

#[test]
fn a_scrub_finds_damage_and_the_reports_show_its_age() {
    let cli = Cli::filled(2000);
    assert!(cli.run("inspect").text().contains("scrubbed  never"));
    assert!(cli.run("scrub").text().contains("0 damaged ranges"));
    assert!(cli.run("inspect metrics").text().contains("\nspanlog_scrub_age_seconds "));
    assert!(cli.run("inspect map").text().contains(" ago</b>"));

    let inspection = cli.run("inspect --json").object();
    let options = Options::new().shared(true);
    let owner = Store::open(inspection["root"].as_str().unwrap(), options).unwrap();
    let file = fs::File::options().write(true).open(&owner.segments().unwrap()[0].path).unwrap();
    file.write_all_at(b"rot", 90).unwrap();
    let ran = cli.run("scrub --json");
    let found: Value = serde_json::from_slice(&ran.stdout).unwrap();
    assert_eq!((ran.code, found["damaged"][0]["range"]["start"].as_u64()), (1, Some(0)));
    assert_eq!(report(&cli).1["problems"][0]["kind"], "damaged");
}

#[test]
fn the_command_the_page_and_the_metrics_show_the_protection() {
    let cli = Cli::new();
    let mount = |name| {
        fs::create_dir(cli.path(name)).unwrap();
        SmallDisk::mount(&cli.path(name), "8m")
    };
    let [Some(_a), Some(_b)] = ["a", "b"].map(mount) else {
        return println!("skipped: no permission to mount a file system");
    };
    let check = |state: &str| {
        for (line, expected) in [
            ("disks", format!("\nredundancy {state}: ")),
            ("inspect map", format!(">{state}: ")),
            ("inspect metrics", format!("\nspanlog_protection{{state=\"{state}\"}} 1\n")),
        ] {
            let text = String::from_utf8(cli.run(line).stdout).unwrap();
            assert!(text.contains(&expected), "{text}");
        }
    };
    let created = cli.run("init --directory @/a/log --directory @/b/log --segment-size 64KiB");
    assert!(created.stderr.contains("the store is unprotected: "), "{created:?}");
    check("unprotected");

    // Without threads, the old segments get no mirrors yet.
    let store = Store::open(cli.path("store"), Options::new().background(false)).unwrap();
    for _ in 0..200 {
        store.append(&Message::new("web", 0, &[1; 1000])).unwrap();
    }
    store.flush().unwrap();
    store.configure(&Options::new().redundancy(Redundancy::Mirror)).unwrap();
    store.close().unwrap();
    check("degraded");
    cli.run("disks rebalance --apply").text_with_warnings();
    check("protected");
}
