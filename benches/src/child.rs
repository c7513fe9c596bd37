//! Child processes, which benchmarks kill or whose memory they measure.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::harness::Outcome;

/// Starts this program again, to run `task` in `dir`.
pub fn start_child(task: &str, dir: &Path) -> Outcome<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--child", task]).arg(dir).stdout(Stdio::piped());
    Ok(command.spawn()?)
}

/// Waits for the first line that a child prints.
pub fn first_line(child: &mut Child) -> Outcome<String> {
    let mut line = String::new();
    let out = child.stdout.take().expect("stdout is a pipe");
    BufReader::new(out).read_line(&mut line)?;
    Ok(line.trim().to_owned())
}
