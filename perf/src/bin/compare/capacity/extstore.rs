//! This module runs memcached with extstore, and keeps its file out of the page cache.

use std::{
    collections::HashMap,
    io::{BufRead, BufReader, Write},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use anyhow::{Context, Result};
use ringlane_perf::{
    client::Client,
    cpu::pin,
    servers::{Server, Setup},
};
use rustix::fs::{Advice, fadvise};
use tempfile::NamedTempFile;

/// It has as many I/O threads as Ringlane. With the default sleep of a second, it would evict while it is filled.
const OPTIONS: &str = "ext_threads=16,ext_max_sleep=1000";
/// Dropping a few pages often delays the load generator less than dropping many at once.
const DROP_INTERVAL: Duration = Duration::from_millis(10);

pub struct Extstore {
    pub server: Server,
    file: NamedTempFile,
}

impl Extstore {
    pub fn start(setup: Setup, file_mib: u64) -> Result<Self> {
        let file = NamedTempFile::new()?;
        let options = format!("ext_path={}:{file_mib}m,{OPTIONS}", file.path().display());
        let server = Server::start(&Setup { extra: vec!["-o".to_owned(), options], ..setup })?;
        Ok(Self { server, file })
    }

    /// Runs `work` while a thread on these cores keeps dropping the file's pages from the page cache.
    pub fn without_page_cache(
        &self,
        cores: &[usize],
        work: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let drop_pages = || fadvise(&self.file, 0, None, Advice::DontNeed);
        self.file.as_file().sync_data()?;
        drop_pages()?;
        thread::scope(|scope| {
            let (working, ended) = mpsc::channel::<()>();
            let dropper = scope.spawn(move || -> Result<()> {
                pin(cores)?;
                while ended.recv_timeout(DROP_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    drop_pages()?;
                }
                Ok(())
            });
            let result = work();
            drop(working);
            result.and(dropper.join().expect("the thread does not panic"))
        })
    }

    /// The chunk size of the most used slab class, which holds the keys of values on disk, and a share of the hash table.
    pub fn bytes_per_cold_key(&self) -> Result<f64> {
        let stats = self.stats()?;
        let stat = |name: &str| {
            stats
                .get(name)
                .map(|it| *it as f64)
                .with_context(|| format!("memcached reports no {name}"))
        };
        let classes = stats
            .iter()
            .filter_map(|(name, used)| Some((used, name.strip_suffix(":used_chunks")?)));
        let (_, class) = classes.max().context("memcached is empty")?;
        Ok(stat(&format!("{class}:chunk_size"))? + stat("hash_bytes")? / stat("curr_items")?)
    }

    fn stats(&self) -> Result<HashMap<String, u64>> {
        let mut socket = Client::connect(self.server.address, super::PATIENCE)?.into_stream();
        socket.write_all(b"stats\r\nstats slabs\r\nquit\r\n")?;
        let lines = BufReader::new(socket).lines().collect::<Result<Vec<_>, _>>()?;
        let parse = |line: &String| {
            let (name, value) = line.strip_prefix("STAT ")?.split_once(' ')?;
            Some((name.to_owned(), value.parse().ok()?))
        };
        Ok(lines.iter().filter_map(parse).collect())
    }
}
