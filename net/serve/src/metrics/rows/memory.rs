//! These rows are the INFO section `memory`.

use ringlane_metrics::consumers::Consumer;
use ringlane_metrics::process;
use ringlane_metrics::value::Value;

use crate::memory::figures::ratio;
use crate::metrics::table::Source::{Always, Process, Sum};
use crate::metrics::table::{Facts, Metric, metrics};

fn allocator(facts: &Facts<'_>) -> process::AllocatorUsage {
    facts.figures().allocator
}

fn resident(facts: &Facts<'_>) -> usize {
    facts.figures().resident.now
}

fn part(facts: &Facts<'_>, consumer: Consumer) -> Value {
    facts.figures().breakdown[consumer].into()
}

/// `part` divided by `whole`.
fn times(part: usize, whole: usize) -> Value {
    Value::fraction(ratio(part, whole))
}

/// How many bytes `more` is above `less`.
fn beyond(more: usize, less: usize) -> Value {
    more.saturating_sub(less).into()
}

fn percent(part: f64) -> Value {
    Value::fraction(100.0 * part)
}

pub const MEMORY: &[Metric] = metrics! {
    "used_memory" Gauge Size Process(|it| it.figures().used.into()),
        "Memory in use by the stores and by all other allocations."
        => "redis_memory_used_bytes";
    "used_memory_rss" Gauge Size Process(|it| resident(it).into()), "Resident memory of the process."
        => "redis_memory_used_rss_bytes";
    "used_memory_peak" Gauge Size Process(|it| it.figures().peak().into()),
        "Peak resident memory of the process."
        => "redis_memory_used_peak_bytes";
    "used_memory_peak_perc" Gauge Percent Process(|it| percent(ratio(it.figures().used, it.figures().peak()))),
        "`used_memory` as a share of `used_memory_peak`.";
    "used_memory_overhead" Gauge Bytes Process(|it| it.figures().overhead().into()),
        "Memory in use for anything other than keys and values."
        => "redis_memory_used_overhead_bytes";
    "used_memory_startup" Gauge Size Process(|it| it.figures().startup.into()),
        "Memory in use at startup, before the first client connected."
        => "redis_memory_used_startup_bytes";
    "used_memory_dataset" Gauge Bytes Process(|it| it.figures().dataset.into()), "Memory used by keys and values."
        => "redis_memory_used_dataset_bytes";
    "used_memory_dataset_perc" Gauge Percent Process(|it| Value::fraction(it.figures().dataset_percentage())),
        "`used_memory_dataset` as a share of the memory in use beyond `used_memory_startup`.";
    "allocator_allocated" Gauge Bytes Process(|it| allocator(it).allocated.into()),
        "Memory allocated from the allocator. The stores' own pages are not included."
        => "redis_allocator_allocated_bytes";
    "allocator_active" Gauge Bytes Process(|it| allocator(it).active.into()),
        "Size of the allocator's pages that hold at least one allocation."
        => "redis_allocator_active_bytes";
    "allocator_resident" Gauge Bytes Process(|it| allocator(it).resident.into()),
        "Size of the allocator's resident pages."
        => "redis_allocator_resident_bytes";
    "total_system_memory" Gauge Size Process(|it| it.settings.machine().memory_bytes.into()),
        "Memory of the machine, or the limit of the control group if that is lower."
        => "redis_total_system_memory_bytes";
    "used_memory_vm_eval" Gauge Bytes Sum(|lane| lane.tasks.scripts.memory_bytes() as u64),
        "Memory used by the Lua interpreters, which scripts and functions share."
        => "redis_memory_used_vm_eval_bytes";
    "used_memory_lua" Gauge Size Sum(|lane| lane.tasks.scripts.memory_bytes() as u64),
        "Memory used by the Lua interpreters; the older name of `used_memory_vm_eval`."
        => "redis_memory_used_lua_bytes";
    "used_memory_scripts_eval" Gauge Bytes Process(|it| it.shared.scripts.scripts().1.into()),
        "Size of the source code of the cached scripts."
        => "redis_memory_used_scripts_eval_bytes";
    "number_of_cached_scripts" Gauge Count Process(|it| it.shared.scripts.scripts().0.into()),
        "Scripts in the script cache, which EVALSHA can run."
        => "redis_number_of_cached_scripts";
    "number_of_functions" Gauge Count Process(|it| it.shared.scripts.library_counts().functions.into()), "Functions in all loaded libraries."
        => "redis_number_of_functions";
    "number_of_libraries" Gauge Count Process(|it| it.shared.scripts.library_counts().libraries.into()),
        "Loaded function libraries."
        => "redis_number_of_libraries";
    "used_memory_vm_functions" Gauge Bytes Always("0"),
        "Always 0: functions run in the same interpreters as scripts."
        => "redis_memory_used_vm_functions_bytes";
    "used_memory_vm_total" Gauge Size Sum(|lane| lane.tasks.scripts.memory_bytes() as u64),
        "Memory used by all Lua interpreters."
        => "redis_memory_used_vm_total";
    "used_memory_functions" Gauge Bytes Process(|it| library_bytes(it).into()),
        "Size of the source code of the function libraries."
        => "redis_memory_used_functions_bytes";
    "used_memory_scripts" Gauge Size Process(|it| (it.shared.scripts.scripts().1 + library_bytes(it)).into()),
        "Size of the source code of the cached scripts and function libraries."
        => "redis_memory_used_scripts_bytes";
    "maxmemory" Gauge Size Process(|it| it.figures().limit.into()),
        "The setting `maxmemory`; 0 if there is no limit."
        => "redis_memory_max_bytes", "redis_config_maxmemory";
    "maxmemory_policy" Text Count Process(|it| it.live.policy.name().into()), "The setting `maxmemory-policy`."
        => "redis_instance_info" Info;
    "allocator_frag_ratio" Gauge Ratio Process(|it| times(allocator(it).active, allocator(it).allocated)),
        "`allocator_active` divided by `allocator_allocated`."
        => "redis_allocator_frag_ratio";
    "allocator_frag_bytes" Gauge Bytes Process(|it| beyond(allocator(it).active, allocator(it).allocated)),
        "`allocator_active` minus `allocator_allocated`."
        => "redis_allocator_frag_bytes";
    "allocator_rss_ratio" Gauge Ratio Process(|it| times(allocator(it).resident, allocator(it).active)),
        "`allocator_resident` divided by `allocator_active`."
        => "redis_allocator_rss_ratio";
    "allocator_rss_bytes" Gauge Bytes Process(|it| beyond(allocator(it).resident, allocator(it).active)),
        "`allocator_resident` minus `allocator_active`."
        => "redis_allocator_rss_bytes";
    "rss_overhead_ratio" Gauge Ratio Process(|it| times(resident(it), allocator(it).resident)),
        "`used_memory_rss` divided by `allocator_resident`.";
    "rss_overhead_bytes" Gauge Bytes Process(|it| beyond(resident(it), allocator(it).resident)),
        "`used_memory_rss` minus `allocator_resident`.";
    "mem_fragmentation_ratio" Gauge Ratio Process(|it| Value::fraction(it.figures().fragmentation())),
        "`used_memory_rss` divided by `used_memory`."
        => "redis_mem_fragmentation_ratio", "redis_memory_fragmentation_ratio";
    "mem_fragmentation_bytes" Gauge Bytes Process(|it| Value::Signed(resident(it) as i64 - it.figures().used as i64)),
        "`used_memory_rss` minus `used_memory`."
        => "redis_mem_fragmentation_bytes";
    "mem_not_counted_for_evict" Gauge Bytes Always("0"), "Always 0: all buffers count towards `maxmemory`."
        => "redis_mem_not_counted_for_eviction_bytes";
    "mem_replication_backlog" Gauge Bytes Always("0"),
        "Always 0: Ringlane replicates by its own protocol, not by that of Redis."
        => "redis_mem_replication_backlog_bytes";
    "mem_total_replication_buffers" Gauge Bytes Always("0"),
        "Always 0: Ringlane replicates by its own protocol, not by that of Redis."
        => "redis_mem_total_replication_buffers_bytes";
    "mem_clients_slaves" Gauge Bytes Always("0"),
        "Always 0: Ringlane replicates by its own protocol, not by that of Redis."
        => "redis_mem_clients_slaves";
    "mem_clients_normal" Gauge Bytes Process(|it| it.figures().clients.into()),
        "Memory used by client connections and their buffers."
        => "redis_mem_clients_normal";
    "mem_cluster_links" Gauge Bytes Always("0"), "Always 0: nodes do not use the cluster bus of Redis."
        => "redis_mem_cluster_links_bytes";
    "mem_aof_buffer" Gauge Bytes Process(|it| it.shared.disk.disk_queue.bytes().into()), "Changes that wait for the disk."
        => "redis_mem_aof_buffer_bytes";
    "mem_allocator" Text Count Process(|_| process::allocator().map_or("unknown", |it| it.name).into()),
        "The allocator and its version.";
    "mem_overhead_db_hashtable_rehashing" Gauge Bytes Always("0"), "Always 0: hash tables grow in small segments."
        => "redis_mem_overhead_db_hashtable_rehashing_bytes";
    "active_defrag_running" Gauge Percent Always("0"),
        "Always 0: there is no defragmentation thread. See `settled_elements`."
        => "redis_active_defrag_running";
    "lazyfree_pending_objects" Gauge Count Always("0"),
        "Always 0: each lane frees deleted values itself, in slices."
        => "redis_lazyfree_pending_objects";
    "lazyfreed_objects" Counter Count Always("0"), "Always 0: each lane frees deleted values itself, in slices."
        => "redis_lazyfreed_objects" Gauge;
    "resident_keys" Gauge Bytes Process(|it| part(it, Consumer::Keys)),
        "The part of `used_memory_rss` for keys and values.";
    "resident_tables" Gauge Bytes Process(|it| part(it, Consumer::Tables)),
        "The part of `used_memory_rss` for hash tables, expiry timers and the other metadata of the stores.";
    "resident_free_cells" Gauge Bytes Process(|it| part(it, Consumer::FreeCells)),
        "The part of `used_memory_rss` for the free space in the stores' pages.";
    "resident_clients" Gauge Bytes Process(|it| part(it, Consumer::Clients)),
        "The part of `used_memory_rss` for client connections and their buffers.";
    "resident_http" Gauge Bytes Process(|it| part(it, Consumer::Http)),
        "The part of `used_memory_rss` for the bodies of HTTP requests and responses.";
    "resident_messages" Gauge Bytes Process(|it| part(it, Consumer::Messages)),
        "The part of `used_memory_rss` for messages between lanes.";
    "resident_links" Gauge Bytes Process(|it| part(it, Consumer::Links)),
        "The part of `used_memory_rss` for the links to other nodes.";
    "resident_relays" Gauge Bytes Process(|it| part(it, Consumer::Relays)),
        "The part of `used_memory_rss` for the trunks that carry relayed clients.";
    "resident_backlogs" Gauge Bytes Process(|it| part(it, Consumer::Backlogs)),
        "The part of `used_memory_rss` for the changes that are kept for replicas.";
    "resident_full_syncs" Gauge Bytes Process(|it| part(it, Consumer::FullSyncs)),
        "The part of `used_memory_rss` for full syncs in progress.";
    "resident_outboxes" Gauge Bytes Process(|it| part(it, Consumer::Outboxes)),
        "The part of `used_memory_rss` for writes that origins have not taken yet, and calls of origins.";
    "resident_regions" Gauge Bytes Process(|it| part(it, Consumer::Regions)),
        "The part of `used_memory_rss` for tombstones, and the queues to and from other regions.";
    "resident_cold_buffers" Gauge Bytes Process(|it| part(it, Consumer::ColdBuffers)),
        "The part of `used_memory_rss` for the buffers and tables of the cold files.";
    "resident_saves" Gauge Bytes Process(|it| part(it, Consumer::Saves)),
        "The part of `used_memory_rss` for saves, and changes that wait for the journal.";
    "resident_compression" Gauge Bytes Process(|it| part(it, Consumer::Compression)),
        "The part of `used_memory_rss` for dictionaries, samples and other state of compression.";
    "resident_scripts" Gauge Bytes Process(|it| part(it, Consumer::Scripts)),
        "The part of `used_memory_rss` for the Lua interpreters.";
    "resident_other" Gauge Bytes Process(|it| part(it, Consumer::Other)),
        "The part of `used_memory_rss` for all other allocations.";
    "resident_allocator" Gauge Bytes Process(|it| part(it, Consumer::Allocator)),
        "The part of `used_memory_rss` for the allocator's metadata and unused space.";
    "resident_program" Gauge Bytes Process(|it| part(it, Consumer::Program)),
        "The part of `used_memory_rss` for code, stacks and the kernel's rings.";
};

fn library_bytes(facts: &Facts<'_>) -> usize {
    facts.shared.scripts.library_counts().source_bytes
}
