//! Runs the control plane's event loop. It passes each event to `cluster/core` and carries out the resulting outputs.
//! It waits only for the next event, except while it joins or leaves a cluster.
//!
//! | file | owns |
//! |---|---|
//! | `mod.rs` | the loop |
//! | `ticks.rs` | the times of its periodic checks |
//! | `lanes.rs` | the exchange with this node's lanes |
//! | `dialer.rs` | connections for lanes |
//! | `configuration.rs` | this node's cache classes and users, and the cluster's |
//! | `access.rs` | the requirement of TLS, and what a restart must remember |
//! | `events.rs` | the logging of cluster events |
//! | `generation.rs` | starting and stopping Raft for a generation of the cluster |
//! | `reading.rs` | applying committed entries |
//! | `leading.rs` | Raft leadership: elections, confirmations and proposals |
//! | `members.rs` | Raft voters and learners |
//! | `joining.rs` | finding or bootstrapping a cluster, and finding its Raft leader |
//! | `adoption.rs` | bootstrapping a cluster with the keys of a standalone server |
//! | `guests.rs` | which peers are accepted |
//! | `answers.rs` | the requests of `ringlane cluster` |
//! | `takeover.rs` | whether this node may take over the cluster |
//! | `layout.rs` | requests to change the layout |
//! | `recovery.rs` | the nodes that a recovery from journals waits for |
//! | `reports.rs`, `journals.rs`, `lag.rs` | what nodes report for the status: problems with journals, and lag |
//! | `slow_nodes.rs`, `repair.rs` | the status of slow nodes, and of a repair that makes no progress |
//! | `scaling.rs` | reports of the load, and the number of nodes that it needs |
//! | `status.rs`, `zones.rs` | the cluster's status, and whether it would survive the loss of a zone |

mod access;
mod adoption;
mod answers;
mod configuration;
mod dialer;
mod events;
mod generation;
mod guests;
mod hot_shards;
mod joining;
mod journals;
mod lag;
mod lanes;
mod layout;
mod leading;
mod members;
mod origins;
mod reading;
mod recovery;
mod repair;
mod reports;
mod scaling;
mod slow_nodes;
mod status;
mod takeover;
mod ticks;
mod zones;

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ringlane_base::Millis;
use ringlane_cluster_core::bootstrap::ClusterId;
use ringlane_cluster_core::control::{Control, ControlInput, ControlOutput};
use ringlane_cluster_core::election::Election;
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::interface::Lanes;
use ringlane_cluster_core::succession::LeaderContacts;
use ringlane_cluster_core::{Layout, NodeFacts, NodeId, Standing, Start, Topology};
use tokio::sync::mpsc::{self, Receiver};
use tokio::sync::oneshot;

use crate::admin_api::{Asked, OriginsReport, Question, write};
use crate::disk::{Directory, Mark, Marks, NodeRecord};
use crate::event::Event;
use crate::transport::{self, Answer, Caller, Links, Now, Request, Shared, StartFacts};
use crate::{Options, Order, StartError, clock};
use adoption::Adoption;
use answers::Watcher;
use configuration::Compared;
use dialer::Dialer;
use events::EventLog;
use generation::Generation;
use joining::Joining;
pub use joining::names as names_of_join;
use lag::Lags;
use layout::LayoutRequest;
use leading::StepDown;
use repair::Repair;
use reports::Reports;
use scaling::Scaling;
use ticks::{Tick, Ticks};

/// The length of the event queue, which must hold a message for each shard from several nodes.
const EVENTS_MAX: usize = 8192;

pub struct Node {
    options: Options,
    directory: Arc<Directory>,
    record: NodeRecord,
    marks: Marks,
    /// The generation in which this node's data originates. It is older than the current one after its own takeover.
    data_generation: Option<ClusterId>,
    shared: Arc<Shared>,
    links: Links,
    lanes: Arc<dyn Lanes>,
    /// The lanes have signalled since they were last polled.
    rung: Arc<AtomicBool>,
    dialer: Dialer,
    control: Control,
    election: Election,
    joining: Joining,
    adoption: Option<Adoption>,
    /// Set once the node is in a cluster.
    generation: Option<Generation>,
    /// The offset between Raft log indexes and the versions of the shard table that the lanes see.
    version_base: u64,
    version: u64,
    watchers: Vec<Watcher>,
    layout_request: Option<LayoutRequest>,
    /// The cluster's layout as this node's settings show it.
    adopted_layout: Option<Layout>,
    compared: Compared,
    event_log: EventLog,
    reported_at: Millis,
    scaling: Scaling,
    journals: Reports<String>,
    origins: Reports<OriginsReport>,
    lags: Lags,
    repair: Repair,
    /// Whether it had a lease at the last check.
    hears_majority: bool,
    /// When it last had a lease, or last reconnected to the Raft leader for lack of one.
    leased_at: Millis,
    /// An operator has drained or removed it while it ran, so it does not join again by itself.
    was_drained: bool,
    rejoined_at: Option<Millis>,
    /// Set while this node gives up the Raft leadership.
    steps_down: Option<StepDown>,
    /// When it last stepped down because it is leaving the cluster.
    stepped_down_at: Option<Millis>,
}

impl Node {
    pub fn new(
        mut options: Options,
        lanes: Arc<dyn Lanes>,
    ) -> Result<(Self, Receiver<Event>), StartError> {
        let names = names_of_join(&options)?;
        let directory = Arc::new(Directory::of_node(&options.dir, &options.address)?);
        let mut marks = Marks::read(directory.path());
        marks.set(&directory, Mark::TlsOnly, options.address.port == 0)?;
        let adoption = Adoption::at_start(options.standalone_keys.take(), &marks);
        let record = count_start(&directory, adoption.as_ref().is_some_and(Adoption::is_waiting))?;
        let identity = record.identity;
        options.weight = record.weight.unwrap_or(options.weight);
        let (events, taken) = mpsc::channel(EVENTS_MAX);
        let now = Now {
            me: identity,
            address: options.address.clone(),
            cluster: record.cluster,
            raft: None,
            leader_spoke_at: None,
            contacts: LeaderContacts::new(clock::now()),
        };
        let caller =
            Caller::new(Arc::clone(&options.live), options.source).map_err(StartError::System)?;
        caller.require_tls(marks.has(Mark::RequiresTls));
        let port = options.address.main_port();
        let shared = Arc::new(Shared::new(caller, Arc::clone(&lanes), events, port, now));
        let rung = Arc::new(AtomicBool::new(false));
        lanes.attach(lanes::bell(&shared, &rung));
        let links = Links::new(Arc::clone(&shared));
        let node = Self {
            directory,
            record,
            marks,
            data_generation: None,
            dialer: Dialer::new(Arc::clone(&shared), links.clone()),
            links,
            shared,
            lanes,
            rung,
            control: Control::new(
                identity.node,
                facts(&options, identity.start),
                Topology::default(),
            ),
            election: Election::new(clock::now()),
            joining: Joining::new(names, identity.node),
            adoption,
            generation: None,
            version_base: 1,
            version: 0,
            watchers: Vec::new(),
            layout_request: None,
            adopted_layout: None,
            compared: Compared::default(),
            event_log: EventLog::default(),
            reported_at: Millis(0),
            scaling: Scaling::default(),
            journals: Reports::default(),
            origins: Reports::default(),
            lags: Lags::default(),
            repair: Repair::default(),
            hears_majority: false,
            leased_at: clock::now(),
            was_drained: false,
            rejoined_at: None,
            steps_down: None,
            stepped_down_at: None,
            options,
        };
        Ok((node, taken))
    }

    fn me(&self) -> NodeId {
        self.record.identity.node
    }

    /// Runs until the node is told to end or cannot continue. The error gives the reason.
    pub async fn run(
        mut self,
        listeners: Vec<TcpListener>,
        mut events: Receiver<Event>,
        mut orders: Receiver<Order>,
    ) -> Result<(), String> {
        for listener in listeners {
            let listener =
                tokio::net::TcpListener::from_std(listener).map_err(|e| e.to_string())?;
            tokio::spawn(transport::listen(listener, Arc::clone(&self.shared)));
        }
        if self.record.cluster.is_some() {
            if let Some(address) = self.find_twin().await {
                return Err(format!(
                    "{} is a copy of the directory of the running node at {address}: start this \
                     node with an empty directory",
                    self.directory.path().display()
                ));
            }
            self.begin_generation().await.map_err(|error| error.to_string())?;
        }
        let no_timer = |error| format!("cannot set the control plane's timer: {error}");
        let mut ticks = Ticks::start().map_err(no_timer)?;
        let result = loop {
            self.publish();
            let done = tokio::select! {
                biased;
                tick = ticks.next() => match tick {
                    Ok(tick) => self.tick(tick).await,
                    Err(error) => Err(no_timer(error)),
                },
                order = orders.recv() => match order {
                    Some(Order::End) | None => break Ok(()),
                    Some(order) => self.follow_order(order).await,
                },
                updates = generation::next_applied(&mut self.generation) => self.read_log(updates).await,
                Some(event) = events.recv() => self.hear(event).await,
            };
            if events.is_empty() {
                self.step(ControlInput::Heard).await;
            }
            if done.is_err() {
                break done;
            }
        };
        self.end_generation().await;
        result
    }

    async fn follow_order(&mut self, order: Order) -> Result<(), String> {
        match order {
            Order::StepDown(done) => {
                // Without Raft there is no leadership to give up.
                let timeout = self.control.table().failure_timeout();
                self.steps_down = self.generation.is_some().then(|| StepDown::new(done, timeout));
            }
            Order::SuccessorsAnswer(answer) => self.ask_successors(answer),
            Order::HasSpareVote(answer) => {
                let _ = answer.send(self.has_spare_vote());
            }
            Order::IsVoteNeeded(answer) => self.ask_whether_vote_is_needed(answer),
            Order::AllOthersStop(answer) => self.ask_whether_all_stop(answer),
            Order::LastReplicas(answer) => self.count_last_replicas(answer),
            Order::Status(answer) => {
                let asked = Asked { question: Question::Status, passed_on: false };
                return self.admin_request(&write(&asked), answer).await;
            }
            // `run` ends the node.
            Order::End => {}
        }
        Ok(())
    }

    /// Passes an input to `cluster/core` and carries out its outputs.
    async fn step(&mut self, input: ControlInput<'_>) {
        let mut out = Vec::new();
        self.control.step(input, clock::now(), &mut out);
        for output in out {
            match output {
                ControlOutput::Send { to, message } => self.links.tell(to, message),
                ControlOutput::Confirm(round) => self.confirm(round),
                ControlOutput::Propose(entry) => {
                    if let Some(proposal) = self.propose(entry).await {
                        // The outcome shows in the shard table.
                        tokio::spawn(proposal.result());
                    }
                }
                ControlOutput::Voters(voters) => self.set_desired_voters(voters),
            }
        }
    }

    /// Renewals and reports leave in the same tick, so that they wake the Raft leader only once.
    async fn tick(&mut self, tick: Tick) -> Result<(), String> {
        let reports = tick.begins(lanes::REPORT_MS);
        self.join().await?;
        let voters = self.look_at_log().await?;
        if tick.begins(self.control.table().failure_timeout().renew_ms()) {
            self.control.renew_lease();
        }
        self.hear_lanes().await;
        self.control.expect(self.joining.founders());
        self.control.bootstrap_as(self.options.layout.unwrap_or_default());
        self.advance_adoption();
        if reports || !self.hears_majority || !self.control.table().has_begun() {
            self.offer_configuration();
        }
        self.step(ControlInput::Tick { voters: &voters }).await;
        self.report(reports).await;
        if reports {
            self.report_load();
            self.compare_common_settings();
            self.report_journal();
            self.report_origins();
            self.report_lag();
            self.repair.follow(&self.control, clock::now());
        }
        self.look_at_lease();
        if reports || !self.control.is_settled() {
            self.event_log.look_as_leader(&self.control);
        }
        self.change_members();
        self.step_down_if_leaving(&voters);
        self.answer_watchers();
        self.answer_layout_request();
        Ok(())
    }

    async fn hear(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Introduced(introduction, terms, answer) => {
                // The peer may have disconnected.
                let _ = answer.send(self.judge(&introduction, terms).await?);
            }
            Event::ControlMessage(from, message) => {
                // The message may be from an earlier generation of the cluster.
                if self.record.cluster == Some(from.cluster) {
                    self.step(ControlInput::ControlMessage { from: from.node, message }).await;
                }
            }
            Event::Asked(request, answer) => self.asked(request, answer).await?,
            Event::Removed => self.rejoin().await?,
            Event::OtherGeneration(theirs) => self.meet_generation(theirs).await?,
            Event::Addresses(addresses) => self.take_addresses(addresses),
            Event::Heard { address, asked_at, known } => {
                self.heard_of_cluster(address, asked_at, known).await?;
            }
            Event::AllAsked(answer) => self.bootstrap_anyway(answer).await?,
            Event::NoSurvivorHasKeys(answer) => self.take_over(answer).await?,
            Event::Met { node, address, leader } => self.met_node(node, address, leader),
            Event::PreVoteWon(term) => self.elect(term),
            Event::MetLongerLog(of) => self.election.met_longer_log(of, clock::now()),
            Event::Confirmed { round, epoch, last } => self.confirmed(round, epoch, last).await,
            Event::MembersChanged => self.members_changed(),
            Event::Bell => {
                self.rung.store(false, Ordering::Release);
                self.hear_lanes().await;
            }
        }
        Ok(())
    }

    async fn asked(
        &mut self,
        request: Request,
        answer: oneshot::Sender<Answer>,
    ) -> Result<(), String> {
        let answered = match request {
            Request::HearsLeader => Answer::HearsLeader(self.hears_leader()),
            Request::FindLeader => Answer::Leader(self.raft_leader()),
            Request::Known { from, wants_promise } => self.answer_seeker(from, wants_promise),
            Request::Admin(question) => return self.admin_request(&question, answer).await,
            Request::StartFacts => Answer::StartFacts(StartFacts {
                hash_seed: self.record.hash_seed,
                has_users: self.marks.has(Mark::HasUsers),
            }),
            Request::Load { from, report } => self.note_load(from, *report),
            Request::Common { from, settings, unapplied } => {
                self.note_unapplied(from, unapplied);
                self.answer_common_settings(from, &settings)
            }
            // The transport handles these itself.
            Request::Append(_)
            | Request::Vote(_)
            | Request::Table { .. }
            | Request::ControlMessage(_)
            | Request::Stays
            | Request::Invite { .. } => Answer::Cannot,
        };
        let _ = answer.send(answered);
        Ok(())
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        self.generation.as_ref().map_or_default(Generation::voters)
    }
}

/// Gives this start its identity, and saves that before any other node can learn it.
fn count_start(directory: &Directory, is_donor: bool) -> Result<NodeRecord, StartError> {
    // A node without a cluster has cast no vote, so it can take another id.
    let fits = |it: &NodeRecord| it.cluster.is_some() || it.identity.node.is_donor() == is_donor;
    let found = directory.node()?.filter(fits);
    let mut drawn = [0; 8];
    transport::fill_randomly(&mut drawn).map_err(StartError::System)?;
    let drawn = NodeId::new(u64::from_le_bytes(drawn), is_donor);
    let identity = Identity::at_start(found.map(|record| record.identity), drawn.0);
    let nothing = NodeRecord {
        identity,
        cluster: None,
        is_founder: false,
        weight: None,
        hash_seed: None,
        protocol: None,
    };
    let record = NodeRecord { identity, ..found.unwrap_or(nothing) };
    directory.keep_node(&record)?;
    Ok(record)
}

/// This node's record for the shard table.
fn facts(options: &Options, start: Start) -> NodeFacts {
    NodeFacts {
        start,
        lanes: options.lanes,
        weight: options.weight,
        standing: Standing::Serves,
        address: options.address.clone(),
    }
}
