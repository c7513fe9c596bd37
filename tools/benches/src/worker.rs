//! Starts workers and sends them the commands of [`crate::protocol`].

use std::env;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use crate::protocol::Outcome;

/// The programs of the workers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Program {
    /// This program.
    Spanlog,
    /// `tools/benches/peers/src`: LMDB and SQLite.
    Peers,
    /// `tools/benches/peers/Peers.java`: RocketMQ's store and Chronicle Queue.
    Java,
    /// `bindings-python/benches/worker.py`.
    Python,
    /// `bindings-node/bench/worker.js`.
    Node,
}

impl Program {
    /// Returns the command, or nothing if the program is not installed. `cargo xtask bench`
    /// installs all programs that a benchmark uses, and sets their variables.
    pub fn command(self) -> Option<Command> {
        let variable = |name: &str| env::var(name).ok();
        let words = match self {
            Self::Spanlog => vec![env::current_exe().ok()?.to_str()?.into(), "--worker".into()],
            Self::Peers => vec![variable("BENCH_PEERS")?],
            Self::Java => vec![
                "java".into(),
                "@tools/benches/peers/java.args".into(),
                format!("--class-path={}", variable("BENCH_CLASSPATH")?),
                "Peers".into(),
            ],
            Self::Python => {
                vec![variable("BENCH_PYTHON")?, "bindings-python/benches/worker.py".into()]
            }
            Self::Node => {
                vec!["node".into(), "bindings-node/bench/worker.js".into(), variable("BENCH_NODE")?]
            }
        };
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        Some(command)
    }

    /// Starts a worker.
    pub fn start(self) -> Outcome<Worker> {
        Worker::start(&mut self.command().ok_or_else(|| format!("{self:?} is not installed"))?)
    }
}

/// A running worker. Dropping it kills the process, so that it does not flush data that is about to
/// be deleted.
pub struct Worker {
    child: Child,
    answers: BufReader<ChildStdout>,
}

impl Worker {
    /// Starts a command.
    pub fn start(command: &mut Command) -> Outcome<Self> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let answers = BufReader::new(child.stdout.take().expect("standard output is a pipe"));
        Ok(Self { child, answers })
    }

    /// Sends a command.
    pub fn send(&mut self, command: &str) -> Outcome<()> {
        let commands = self.child.stdin.as_mut().expect("standard input is a pipe");
        Ok(commands.write_all(format!("{command}\n").as_bytes())?)
    }

    /// Waits for the answer to a command.
    pub fn receive<const N: usize>(&mut self) -> Outcome<[f64; N]> {
        let mut line = String::new();
        self.answers.read_line(&mut line)?;
        let numbers: Vec<f64> = line.split_whitespace().flat_map(str::parse).collect();
        numbers.try_into().map_err(|_| format!("a worker failed; its answer is {line:?}").into())
    }

    /// Sends a command, and returns the answer.
    pub fn ask(&mut self, command: &str) -> Outcome<f64> {
        self.send(command)?;
        let [answer] = self.receive()?;
        Ok(answer)
    }

    /// Ends the input, and waits until the worker has exited.
    pub fn finish(mut self) -> Outcome<()> {
        if self.child.wait()?.success() { Ok(()) } else { Err("a worker failed".into()) }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
