//! This script gives the program its commit, as `SOURCE_COMMIT`. A build without git can set that variable itself.

use std::path::Path;
use std::process::Command;

const VARIABLE: &str = "SOURCE_COMMIT";
const DIGITS: usize = 8;

fn main() {
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let given = std::env::var(VARIABLE).ok().filter(|text| !text.is_empty());
    let commit =
        given.or_else(checked_out).filter(|it| it.bytes().all(|it| it.is_ascii_hexdigit()));
    let commit = commit.as_deref().map_or("unknown", |it| &it[..it.len().min(DIGITS)]);
    println!("cargo::rustc-env={VARIABLE}={commit}");
}

/// Returns the commit of the workspace, and has cargo run this script again when that changes.
fn checked_out() -> Option<String> {
    // Sources that were unpacked inside another repository must not take its commit.
    if !Path::new("../.git").exists() {
        return None;
    }
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    // The file of a branch is missing while the branch is packed. The log of HEAD changes then too.
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        let path = git(&["rev-parse", "--git-path", name]).filter(|it| Path::new(it).exists());
        if let Some(path) = path {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
