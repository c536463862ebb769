//! This module reads the progress and the cost of a server's background work, including that of a forked child.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use ringlane_perf::{
    client::{Client, info_field, info_numbers},
    servers::{DISK_PATIENCE, Server},
    signals,
};

const POLL: Duration = Duration::from_millis(20);

pub struct Watch<'a> {
    server: &'a Server,
    client: Client,
}

impl<'a> Watch<'a> {
    pub fn new(server: &'a Server) -> Result<Self> {
        Ok(Self { server, client: server.client()? })
    }

    fn field(&mut self, section: &str, name: &str) -> Result<String> {
        let info = self.client.info(section)?;
        Ok(info_field(&info, name).with_context(|| format!("INFO has no {name}"))?.to_owned())
    }

    pub fn number(&mut self, section: &str, name: &str) -> Result<f64> {
        self.field(section, name)?.parse().with_context(|| format!("reading {name} of INFO"))
    }

    /// Whether no save or rewrite is pending. It fails if the last one has failed.
    pub fn is_idle(&mut self) -> Result<bool> {
        let info = self.client.info("persistence")?;
        for name in ["rdb_last_bgsave_status", "aof_last_bgrewrite_status"] {
            ensure!(info_field(&info, name) == Some("ok"), "{name}:\n{}", self.server.log_tail());
        }
        let busy = ["rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled"];
        Ok(busy.iter().all(|name| info_field(&info, name) == Some("0")))
    }

    pub fn has_journal(&mut self) -> Result<bool> {
        Ok(self.field("persistence", "aof_enabled")? == "1" && self.is_idle()?)
    }

    pub fn is_link_up(&mut self) -> Result<bool> {
        Ok(info_field(&self.client.info("replication")?, "master_link_status") == Some("up"))
    }

    pub fn wait_until(&mut self, is_done: fn(&mut Self) -> Result<bool>) -> Result<()> {
        self.repeat_until(is_done, || {
            thread::sleep(POLL);
            Ok(())
        })
    }

    pub fn repeat_until(
        &mut self,
        is_done: fn(&mut Self) -> Result<bool>,
        mut step: impl FnMut() -> Result<()>,
    ) -> Result<()> {
        let began = Instant::now();
        loop {
            signals::check()?;
            step()?;
            if is_done(self)? {
                return Ok(());
            }
            ensure!(
                began.elapsed() < DISK_PATIENCE,
                "the server has not finished after {DISK_PATIENCE:?}:\n{}",
                self.server.log_tail()
            );
        }
    }

    /// The CPU time of all threads and of the children that have exited.
    pub fn cpu_seconds(&mut self) -> Result<f64> {
        Ok(self.server.meter()?.read()?.as_secs_f64()
            + self.number("cpu", "used_cpu_sys_children")?
            + self.number("cpu", "used_cpu_user_children")?)
    }

    /// Resets the longest turn, and lowers the peak of the resident memory to its current value.
    pub fn reset_peaks(&mut self) -> Result<()> {
        self.client.command("CONFIG RESETSTAT")?;
        fs::write(format!("/proc/{}/clear_refs", self.server.pid()), "5")
            .context("resetting the peak of the resident memory")
    }

    pub fn resident_peak_bytes(&self) -> Result<f64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.server.pid()))?;
        let peak = info_field(&status, "VmHWM").context("the kernel reports no VmHWM")?;
        Ok(peak.trim_end_matches(" kB").parse::<f64>()? * 1024.0)
    }

    pub fn longest_turn_us(&mut self) -> Result<f64> {
        let turns = info_numbers(&self.client.info("lanes")?, "longest_turn_us");
        Ok(turns.iter().map(|(_, us)| *us).max().context("INFO has no longest_turn_us")? as f64)
    }
}
