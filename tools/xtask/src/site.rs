//! `make docs`: builds the documents into a site with mdBook, and checks all links.
//!
//! The documents are written to be read in the repository, and some are outside of `docs`. So the
//! pages are first copied to a directory with the same layout, and their links to other files are
//! redirected to GitHub.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use xshell::{Shell, cmd};

use crate::session::Step;
use crate::{environment, tools};

const GITHUB: &str = concat!(env!("CARGO_PKG_REPOSITORY"), "/blob/main");

const SUMMARY: &str = "docs/SUMMARY.md";

/// Builds the site, and returns its directory. Fails if it or a document has a dead link.
pub fn build(step: &Step) -> Result<PathBuf> {
    let sh = &step.sh;
    let mdbook = tools::conda(step, "mdbook=0.5.2")?.join("bin/mdbook");
    let lychee = tools::conda(step, "lychee=0.23.0")?.join("bin/lychee");
    let files = cmd!(sh, "git ls-files --cached --others --exclude-standard *.md *.svg").read()?;
    // The relative links of a symbolic link's target are not valid where the link is.
    let is_regular = |file: &&str| {
        environment::root().join(file).symlink_metadata().is_ok_and(|found| found.is_file())
    };
    let files: Vec<&str> = files.lines().filter(is_regular).collect();

    let book = sh.create_temp_dir()?;
    let book = book.path();
    collect(sh, &files, book)?;
    let site = environment::target().join("site");
    step.run(cmd!(sh, "{mdbook} build {book} --dest-dir {site}"))?;

    // Links into the repository are checked in the checkout. Other sites are not contacted.
    let remap = format!(
        "^{}/(?:blob|tree)/main file://{}",
        env!("CARGO_PKG_REPOSITORY"),
        environment::root().display()
    );
    let documents = files.iter().filter(|file| !is_image(file));
    step.run(cmd!(
        sh,
        "{lychee} --offline --include-fragments --no-progress --remap {remap} {site} {documents...}"
    ))?;
    Ok(site)
}

/// Writes the sources of mdBook to `book`. `files` are the documents and images of the repository.
fn collect(sh: &Shell, files: &[&str], book: &Path) -> Result<()> {
    // The table of contents, with paths from the repository's root.
    let summary = map_links(&sh.read_file(SUMMARY)?, |target| resolve(SUMMARY, target));
    let mut included: Vec<&str> = summary.lines().filter_map(first_link).map(|it| it.1).collect();
    included.extend(files.iter().filter(|file| is_image(file)));
    for file in files.iter().filter(|file| file.starts_with("docs/") && **file != SUMMARY) {
        ensure!(included.contains(file), "{SUMMARY} does not list {file}");
    }
    for file in &included {
        let text = map_links(&sh.read_file(file)?, |target| redirect(file, target, &included));
        sh.write_file(book.join("src").join(file), text)?;
    }
    sh.write_file(book.join("src/SUMMARY.md"), &summary)?;
    Ok(sh.copy_file("docs/book.toml", book)?)
}

fn is_image(file: &str) -> bool {
    Path::new(file).extension().is_some_and(|extension| extension == "svg")
}

/// Returns the text and the target of the first link in a line.
fn first_link(line: &str) -> Option<(&str, &str)> {
    let (text, rest) = line.split_once('[')?.1.split_once("](")?;
    Some((text, rest.split_once(')')?.0))
}

/// Replaces the target of each link, except in blocks of code.
fn map_links(text: &str, replace: impl Fn(&str) -> String) -> String {
    let mut mapped = String::new();
    let mut is_code = false;
    for mut rest in text.split_inclusive('\n') {
        is_code ^= rest.trim_start().starts_with("```");
        while !is_code
            && let Some((before, link)) = rest.split_once("](")
            && let Some((target, after)) = link.split_once(')')
        {
            mapped += &format!("{before}]({})", replace(target));
            rest = after;
        }
        mapped += rest;
    }
    mapped
}

/// Returns the target that a link of `page` has in the site.
fn redirect(page: &str, target: &str, included: &[&str]) -> String {
    let path = target.split_once('#').map_or(target, |(path, _)| path);
    if path.is_empty() || path.contains(':') || included.contains(&resolve(page, path).as_str()) {
        return target.to_owned();
    }
    format!("{GITHUB}/{}", resolve(page, target))
}

/// Converts a relative link of `page` to a path from the root of the repository.
fn resolve(page: &str, target: &str) -> String {
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        if part == ".." {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.join("/")
}

#[test]
fn only_links_that_leave_the_site_are_redirected() {
    let in_site = |text: &str| {
        map_links(text, |target| redirect("docs/guides/a.md", target, &["README.md", "docs/b.svg"]))
    };
    let kept = "[a](../../README.md#x) ![b](../b.svg) [c](#y) [d](https://example.org)\n\
        ```cpp\n[&](auto error)\n```\n";
    assert_eq!(in_site(kept), kept);
    assert_eq!(in_site("See [e](../../cli/e.rs#L1)."), format!("See [e]({GITHUB}/cli/e.rs#L1)."));
}
