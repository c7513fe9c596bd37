//! Counts what the simulation did, so that gaps are visible.

use std::collections::BTreeMap;
use std::fmt;

use super::{Fault, Operation};

/// How often each operation ran during each fault, or was the last one before it.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    pairs: BTreeMap<(Operation, Fault), u64>,
    steps: u64,
}

impl Coverage {
    pub(super) fn count_step(&mut self) {
        self.steps += 1;
    }

    pub(super) fn count_pair(&mut self, operation: Operation, fault: Fault) {
        *self.pairs.entry((operation, fault)).or_default() += 1;
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        self.steps += other.steps;
        for (pair, count) in &other.pairs {
            *self.pairs.entry(*pair).or_default() += count;
        }
    }

    /// Returns the pairs that never occurred. Every pair is possible.
    #[must_use]
    pub fn gaps(&self) -> Vec<(Operation, Fault)> {
        let row = |&operation| Fault::ALL.iter().map(move |&fault| (operation, fault));
        let all = Operation::ALL.iter().flat_map(row);
        all.filter(|pair| !self.pairs.contains_key(pair)).collect()
    }
}

/// Prints a row for each operation and a numbered column for each fault.
impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<16}", format!("{} steps", self.steps))?;
        (1..=Fault::ALL.len()).try_for_each(|column| write!(f, "{column:>6}"))?;
        for &operation in Operation::ALL {
            write!(f, "\n{:<16}", format!("{operation:?}"))?;
            for &fault in Fault::ALL {
                write!(f, "{:>6}", self.pairs.get(&(operation, fault)).unwrap_or(&0))?;
            }
        }
        for (column, fault) in (1..).zip(Fault::ALL) {
            write!(f, "\n{column:>2}: {fault:?}")?;
        }
        Ok(())
    }
}
