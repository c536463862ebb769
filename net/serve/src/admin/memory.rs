//! This module implements the MEMORY subcommands about the whole server. `MEMORY USAGE key` runs on the key's lane
//! instead.

use std::sync::atomic::{AtomicBool, Ordering};

use ringlane_command::{Args, Reply};
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answers, Question, reports};
use ringlane_metrics::consumers::Consumer;
use ringlane_metrics::process;
use ringlane_metrics::report::LaneReport;
use ringlane_session::reply::RespReply;

use crate::execute::served::{Served, Step, Subcommand, ok};
use crate::lane::state::LaneState;
use crate::memory::figures::{Figures, ratio};

pub const SUBCOMMANDS: &[Subcommand] = &[
    ("doctor", |_, _, _| Ok(Step::Ask(REPORT, finish_doctor))),
    ("malloc-stats", |_, _, _| Ok(Step::Ask(REPORT, finish_malloc_stats))),
    ("purge", purge),
    ("stats", |_, _, _| Ok(Step::Ask(REPORT, finish_stats))),
];

const REPORT: Question = Question::Report { histograms: false };

/// `MEMORY PURGE`: runs on a thread of its own, since it may go through gigabytes.
fn purge(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    static UNDER_WAY: AtomicBool = AtomicBool::new(false);
    if let Some(allocator) = process::allocator()
        && !UNDER_WAY.swap(true, Ordering::AcqRel)
    {
        let work = || {
            (allocator.purge)();
            UNDER_WAY.store(false, Ordering::Release);
        };
        if let Err(error) = std::thread::Builder::new().name("purge".into()).spawn(work) {
            UNDER_WAY.store(false, Ordering::Release);
            tracing::warn!(%error, "Could not start a thread for MEMORY PURGE.");
        }
    }
    ok(state, id)
}

/// One value of `MEMORY STATS`.
enum Field {
    Bytes(usize),
    Share(f64),
}

/// The fields of `MEMORY STATS`: those of Redis that have a meaning here, the stores' own, and the consumers.
fn fields(figures: &Figures, reports: &[LaneReport]) -> Vec<(&'static str, Field)> {
    use Field::{Bytes, Share};
    let sum = |of: fn(&LaneReport) -> usize| Bytes(reports.iter().map(of).sum());
    let usage = &figures.allocator;
    let keys = usize::try_from(figures.keys).unwrap_or(usize::MAX);
    let mut fields = vec![
        ("peak.allocated", Bytes(figures.peak())),
        ("total.allocated", Bytes(figures.used)),
        ("startup.allocated", Bytes(figures.startup)),
        ("replication.backlog", Bytes(0)),
        ("clients.slaves", Bytes(0)),
        ("clients.normal", Bytes(figures.clients)),
        ("cluster.links", Bytes(0)),
        ("aof.buffer", Bytes(0)),
        ("lua.caches", Bytes(0)),
        ("functions.caches", Bytes(0)),
        ("overhead.total", Bytes(figures.overhead())),
        ("keys.count", Bytes(keys)),
        (
            "keys.bytes-per-key",
            Bytes((figures.dataset + figures.tables).checked_div(keys).unwrap_or(0)),
        ),
        ("dataset.bytes", Bytes(figures.dataset)),
        ("dataset.percentage", Share(figures.dataset_percentage())),
        ("peak.percentage", Share(100.0 * ratio(figures.used, figures.peak()))),
        ("allocator.allocated", Bytes(usage.allocated)),
        ("allocator.active", Bytes(usage.active)),
        ("allocator.resident", Bytes(usage.resident)),
        ("allocator-fragmentation.ratio", Share(ratio(usage.active, usage.allocated))),
        ("allocator-fragmentation.bytes", Bytes(usage.active.saturating_sub(usage.allocated))),
        ("allocator-rss.ratio", Share(ratio(usage.resident, usage.active))),
        ("allocator-rss.bytes", Bytes(usage.resident.saturating_sub(usage.active))),
        ("rss", Bytes(figures.resident.now)),
        ("fragmentation", Share(figures.fragmentation())),
        ("fragmentation.bytes", Bytes(figures.resident.now.saturating_sub(figures.used))),
        ("slab.resident", sum(|it| it.memory.slab_resident)),
        ("slab.ahead", sum(|it| it.memory.slab_ahead)),
        ("slab.live", sum(|it| it.memory.slab_live)),
        ("tables", sum(|it| it.memory.tables)),
        ("blobs", sum(|it| it.memory.blobs)),
        ("ghosts", sum(|it| it.memory.ghosts)),
        ("wheel", sum(|it| it.memory.wheel)),
        ("fixed", sum(|it| it.memory.fixed)),
    ];
    fields.extend(Consumer::ALL.iter().map(|it| (it.name(), Bytes(figures.breakdown[*it]))));
    fields
}

fn finish_stats(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let reports = reports(answers.by_lane);
    let fields = fields(&Figures::new(&state.shared, &state.config.live, &reports), &reports);
    reply.map(fields.len());
    for (name, field) in fields {
        reply.bulk(name.as_bytes());
        match field {
            Field::Bytes(bytes) => reply.integer(bytes as i64),
            Field::Share(share) => reply.double(share),
        }
    }
}

fn finish_doctor(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let reports = reports(answers.by_lane);
    let refused = reports.iter().map(|report| report.refused_writes).sum();
    reply.verbatim(&diagnosis(&Figures::new(&state.shared, &state.config.live, &reports), refused));
}

/// Describes the memory problems in the figures, if there are any. `refused` counts writes
/// that were refused for want of memory.
fn diagnosis(figures: &Figures, refused: u64) -> String {
    /// Bytes in use below which there is too little to judge by.
    const USED_MIN: usize = 5 << 20;
    const FRAGMENTATION_MAX: f64 = 1.4;
    const CLIENTS_SHARE_MAX: f64 = 0.25;
    let mut findings = Vec::new();
    if figures.used < USED_MIN {
        return "Too little memory is in use for a diagnosis.\n".to_owned();
    }
    if figures.limit > 0 && figures.resident.now as f64 > 1.05 * figures.limit as f64 {
        findings.push(
            "More memory is resident than maxmemory allows. The resident_* fields of INFO memory \
             show what takes it.",
        );
    }
    if figures.fragmentation() > FRAGMENTATION_MAX {
        findings.push(
            "Much of the resident memory is unused. It returns to the system within seconds, or \
             at once with MEMORY PURGE. If it stays, changing value sizes are fragmenting memory.",
        );
    }
    if ratio(figures.clients, figures.used) > CLIENTS_SHARE_MAX {
        findings.push(
            "Client buffers take a large share of the memory. Find the clients with CLIENT LIST \
             (tot-mem), and limit them with client-output-buffer-limit.",
        );
    }
    if refused > 0 {
        findings.push(
            "Writes were refused for lack of memory. Raise maxmemory, or choose a \
             maxmemory-policy that evicts keys.",
        );
    }
    if findings.is_empty() {
        findings.push("No memory problems were found.");
    }
    findings.join("\n") + "\n"
}

fn finish_malloc_stats(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let reports = reports(answers.by_lane);
    let figures = Figures::new(&state.shared, &state.config.live, &reports);
    let name = process::allocator().map_or("unknown", |allocator| allocator.name);
    let usage = figures.allocator;
    let mut text = format!(
        "allocator {name}: allocated {} active {} resident {}\n",
        usage.allocated, usage.active, usage.resident
    );
    for report in &reports {
        use std::fmt::Write;
        let memory = &report.memory;
        writeln!(
            text,
            "lane {}: slab resident {} ahead {} live {}, of which tables {}; blobs {} ghosts {} wheel {} \
             fixed {}",
            report.lane,
            memory.slab_resident,
            memory.slab_ahead,
            memory.slab_live,
            memory.tables,
            memory.blobs,
            memory.ghosts,
            memory.wheel,
            memory.fixed,
        )
        .expect("writing to a string");
    }
    reply.verbatim(&text);
}

#[cfg(test)]
mod tests {
    use ringlane_metrics::process::Resident;

    use super::*;

    #[test]
    fn the_doctor_reports_memory_problems() {
        let fine = Figures {
            used: 100 << 20,
            resident: Resident { now: 110 << 20, peak: 0 },
            limit: 200 << 20,
            ..Figures::default()
        };
        assert_eq!(diagnosis(&fine, 0), "No memory problems were found.\n");
        assert!(
            diagnosis(&Figures { used: 1300, ..Figures::default() }, 0)
                .starts_with("Too little memory")
        );
        let over = Figures { limit: 50 << 20, clients: 60 << 20, ..fine };
        let text = diagnosis(&over, 3);
        for part in ["maxmemory allows", "Client buffers", "Writes were refused"] {
            assert!(text.contains(part), "{part} in {text}");
        }
        let loose = Figures { resident: Resident { now: 150 << 20, peak: 0 }, ..fine };
        assert!(diagnosis(&loose, 0).contains("MEMORY PURGE"));
    }
}
