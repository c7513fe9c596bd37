//! Checks the rules of CONTRIBUTING.md, and that documents match the code.

mod dependencies;
mod figures;
mod format;
mod guarantees;
mod imports;
mod isolation;
mod known_faults;
mod languages;
mod readme;
mod source;
mod tidy;
