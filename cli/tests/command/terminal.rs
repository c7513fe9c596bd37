//! Tests that text from a store cannot send control characters to the terminal.

use crate::run::{Cli, run_with};

/// Sequences that clear the screen, set the window title and move the cursor, DEL, an 8-bit CSI,
/// and a line that looks like an error message.
const NAME: &str = "s\u{1b}[2J\u{1b}]0;x\u{7}\u{8}\r\u{7f}\u{9b}2Jt\nerror: fake";

/// Regression test: paths and cursor names could clear the screen or imitate other output.
#[test]
fn control_characters_are_escaped() {
    let cli = Cli::new();
    let root = cli.path(NAME);
    let root = root.to_str().unwrap();
    let run = |line: &str, input: &[u8]| {
        let mut words: Vec<_> = line.split(' ').collect();
        words.extend(["--root", root]);
        let ran = run_with(&words, input);
        let text = format!("{}{}", String::from_utf8(ran.stdout).unwrap(), ran.stderr);
        let bad = text.chars().find(|&c| c.is_control() && c != '\n');
        assert!(bad.is_none() && !text.contains("\nerror: fake"), "{line}: {text:?}");
        (ran.code, text)
    };
    let property = format!("name={}", NAME.replace('\n', " "));
    let words = [
        "append",
        "--topic",
        "t",
        "--segment-size",
        "64KiB",
        "--property",
        &property,
        "--keys",
        "k",
    ];
    let appended = run_with(&[&words[..], &["tea", "--root", root]].concat(), b"");
    assert_eq!(appended.code, 0, "{appended:?}");
    let offsets = serde_json::json!({"offsetTable": {(format!("t@{NAME}")): {"0": 0}}});
    let offsets = offsets.to_string();
    assert_eq!(run("cursors import --apply", offsets.as_bytes()).0, 0);
    for command in [
        "inspect",
        "disks",
        "read",
        "query --topic t k",
        "clean",
        "recover",
        "verify",
        "repair",
        "cursors list",
        "cursors lag",
    ] {
        for json in ["", " --json"] {
            let (code, text) = run(&format!("{command}{json}"), b"");
            assert_eq!(code, 0, "{command}{json}: {text}");
        }
    }
    // Errors name paths too.
    std::fs::write(cli.path(NAME).join(".spanlog/store"), "spanlog 9\n").unwrap();
    for json in ["", " --json"] {
        assert_eq!(run(&format!("inspect{json}"), b"").0, 10);
        assert_eq!(run(&format!("destroy --apply{json}"), b"").0, 10);
    }
}
