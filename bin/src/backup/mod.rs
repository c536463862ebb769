//! This module implements `ringlane backup`, and opens backups for `ringlane import`. A backup is a directory with
//! snapshots, and a manifest that says from which of them each shard is restored.
//!
//! | file | contents |
//! |---|---|
//! | `arguments` | the command line |
//! | `collect` | asking nodes for snapshots until every shard is in one |
//! | `node` | what a node says about itself and its cluster |
//! | `download` | receiving one snapshot |
//! | `job` | what the threads of a backup share |
//! | `directory` | the files of a backup that is being made |
//! | `stored` | opening and verifying files before they are restored |
//! | `manifest`, `verify` | the manifest, and the check of one file |

pub mod arguments;
mod collect;
mod directory;
mod download;
mod job;
mod manifest;
mod node;
pub mod stored;
mod verify;

use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use indicatif::HumanBytes;

use self::collect::Collection;
use self::directory::Directory;
use self::job::Job;
use self::manifest::Manifest;
use self::node::Node;
use crate::address::Address;
use crate::remote::describe;

pub struct Backup {
    /// The server, or any node of the cluster.
    pub source: Address,
    pub directory: PathBuf,
    /// How long to keep trying while no missing shard can be fetched.
    pub timeout: Duration,
}

impl Backup {
    /// Makes the backup and returns a summary. After a failure, it removes what it has written.
    pub fn run(&self) -> Result<String, String> {
        let Address { endpoint, login, .. } = &self.source;
        let began_at = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let job = Job::start(login.clone())?;
        let directory = Directory::create(&self.directory)?;
        job.progress.begin("downloading", 0);
        job.set_awaited(endpoint, Some("a reply"));
        let (first, _) =
            Node::ask(endpoint, login.as_ref()).map_err(|error| describe(endpoint, &error))?;
        if first.is_in_redis_cluster {
            return Err(format!(
                "{endpoint} is a node of a Redis or Valkey cluster, and has only a part of its keys; \
                 `ringlane backup` takes a standalone server or a Ringlane cluster"
            ));
        }
        let parts = Collection::new(&job, &directory, &first).complete(self.timeout)?;
        let mut manifest = Manifest::new(endpoint.to_string(), began_at, parts);
        job.progress.set_stall_cause(format!("waiting for the disk of {}", directory.display()));
        job.check()?;
        directory.finish(&mut manifest)?;
        if first.is_in_cluster {
            job.progress.note(
                "a backup has no users; if the cluster has any, keep the output of ACL LIST too",
            );
        }
        let files = manifest.files();
        Ok(format!(
            "{} keys backed up to {} ({} in {} {})\n",
            files.iter().map(|file| file.keys).sum::<u64>(),
            self.directory.display(),
            HumanBytes(files.iter().map(|file| file.bytes).sum()),
            files.len(),
            if files.len() == 1 { "file" } else { "files" }
        ))
    }
}
