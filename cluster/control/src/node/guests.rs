//! Decides whether to accept a connection from a peer that has already proven the password.

use ringlane_cluster_core::bootstrap::ClusterId;
use ringlane_cluster_core::{Member, NodeId, Standing};

use super::Node;
use crate::clock;
use crate::transport::{Introduction, Peer, Purpose, Refusal, Terms, Verdict, Welcome};

impl Node {
    pub async fn judge(
        &mut self,
        introduction: &Introduction,
        Terms { protocol, is_plain }: Terms,
    ) -> Result<Verdict, String> {
        if let Some(peer) = &introduction.from {
            self.shared.caller.offers().note(peer.identity, protocol, clock::now());
            if protocol < self.control.table().protocol() {
                return Ok(Verdict::Refused(Refusal::OldProtocol));
            }
        }
        if is_plain && self.shared.caller.refuses_plain() {
            return Ok(Verdict::Refused(Refusal::Plain));
        }
        let refusal = match introduction.purpose {
            // A peer that has no cluster yet may ask about this one.
            Purpose::Ask => same_generation(self.record.cluster, introduction.cluster)
                .err()
                .filter(|refusal| matches!(refusal, Refusal::OtherCluster(_))),
            Purpose::Speak { to } => self.refuses(introduction, to),
            Purpose::Lane { to, .. } | Purpose::Relay { to } => {
                self.refuses(introduction, to.node).or_else(|| self.has_no_lane(to))
            }
        };
        if let (Some(Refusal::OtherGeneration(_)), Some(theirs)) = (refusal, introduction.cluster) {
            self.meet_generation(theirs).await?;
        }
        let welcome = Welcome { identity: self.record.identity, cluster: self.record.cluster };
        Ok(refusal.map_or(Verdict::Welcome(welcome), Verdict::Refused))
    }

    fn refuses(&self, introduction: &Introduction, to: NodeId) -> Option<Refusal> {
        if let Err(refusal) = same_generation(self.record.cluster, introduction.cluster) {
            return Some(refusal);
        }
        if to != self.me() {
            return Some(Refusal::NotMe(self.me()));
        }
        let Some(Peer { identity, address }) = &introduction.from else {
            return Some(Refusal::NoCluster);
        };
        let table = self.control.table();
        match table.node(identity.node) {
            Some(known) if known.start > identity.start => return Some(Refusal::OtherStart),
            Some(known) if known.start == identity.start && known.standing == Standing::Removed => {
                return Some(Refusal::Removed);
            }
            Some(_) | None => {}
        }
        // Two live nodes cannot share an address, but a dead one may have lost its directory and returned with a new
        // id.
        let grants = self.control.grants()?;
        let is_there = |node: NodeId| grants.has_lease(node) && node != identity.node;
        let same = |a: &str, b: u16| (a, b) == (address.host.as_str(), address.node_port);
        let mut others = table.nodes().filter(|(node, _)| is_there(*node));
        let other = others.find(|(_, facts)| same(&facts.address.host, facts.address.node_port));
        other.map(|(node, _)| Refusal::SameAddress(node))
    }

    fn has_no_lane(&self, to: Member) -> Option<Refusal> {
        let is_here = to.start == self.record.identity.start && to.lane.0 < self.options.lanes;
        (!is_here).then_some(Refusal::OtherStart)
    }
}

fn same_generation(mine: Option<ClusterId>, theirs: Option<ClusterId>) -> Result<(), Refusal> {
    let (Some(mine), Some(theirs)) = (mine, theirs) else { return Err(Refusal::NoCluster) };
    if mine == theirs {
        Ok(())
    } else if mine.cluster == theirs.cluster {
        Err(Refusal::OtherGeneration(mine))
    } else {
        Err(Refusal::OtherCluster(mine))
    }
}
