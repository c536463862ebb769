//! This module runs the lanes of one node or two on one thread, in rounds. In a round, each lane that is awake takes one
//! turn. The clock moves only between rounds, so the speed of the machine decides nothing.

use std::{collections::VecDeque, io::Read, sync::Arc};

use anyhow::{Error, Result, bail};
use ringlane_base::LaneId;
use ringlane_io::{clock::simulated, ring::LINKS_FROM};
use ringlane_perf::workload::CONNECTIONS_PER_LANE;
use ringlane_scaling::clients::{Clients, Step};
use ringlane_serve::in_memory::{InMemoryLane, Outside, plan_lanes};
use ringlane_settings::Settings;

use crate::callgrind;

/// The simulated time of a round, which is about that of a busy lane's turn.
const ROUND_US: u64 = 100;
/// The most rounds within which the clients must be done with a step.
const ROUNDS_MAX: u64 = 100_000;
/// Within this time, the lanes have adopted a table and reported their keys.
const IDLE_US: u64 = 1_200_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The node that has the clients. It may be a standalone server.
    Primary,
    Replica,
}

impl Role {
    pub const BOTH: [Self; 2] = [Self::Primary, Self::Replica];

    pub fn other(self) -> Self {
        match self {
            Self::Primary => Self::Replica,
            Self::Replica => Self::Primary,
        }
    }
}

#[derive(Default)]
pub struct Rounds<'a> {
    /// In the order of `Role`.
    nodes: Vec<Node<'a>>,
    /// For each role, the bytes that are on their way to it on the only link.
    link: [VecDeque<u8>; 2],
    elapsed_us: u64,
    counted: Option<Role>,
}

struct Node<'a> {
    lanes: Vec<(InMemoryLane, Clients<'a>)>,
    are_awake: Vec<bool>,
}

impl<'a> Rounds<'a> {
    /// Starts a standalone server, or a node for each role if the settings are those of a cluster.
    pub fn start(settings: &Arc<Settings>) -> Result<Self> {
        simulated::stop_at(0);
        let start = |connections| -> Result<Node<'a>> {
            let mut lanes = Vec::new();
            for (index, plan) in plan_lanes(settings).into_iter().enumerate() {
                lanes.push((plan.start(connections)?, Clients::new(index)));
            }
            Ok(Node { are_awake: vec![true; lanes.len()], lanes })
        };
        let mut nodes = vec![start(CONNECTIONS_PER_LANE)?];
        if settings.start().cluster.is_some() {
            nodes.push(start(0)?);
        }
        Ok(Self { nodes, ..Self::default() })
    }

    pub fn first_lane(&mut self, role: Role) -> &mut InMemoryLane {
        &mut self.nodes[role as usize].lanes[0].0
    }

    /// Runs until the clients have all replies of a step and all lanes sleep. It counts the instructions of the node `counted`.
    pub fn run(&mut self, step: Step<'a>, counted: Option<Role>) -> Result<()> {
        let lanes = &mut self.nodes[Role::Primary as usize].lanes;
        let count = lanes.len() as u64;
        for (lane, clients) in lanes {
            clients.begin(step, lane.id().0.into(), count);
        }
        self.counted = counted;
        for _ in 0..ROUNDS_MAX {
            self.run_one()?;
            let lanes = &self.nodes[Role::Primary as usize].lanes;
            if lanes.iter().all(|(_, clients)| clients.are_done())
                && self.link.iter().all(VecDeque::is_empty)
                && !self.nodes.iter().any(|node| node.are_awake.contains(&true))
            {
                self.counted = None;
                return Ok(());
            }
        }
        bail!("the lanes have not finished their requests after {ROUNDS_MAX} rounds")
    }

    /// Lets time pass without requests.
    pub fn idle(&mut self) -> Result<()> {
        const PAUSE_US: u64 = 5000;
        (0..IDLE_US / PAUSE_US).try_for_each(|_| {
            self.elapsed_us += PAUSE_US;
            // A lane at rest has no timer, and nobody rings for a new table.
            self.nodes.iter_mut().for_each(|node| node.are_awake.fill(true));
            self.run_one()
        })
    }

    fn run_one(&mut self) -> Result<()> {
        self.elapsed_us += ROUND_US;
        simulated::stop_at(self.elapsed_us);
        for (Node { lanes, are_awake }, role) in self.nodes.iter_mut().zip(Role::BOTH) {
            for (index, (lane, clients)) in lanes.iter_mut().enumerate() {
                are_awake[index] |= lane.take_doorbell();
                let link = &mut self.link;
                let mut outside =
                    Surroundings { role, clients, are_awake, link, wrong_reply: None };
                if !lane.receive(&mut outside) && !outside.are_awake[index] {
                    continue;
                }
                // Each call fills one buffer, but the kernel delivers all that a link has brought.
                let mut unread = usize::MAX;
                while index == 0 && outside.link[role as usize].len() < unread {
                    unread = outside.link[role as usize].len();
                    lane.receive(&mut outside);
                }
                if self.counted == Some(role) {
                    callgrind::count(|| lane.turn());
                } else {
                    lane.turn();
                }
                outside.are_awake[index] = !lane.enter_kernel(&mut outside);
                outside.wrong_reply.map_or(Ok(()), Err)?;
            }
        }
        Ok(())
    }
}

/// Everything about a lane that is outside the server.
struct Surroundings<'a, 'b> {
    role: Role,
    clients: &'b mut Clients<'a>,
    are_awake: &'b mut [bool],
    link: &'b mut [VecDeque<u8>; 2],
    wrong_reply: Option<Error>,
}

impl Outside for Surroundings<'_, '_> {
    fn take_replies(&mut self, connection: usize, pieces: &[&[u8]]) {
        for &piece in pieces {
            if connection >= LINKS_FROM as usize {
                self.link[self.role.other() as usize].extend(piece);
            } else if let Err(error) = self.clients.read(connection, piece) {
                self.wrong_reply.get_or_insert(error);
            }
        }
    }

    fn write_requests(&mut self, connection: usize, buffer: &mut [u8]) -> usize {
        if connection >= LINKS_FROM as usize {
            self.link[self.role as usize].read(buffer).expect("it reads from memory")
        } else {
            self.clients.write(connection, buffer)
        }
    }

    fn wake(&mut self, lane: LaneId) {
        self.are_awake[lane.index()] = true;
    }
}
