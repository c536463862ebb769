//! This module implements the commands about connections, settings and the server as a whole. `run_served` dispatches
//! to one function for each command or subcommand. A command that concerns all lanes sends them a question
//! (`Step::Ask`), which `answer_question` answers on each.

pub mod acl;
mod acl_changes;
pub mod auth;
pub mod class;
pub mod client;
pub mod cluster;
pub mod cluster_view;
pub mod config;
pub mod consistency;
pub mod hotkeys;
pub mod info;
pub mod latency;
pub mod memory;
pub mod mrc;
pub mod persistence;
pub mod reads;
pub mod region;
pub mod renames;
pub mod replica;
mod role_port;
pub mod script;
mod script_calls;
pub mod server;
mod slot_stats;
pub mod slowlog;
mod symfony;
pub mod transaction;

use ringlane_command::{Args, CommandSpec, ServeCommand};
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answer, Question};
use ringlane_message::notes::Kind;

use crate::execute::served::{Served, Subcommand, ok, session};
use crate::lane::state::LaneState;
use crate::metrics::collect;
use crate::metrics::collect::reset;
use crate::pubsub::commands as pubsub;

impl LaneState {
    /// Runs one command of a connection. `Step::Done`: the reply is written. Only `CLIENT REPLY
    /// OFF|SKIP` and `SHUTDOWN` write none.
    pub fn run_served(
        &mut self,
        id: ConnectionId,
        spec: &'static CommandSpec,
        command: ServeCommand,
        args: Args<'_>,
    ) -> Served {
        match command {
            // The role decides where reads run at the role port, as it does in Valkey outside a cluster.
            ServeCommand::ReadOnly | ServeCommand::ReadWrite
                if session(self, id).port_role.is_some() =>
            {
                ok(self, id)
            }
            ServeCommand::Acl => subcommand(self, id, spec, args, acl::SUBCOMMANDS),
            ServeCommand::Asking => cluster::asking(self, id),
            ServeCommand::Auth => auth::auth(self, id, args),
            ServeCommand::BgRewriteAof => persistence::rewrite(self, id),
            ServeCommand::BgSave => persistence::background_save(self, id, args),
            ServeCommand::Class => subcommand(self, id, spec, args, class::SUBCOMMANDS),
            ServeCommand::Client => subcommand(self, id, spec, args, client::SUBCOMMANDS),
            ServeCommand::Cluster => {
                cluster::check_enabled(&self.config.live)?;
                role_port::refuse_cluster(self, id)?;
                subcommand(self, id, spec, args, cluster::SUBCOMMANDS)
            }
            ServeCommand::Config => subcommand(self, id, spec, args, config::SUBCOMMANDS),
            ServeCommand::Debug => server::debug(args),
            ServeCommand::Discard => transaction::discard(self, id),
            ServeCommand::Echo => server::echo(self, id, args),
            ServeCommand::Exec => transaction::exec(self, id),
            ServeCommand::Function => {
                subcommand(self, id, spec, args, script::FUNCTION_SUBCOMMANDS)
            }
            ServeCommand::Hello => auth::hello(self, id, args),
            ServeCommand::HotKeys => subcommand(self, id, spec, args, hotkeys::SUBCOMMANDS),
            ServeCommand::Info => info::info(self, id, args),
            ServeCommand::LastSave => persistence::last_save(self, id),
            ServeCommand::Latency => subcommand(self, id, spec, args, latency::SUBCOMMANDS),
            ServeCommand::Memory => subcommand(self, id, spec, args, memory::SUBCOMMANDS),
            ServeCommand::Module => subcommand(self, id, spec, args, server::MODULE_SUBCOMMANDS),
            ServeCommand::Monitor => pubsub::monitor(self, id),
            ServeCommand::Mrc => mrc::mrc(),
            ServeCommand::Multi => transaction::multi(self, id),
            ServeCommand::Ping => server::ping(self, id, args),
            ServeCommand::Psubscribe => pubsub::subscribe(self, id, Kind::Pattern, args),
            ServeCommand::Publish => pubsub::publish(self, id, Kind::Channel, args),
            ServeCommand::Pubsub => subcommand(self, id, spec, args, pubsub::SUBCOMMANDS),
            ServeCommand::Punsubscribe => pubsub::unsubscribe(self, id, Kind::Pattern, args),
            ServeCommand::Quit => auth::quit(self, id),
            ServeCommand::ReadOnly => cluster::read_only(self, id),
            ServeCommand::ReadWrite => cluster::read_write(self, id),
            ServeCommand::Region => subcommand(self, id, spec, args, region::SUBCOMMANDS),
            ServeCommand::ReplConf => replica::replconf(self, id, args),
            ServeCommand::ReplicaOf => replica::replica_of(self, id, spec, args),
            ServeCommand::Reset => auth::reset(self, id),
            ServeCommand::Role => server::role(self, id),
            ServeCommand::Save => persistence::save(self, id, spec),
            ServeCommand::Script => subcommand(self, id, spec, args, script::SCRIPT_SUBCOMMANDS),
            ServeCommand::Select => auth::select(self, id, args),
            ServeCommand::Shutdown => server::shutdown(self, id, args),
            ServeCommand::Slowlog => subcommand(self, id, spec, args, slowlog::SUBCOMMANDS),
            ServeCommand::Spublish => pubsub::publish(self, id, Kind::Shard, args),
            ServeCommand::Ssubscribe => pubsub::subscribe(self, id, Kind::Shard, args),
            ServeCommand::Subscribe => pubsub::subscribe(self, id, Kind::Channel, args),
            ServeCommand::Sunsubscribe => pubsub::unsubscribe(self, id, Kind::Shard, args),
            ServeCommand::Sync => persistence::sync(self, id),
            ServeCommand::Time => server::time(self, id),
            ServeCommand::Unsubscribe => pubsub::unsubscribe(self, id, Kind::Channel, args),
            ServeCommand::Unwatch => transaction::unwatch(self, id),
            ServeCommand::Wait => consistency::wait(self, id, args),
            ServeCommand::WaitAof => consistency::wait_aof(self, id, args),
            ServeCommand::Watch => transaction::watch(self, id, args),
            ServeCommand::With => consistency::with(self, id, args),
        }
    }

    /// Answers a question that a lane has put to all, this one included.
    #[allow(clippy::too_many_lines, reason = "it has one arm for each question")]
    pub fn answer_question(&mut self, question: &Question) -> Answer {
        if question.searches_connections() && self.shared.census.has_moves() {
            return Answer::AskAgain(Box::new(question.clone()));
        }
        match question {
            Question::Report { histograms } => {
                Answer::Report(Box::new(collect::report(self, *histograms)))
            }
            Question::ResetStats => {
                self.storage.disk.note_reset(self.metrics.stats.write_calls());
                reset(self);
                Answer::Done
            }
            Question::Clients(filter, from) => client::lines(self, filter, *from),
            Question::KillClients(filter, from) => client::kill_matching(self, filter, *from),
            Question::CloseKilled(settling) => client::close_killed(self, *settling),
            Question::Pause(settling) => client::apply_pause(self, *settling),
            Question::Later(question) => Answer::AskAgain(question.clone()),
            Question::Unblock(client, how) => {
                Answer::Count(u64::from(self.unblock_client(*client, *how)))
            }
            Question::Slowlog(count) => {
                Answer::Slowlog(self.metrics.stats.slowlog().newest(*count))
            }
            Question::SlowlogLength => Answer::Count(self.metrics.stats.slowlog().len() as u64),
            Question::SlowlogReset => {
                self.metrics.stats.clear_slowlog();
                Answer::Done
            }
            Question::HotKeysBegin(wanted) => self.begin_hot_keys(wanted.clone()),
            Question::HotKeysEnd => self.end_hot_keys(),
            Question::HotKeys => self.metrics.hot_keys(),
            Question::Curve => {
                Answer::Curve(Box::new(self.budget.curve(&mut self.store, &self.shared)))
            }
            Question::LatencyEvents => {
                Answer::LatencyEvents(Box::new(self.metrics.stats.events().clone()))
            }
            Question::LatencyReset(events) => {
                latency::reset(&mut self.metrics.stats, events.as_deref())
            }
            Question::Refresh => {
                self.refresh_settings();
                Answer::Done
            }
            Question::ReviewClients => {
                self.refresh_settings();
                let has_more = crate::access::review::slice(self);
                Answer::Killed {
                    count: 0,
                    rest: has_more.then(|| Box::new(Question::ReviewClients)),
                }
            }
            Question::FindClient(client) => crate::tracking::commands::find_client(self, *client),
            Question::Channels { kind, pattern, audience, cursor } => {
                pubsub::list(&self.watchers.pubsub, *kind, pattern.as_ref(), *audience, *cursor)
            }
            Question::Listeners { kind, names, audience } => {
                pubsub::listeners(&self.watchers.pubsub, *kind, names, *audience)
            }
            Question::SlotLength(slot) => Answer::Count(cluster::slot_length(self, *slot)),
            Question::SlotLengths { first, last } => slot_stats::slot_lengths(self, *first, *last),
            Question::KillScripts { functions } => {
                Answer::Kills(self.tasks.kill_scripts(*functions))
            }
            Question::RunningFunction => {
                Answer::Function(self.tasks.running_function(&self.config))
            }
            Question::SlotKeys(slot, max, user) => {
                Answer::Keys(cluster::slot_keys(self, *slot, *max, *user))
            }
        }
    }
}

/// Runs a container's subcommand, whose row was found and whose arity was checked.
fn subcommand(
    state: &mut LaneState,
    id: ConnectionId,
    spec: &'static CommandSpec,
    args: Args<'_>,
    functions: &[Subcommand],
) -> Served {
    let function = functions.iter().find(|(name, _)| *name == spec.short_name());
    let (_, function) = function.expect("a test holds the rows to the functions");
    function(state, id, args)
}

#[cfg(test)]
mod tests {
    use ringlane_command::{Run, table};

    use super::*;

    /// Only a user would notice a row without a function, or a function without a row.
    #[test]
    fn every_subcommand_has_a_row_and_a_function() {
        for (name, functions) in [
            ("acl", acl::SUBCOMMANDS),
            ("client", client::SUBCOMMANDS),
            ("class", class::SUBCOMMANDS),
            ("cluster", cluster::SUBCOMMANDS),
            ("config", config::SUBCOMMANDS),
            ("hotkeys", hotkeys::SUBCOMMANDS),
            ("latency", latency::SUBCOMMANDS),
            ("memory", memory::SUBCOMMANDS),
            ("module", server::MODULE_SUBCOMMANDS),
            ("pubsub", pubsub::SUBCOMMANDS),
            ("region", region::SUBCOMMANDS),
            ("function", script::FUNCTION_SUBCOMMANDS),
            ("script", script::SCRIPT_SUBCOMMANDS),
            ("slowlog", slowlog::SUBCOMMANDS),
        ] {
            let container = table::lookup(name.as_bytes()).expect(name);
            let mut rows: Vec<&str> = container
                .subcommands
                .iter()
                .filter(|row| matches!(row.run, Run::Serve(_)))
                .map(CommandSpec::short_name)
                .collect();
            let mut known: Vec<&str> = functions.iter().map(|(name, _)| *name).collect();
            rows.sort_unstable();
            known.sort_unstable();
            assert_eq!(rows, known, "{name}");
        }
    }
}
