//! Real processes that share a store, and are killed at random moments.

use std::collections::{HashSet, VecDeque};
use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};

use spanlog_tests::rounds::rounds;
use tempfile::tempdir;

use super::*;

fn start(mode: &str, root: &Path, output: impl Into<Stdio>) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sharer"));
    command.arg(mode).arg(root).stdin(Stdio::piped()).stdout(output).spawn().unwrap()
}

pub fn kill(mut child: Child) {
    child.kill().unwrap();
    assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGKILL), "a call has failed");
}

/// Starts a process that is the owner of `dir/store`.
pub fn start_owner(dir: &Path) -> Child {
    let mut owner = start("own", dir, Stdio::piped());
    BufReader::new(owner.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    owner
}

/// Runs four processes, and keeps replacing the oldest. Returns the words of the lines that they
/// printed.
fn run_with_kills(root: &Path) -> Vec<Vec<String>> {
    let (output, input) = std::io::pipe().unwrap();
    let start = || start("store", root, input.try_clone().unwrap());
    let mut children: VecDeque<_> = (0..4).map(|_| start()).collect();
    let mut output = BufReader::new(output).lines();
    let mut lines = Vec::new();
    for _ in 0..rounds(40) {
        lines.extend(output.by_ref().take(fastrand::usize(1..2000)));
        kill(children.pop_front().unwrap());
        children.push_back(start());
    }
    children.into_iter().for_each(kill);
    drop(input);
    let lines = lines.into_iter().chain(output);
    lines.map(|line| line.unwrap().split(' ').map(str::to_owned).collect()).collect()
}

#[test]
fn kills_neither_lose_jobs_nor_repeat_appends() {
    let dir = tempdir().unwrap();
    let lines = run_with_kills(dir.path());
    let store = open(&dir);
    let stored = bodies(&store);
    let cursor = workers(&store);
    let mut unseen: HashSet<_> = stored.iter().collect();
    assert_eq!(unseen.len(), stored.len(), "a message was stored twice");
    let mut done = HashSet::new();
    for line in &lines {
        match &*line[0] {
            "put" => assert_eq!(stored[line[2].parse::<usize>().unwrap()], line[1]),
            "got" => _ = unseen.remove(&line[1]),
            _ => _ = done.insert(&line[1]),
        }
    }
    for _ in 0..cursor.lag().unwrap().messages {
        let (job, _) = lease(&cursor, LONG).expect("the job is delivered again");
        let offset = job.offset.get();
        assert!(!done.contains(&stored[offset as usize]), "job {offset} was acknowledged");
        unseen.remove(&stored[offset as usize]);
        cursor.ack(job).unwrap();
    }
    assert_eq!(unseen, HashSet::new());
}

#[test]
fn the_job_of_a_killed_process_returns_although_its_forked_child_lives() {
    for kills_owner in [false, true] {
        let dir = tempdir().unwrap();
        put(&open(&dir), "job");
        let _owner = (!kills_owner).then(|| open(&dir));
        let mut holder = start("hold", dir.path(), Stdio::piped());
        let _keeps_child_alive = holder.stdin.take();
        BufReader::new(holder.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let store = open(&dir);
        let cursor = workers(&store);
        assert_eq!(take(&cursor, NOW), None);
        kill(holder);
        assert_eq!(take(&cursor, LONG), Some((0, 2)));
    }
}
