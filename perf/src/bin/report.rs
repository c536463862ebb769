//! `perf/report` writes the saved results into RESULTS.md.

use std::{fs, path::PathBuf};

use anyhow::{Context, Result, bail};
use clap::Parser;
use ringlane_perf::machine::Saved;

/// Writes a page from the results that the other tools saved with --json. Each result appears with its table, machine,
/// time and command. It replaces the text between `<!-- NAME.json -->` and `<!-- end -->` if the page has these
/// markers for its file. All other results get a title and go between the page's two general markers.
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
const RESULT_END: &str = "<!-- end -->";

/// Titles in the order of the page.
const TOOLS: [(&str, &str); 25] = [
    ("compare", "Speed compared with other servers"),
    ("compare-deep", "Two lanes under deep pipelines"),
    ("compare-latency", "Latency from idle to saturation"),
    ("scaling", "Many lanes, projected"),
    ("compare-scaling", "Many lanes compared with Valkey's I/O threads"),
    ("compare-replicated", "Three nodes compared with Valkey"),
    ("compare-persistence", "Persistence compared with Valkey"),
    ("compare-security", "TLS and users compared with Valkey"),
    ("compare-capacity", "Compression and cold storage"),
    ("compare-memcached", "The memcached port"),
    ("compare-caching", "Caching"),
    ("compare-regions", "Regions"),
    ("memory", "Memory per item"),
    ("memory-collections", "Memory of small collections"),
    ("plan", "Capacity plans compared with real runs"),
    ("stall", "Longest stalls"),
    ("misses", "Misses compared with other servers"),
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
    fs::write(&options.output, update(old, &saved)?)
        .with_context(|| options.output.display().to_string())?;
    println!("{}: {} results", options.output.display(), saved.len());
    Ok(())
}

/// Returns each result with the name of its file.
fn read(paths: &[PathBuf]) -> Result<Vec<(String, Saved)>> {
    let mut saved = Vec::new();
    for path in paths.iter().map(files).collect::<Result<Vec<_>>>()?.concat() {
        let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let one: Saved = serde_json::from_str(&text)
            .with_context(|| format!("{} was not written by a perf tool", path.display()))?;
        saved.push((path.file_name().unwrap_or_default().display().to_string(), one));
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

fn update(mut text: String, saved: &[(String, Saved)]) -> Result<String> {
    let mut unplaced = Vec::new();
    for (name, one) in saved {
        let marker = format!("<!-- {name} -->\n");
        if let Some((before, rest)) = text.split_once(&marker) {
            let (_, after) = rest
                .split_once(RESULT_END)
                .with_context(|| format!("{name} has no {RESULT_END}"))?;
            text = [before, &marker, &describe(one), "\n", RESULT_END, after].concat();
        } else {
            unplaced.push(one.clone());
        }
    }
    Ok(if unplaced.is_empty() { text } else { splice(&text, &page(&unplaced)?) })
}

/// Replaces the text between the general markers, which are appended if the page has none.
fn splice(old: &str, generated: &str) -> String {
    let old = if old.is_empty() { "# Results\n\n" } else { old };
    let before = old.split_once(BEGIN).map_or(old, |(before, _)| before);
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
        out.extend(of_tool.map(describe));
    }
    Ok(out)
}

fn describe(saved: &Saved) -> String {
    let Saved { command, when, machine, markdown, .. } = saved;
    let build = saved.build.as_ref().map(|it| format!("{it}; ")).unwrap_or_default();
    format!(
        "\n{}\n\n<sub>`{command}`; {build}{when}; {}</sub>\n",
        markdown.trim_end(),
        machine.line()
    )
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
            build: Some("ringlane 1.0 (abc)".into()),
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
    fn a_result_with_its_own_markers_replaces_only_the_text_between_them() {
        let results = [("a.json".to_owned(), saved("stall", "new"))];
        let page =
            update("before\n<!-- a.json -->\nold<!-- end -->after".into(), &results).unwrap();
        assert!(page.starts_with("before") && page.ends_with("after"), "{page}");
        assert!(page.contains("new") && page.contains("(abc)") && !page.contains("old"), "{page}");
    }

    #[test]
    fn the_published_page_matches_the_saved_results() {
        let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
        let saved = read(&[directory.join("results")]).unwrap();
        let published = fs::read_to_string(directory.join("RESULTS.md")).unwrap();
        assert_eq!(published.matches(RESULT_END).count(), saved.len(), "each table needs a result");
        assert!(
            update(published.clone(), &saved).unwrap() == published,
            "run `perf/report perf/results`"
        );
    }
}
