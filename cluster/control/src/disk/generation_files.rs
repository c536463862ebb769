//! Names the files that belong to one generation of the cluster.

use ringlane_cluster_core::bootstrap::ClusterId;

#[derive(Clone, Copy, Debug)]
pub struct GenerationFiles(pub ClusterId);

/// The beginnings of the names, which the generation follows.
const KINDS: [&str; 3] = ["log", "table", "origin"];

impl GenerationFiles {
    /// The names of the Raft log, of its snapshot, and of the file that says in which generation the data originates.
    pub fn names(self) -> [String; KINDS.len()] {
        let ClusterId { generation, drawn, .. } = self.0;
        KINDS.map(|kind| format!("{kind}-{generation}-{drawn:016x}"))
    }

    /// Whether this is the name of such a file, in any generation.
    pub fn is_name(name: &str) -> bool {
        let [kind, generation, drawn] = name.split('-').collect::<Vec<_>>()[..] else {
            return false;
        };
        KINDS.contains(&kind)
            && generation.parse::<u32>().is_ok()
            && u64::from_str_radix(drawn, 16).is_ok()
    }
}
