//! This module implements `ringlane plan`, which estimates the nodes, memory, CPU and bandwidth that a workload needs.
//! It contacts no server. `docs/capacity.md` describes the model.

pub mod arguments;
mod costs;
mod model;
mod node;
mod report;
mod storage;
mod workload;

use std::path::PathBuf;

use costs::Costs;
use model::Deployment;
use workload::Workload;

/// What the command line asks for.
#[derive(Debug)]
pub struct Planning {
    workload: Workload,
    deployment: Deployment,
    costs: Option<PathBuf>,
    json: bool,
}

impl Planning {
    /// Returns the text to print, or one line that says why there is no plan.
    pub fn run(&self) -> Result<String, String> {
        // The size of a large value depends on the allocator's size classes.
        crate::allocator::introduce();
        let costs = Costs::load(self.costs.as_deref())?;
        let plan = model::plan(&self.workload, &self.deployment, &costs)
            .map_err(|refusal| report::refusal(refusal, &self.deployment))?;
        let write = if self.json { report::json } else { report::text };
        Ok(write(&plan, &self.deployment, &costs.machine))
    }
}
