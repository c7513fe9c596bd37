//! Keeps `README.md` short. Details belong in `docs`.

use crate::source::read;

#[test]
fn the_readme_has_at_most_150_lines() {
    let lines = read("README.md").lines().count();
    assert!(lines <= 150, "README.md has {lines} lines");
}
