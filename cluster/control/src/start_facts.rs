//! Finds what the server must know of its cluster before it loads a key or accepts a client.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::disk::{Directory, Mark, Marks, NodeRecord};
use crate::node::names_of_join;
use crate::transport::{Answer, Caller, Introduction, LOOKUPS_MAX, Purpose, Request, StartFacts};
use crate::{Options, StartError};

/// How long a new node waits for the others before it starts without their seed.
const ASK_MAX: Duration = Duration::from_secs(2);

/// How long a restarted node waits to hear whether the cluster got its first users while it was down.
const ASK_AGAIN_MAX: Duration = Duration::from_millis(250);

/// Whether the node's directory belongs to a cluster. A cluster that this node was still founding is forgotten first,
/// because nothing has used it and its keys are still in the standalone server's files.
pub fn has_cluster(options: &Options) -> Result<bool, StartError> {
    let directory = Directory::of_node(&options.dir, &options.address)?;
    let mut marks = Marks::read(directory.path());
    if let Some(record) = directory.node()?.filter(|it| it.cluster.is_some()) {
        if !marks.has(Mark::Founding) {
            return Ok(true);
        }
        tracing::warn!(
            "this node was stopped before its new cluster served, so the bootstrap begins again"
        );
        marks.set(&directory, Mark::HasUsers, false)?;
        marks.set(&directory, Mark::RequiresTls, false)?;
        directory.keep_node(&NodeRecord {
            cluster: None,
            is_founder: false,
            hash_seed: None,
            protocol: None,
            ..record
        })?;
    }
    marks.set(&directory, Mark::Adopting, false)?;
    marks.set(&directory, Mark::Founding, false)?;
    Ok(false)
}

/// Reads the facts from the node's directory, and asks the nodes that `--join` names for the missing ones.
pub fn find_start_facts(options: &Options) -> Result<StartFacts, StartError> {
    let names = names_of_join(options)?;
    let directory = Directory::of_node(&options.dir, &options.address)?;
    let hash_seed = directory.node()?.and_then(|record| record.hash_seed);
    let marks = Marks::read(directory.path());
    let has_users = marks.has(Mark::HasUsers);
    if hash_seed.is_some() && has_users {
        return Ok(StartFacts { hash_seed, has_users });
    }
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().max_blocking_threads(LOOKUPS_MAX).build();
    let runtime = runtime.map_err(StartError::System)?;
    let caller =
        Caller::new(Arc::clone(&options.live), options.source).map_err(StartError::System)?;
    caller.require_tls(marks.has(Mark::RequiresTls));
    let longest = if hash_seed.is_some() { ASK_AGAIN_MAX } else { ASK_MAX };
    let heard = runtime.block_on(async { timeout(longest, ask_all(caller, names)).await });
    runtime.shutdown_background();
    let heard = heard.ok().flatten().unwrap_or_default();
    Ok(StartFacts {
        hash_seed: hash_seed.or(heard.hash_seed),
        has_users: has_users || heard.has_users,
    })
}

async fn ask_all(caller: Caller, names: Vec<String>) -> Option<StartFacts> {
    let mut asked = JoinSet::new();
    for name in names {
        let caller = caller.clone();
        asked.spawn(async move {
            let introduction = Introduction { from: None, cluster: None, purpose: Purpose::Ask };
            caller.ask(&name, &introduction, &Request::StartFacts, ASK_MAX).await
        });
    }
    while let Some(answer) = asked.join_next().await {
        if let Ok(Ok((_, Answer::StartFacts(facts)))) = answer
            && facts.hash_seed.is_some()
        {
            return Some(facts);
        }
    }
    None
}
