//! `perf/report` writes the saved results into RESULTS.md.

use std::{fs, path::PathBuf};

use anyhow::{Context, Result, bail};
use clap::Parser;
use ringlane_perf::machine::Saved;

/// Writes a page from the results that the other tools saved with --json. Each result appears with its table, machine,
/// time and command. The text before and after the page's two markers is kept.
#[derive(Parser)]
#[command(name = "perf/report", version, verbatim_doc_comment)]
struct Options {
    /// Saved results, or directories of *.json, in page order
    #[arg(required = true)]
    saved: Vec<PathBuf>,
    /// The page to write
    #[arg(long, short, default_value = "perf/RESULTS.md")]
    output: PathBuf,
}

const BEGIN: &str = "<!-- perf/report writes from here -->\n";
const END: &str = "\n<!-- perf/report writes up to here -->\n";

/// Titles in the order of the page.
const TOOLS: [(&str, &str); 20] = [
    ("compare", "Speed compared with other servers"),
    ("compare-latency", "Latency from idle to saturation"),
    ("scaling", "Many lanes, projected"),
    ("compare-scaling", "Many lanes compared with Valkey's I/O threads"),
    ("compare-replicated", "Three nodes compared with Valkey"),
    ("compare-persistence", "Persistence compared with Valkey"),
    ("compare-security", "TLS and users compared with Valkey"),
    ("compare-capacity", "Compression and cold storage"),
    ("memory", "Memory per item"),
    ("memory-collections", "Memory of small collections"),
    ("plan", "Capacity plans compared with real runs"),
    ("stall", "Longest stalls"),
    ("hitratio", "Hit ratios"),
    ("replay", "A trace through real connections"),
    ("load", "Load"),
    ("chaos-availability", "Availability"),
    ("chaos-outage", "A node is killed"),
    ("chaos-handover", "A node is restarted"),
    ("chaos-forward", "Forwarded requests"),
    ("chaos-copying", "While shards are copied"),
];

fn main() -> std::process::ExitCode {
    ringlane_perf::finish(run())
}

fn run() -> Result<()> {
    let options = Options::parse();
    let saved = read(&options.saved)?;
    let old = fs::read_to_string(&options.output).unwrap_or_default();
    fs::write(&options.output, splice(&old, &page(&saved)?))
        .with_context(|| options.output.display().to_string())?;
    println!("{}: {} results", options.output.display(), saved.len());
    Ok(())
}

fn read(paths: &[PathBuf]) -> Result<Vec<Saved>> {
    let mut saved = Vec::new();
    for path in paths.iter().map(files).collect::<Result<Vec<_>>>()?.concat() {
        let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let one: Saved = serde_json::from_str(&text)
            .with_context(|| format!("{} was not written by a perf tool", path.display()))?;
        saved.push(one);
    }
    Ok(saved)
}

fn files(path: &PathBuf) -> Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.clone()]);
    }
    let mut found = Vec::new();
    for entry in fs::read_dir(path).with_context(|| path.display().to_string())? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "json") {
            found.push(path);
        }
    }
    if found.is_empty() {
        bail!("no *.json in {}", path.display());
    }
    found.sort();
    Ok(found)
}

/// Replaces the text between the markers. A page without them is replaced as a whole.
fn splice(old: &str, generated: &str) -> String {
    let before = old.split_once(BEGIN).map_or("# Results\n\n", |(before, _)| before);
    let after = old.split_once(END).map_or("", |(_, after)| after);
    [before, BEGIN, generated, END, after].concat()
}

fn page(saved: &[Saved]) -> Result<String> {
    let unknown = saved.iter().find(|one| !TOOLS.iter().any(|(tool, _)| *tool == one.tool));
    if let Some(one) = unknown {
        bail!("a result of an unknown tool: {}", one.tool);
    }
    let mut out = String::new();
    for (tool, title) in TOOLS {
        let mut of_tool = saved.iter().filter(|one| one.tool == tool).peekable();
        if of_tool.peek().is_none() {
            continue;
        }
        out.extend(["\n## ", title, "\n"]);
        for one in of_tool {
            out.extend([
                "\n`",
                &one.command,
                "`, ",
                &one.when,
                "\n\n",
                &one.machine.line(),
                "\n\n",
            ]);
            out.extend([without_goals(&one.markdown).trim_end(), "\n"]);
        }
    }
    Ok(out)
}

/// Removes the columns and verdicts about goals, which only those who work on the server need.
fn without_goals(markdown: &str) -> String {
    let (mut out, mut has_goal_column) = (String::new(), false);
    for line in markdown.lines() {
        let row = line.strip_suffix('|').and_then(|it| it.rsplit_once('|'));
        has_goal_column = row.is_some_and(|(_, last)| has_goal_column || last.trim() == "goal");
        if let Some((other_cells, _)) = row.filter(|_| has_goal_column) {
            out.extend([other_cells, "|\n"]);
        } else if !line.starts_with("goal ") {
            out.extend([line, "\n"]);
        } else if let Some((_, remarks)) = line.split_once("; ") {
            let mut letters = remarks.chars();
            out.extend(letters.next().map(|first| first.to_ascii_uppercase()));
            out.extend([letters.as_str(), "\n"]);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlane_perf::machine::Machine;

    fn saved(tool: &str, markdown: &str) -> Saved {
        Saved {
            tool: tool.into(),
            command: format!("perf/{tool} --x"),
            when: "2026-01-01 00:00:00 UTC".into(),
            machine: Machine { cpu: "A".into(), cores: 2, memory_gib: 4, kernel: "6.1".into() },
            markdown: markdown.into(),
            results: serde_json::Value::Null,
        }
    }

    #[test]
    fn every_result_stands_under_its_title_with_machine_and_command() {
        let page = page(&[saved("stall", "| late |"), saved("compare", "| early |")]).unwrap();
        let at = |text: &str| page.find(text).unwrap_or_else(|| panic!("{text}: {page}"));
        assert!(
            at("## Speed") < at("| early |")
                && at("| early |") < at("## Longest")
                && at("## Longest") < at("| late |")
        );
        assert!(
            page.contains("`perf/stall --x`")
                && page.contains("Linux 6.1")
                && !page.contains("## Hit")
        );
        assert!(super::page(&[saved("other", "")]).is_err());
    }

    #[test]
    fn the_page_keeps_the_figures_and_leaves_out_the_goals() {
        for (markdown, expected) in [
            ("| a | goal |\n| 1 | 0.5 |\n\n| b | c |\n", "| a |\n| 1 |\n\n| b | c |\n"),
            ("goal 0.50: missed; single starts gave 0.4\n", "Single starts gave 0.4\n"),
            ("goal 0.50: reached\n", ""),
        ] {
            assert_eq!(without_goals(markdown), expected);
        }
    }

    #[test]
    fn the_published_page_matches_the_saved_results() {
        let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
        let generated = page(&read(&[directory.join("results")]).unwrap()).unwrap();
        let published = fs::read_to_string(directory.join("RESULTS.md")).unwrap();
        assert!(splice(&published, &generated) == published, "run `perf/report perf/results`");
    }
}
