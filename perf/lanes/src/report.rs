//! This module holds the results of a run, and formats them as tables and as a plot.

use std::fmt::Write;

use ringlane_perf::{
    svg::{self, Line, Plot, Scale},
    table::Table,
    workload::Load,
};
use serde::Serialize;

use crate::projection::{Costs, Kernel, Projection};

/// One load at one number of lanes.
#[derive(Serialize)]
pub struct Point {
    pub lanes: usize,
    pub in_memory: Costs,
    pub projected: Option<Projection>,
}

/// What real servers on one core have spent on a request.
#[derive(Clone, Copy, Serialize)]
pub struct OverSockets {
    pub ringlane_cpu_ns: f64,
    pub valkey_cpu_ns: Option<f64>,
}

/// One load at all numbers of lanes, in ascending order.
#[derive(Serialize)]
pub struct Curve {
    pub load: Load,
    pub over_sockets: Option<OverSockets>,
    pub kernel: Option<Kernel>,
    pub points: Vec<Point>,
}

impl Curve {
    pub fn markdown(&self) -> String {
        let mut head = vec!["lanes", "CPU ns", "parcels", "wake-ups", "turns", "busiest lane"];
        let valkey_ns = self.over_sockets.and_then(|it| it.valkey_cpu_ns);
        if self.kernel.is_some() {
            head.extend(["projected CPU ns", "projected requests/s", "times one lane"]);
        }
        head.extend(valkey_ns.map(|_| "projected CPU against Valkey"));
        let mut table = Table::new(head);
        for Point { lanes, in_memory, projected } in &self.points {
            let mut row = vec![
                lanes.to_string(),
                format!("{:.0}", in_memory.cpu_ns),
                format!("{:.3}", in_memory.parcels),
                format!("{:.3}", in_memory.wake_ups),
                format!("{:.3}", in_memory.turns),
                format!("{:.1}%", 100.0 * in_memory.busiest_share),
            ];
            if let Some(Projection { cpu_ns, per_second }) = projected {
                row.extend([format!("{cpu_ns:.0}"), format!("{per_second:.0}")]);
                row.push(format!("{:.1}", per_second / self.first_rate()));
                row.extend(valkey_ns.map(|valkey_ns| format!("{:.2}", cpu_ns / valkey_ns)));
            }
            table.row(row);
        }
        let mut text = format!("### {}\n\n{}", self.load.title(), table.markdown());
        if let (Some(over_sockets), Some(kernel)) = (self.over_sockets, self.kernel) {
            let valkey =
                valkey_ns.map_or_else(String::new, |ns| format!(", and Valkey {ns:.0} ns"));
            writeln!(
                text,
                "\nOver sockets, one lane takes {:.0} ns{valkey}. The projection adds {:.0} ns for each send and \
                 {:.0} ns for each wake-up.",
                over_sockets.ringlane_cpu_ns, kernel.send_ns, kernel.wake_up_ns
            )
            .expect("a String grows");
        }
        text
    }

    /// The projected rate of one lane.
    fn first_rate(&self) -> f64 {
        self.points[0].projected.map_or(f64::NAN, |it| it.per_second)
    }

    /// The projected rates in this unit.
    fn line(&self, unit: f64) -> Line<'static> {
        let point = |it: &Point| Some((it.lanes as f64, it.projected?.per_second / unit));
        Line { name: self.load.title(), points: self.points.iter().filter_map(point).collect() }
    }
}

/// Draws the projected rates as an SVG file.
pub fn plot(curves: &[Curve], machine: &str) -> String {
    let x = ("lanes, each on a core of its own", Scale::Doubling);
    let rates = Plot {
        title: "PROJECTION, not a measurement: requests a second at the main port",
        x,
        y: ("rate", Scale::Log),
        lines: curves.iter().map(|curve| curve.line(1.0)).collect(),
    };
    let gains = Plot {
        title: "PROJECTION, not a measurement: the rate against that of one lane",
        x,
        y: ("times", Scale::Doubling),
        lines: curves.iter().map(|curve| curve.line(curve.first_rate())).collect(),
    };
    let method = "perf/scaling ran the real lanes on two threads with clients in memory, and added the kernel's cost from a \
                  server with one lane.";
    svg::image(&[rates, gains], &[method, machine])
}
