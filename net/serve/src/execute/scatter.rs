//! This module splits a command with several keys into one request for each key. `gather` merges their replies.

use ringlane_command::{CommandError, Keys, Merge, RoutedKey};
use ringlane_hooks::rule::{self, Rule};
use ringlane_message::block::{Header, Record, Words};
use ringlane_message::exec_options::ExecOptions;
use ringlane_message::parcel::{Request, ReturnTo};
use ringlane_store::KEY_BYTES_MAX;

use crate::execute::call::Call;
use crate::execute::dispatch::depth_of;
use crate::execute::{records, repeated_reads};
use crate::lane::state::LaneState;

impl LaneState {
    /// Sends one request per key-value pair.
    pub(super) fn scatter_pairs(&mut self, call: &Call<'_>, options: ExecOptions) {
        let Call { connection: id, spec, args, .. } = *call;
        let (pairs, _) = args.from(1).as_chunks::<2>();
        if pairs.iter().any(|[key, _]| key.len() > KEY_BYTES_MAX) {
            return self.refuse(id, &CommandError::KeyTooLong);
        }
        let to = self.clients.reserve(id, false);
        let gather =
            self.exchange.begin_gather(to, Merge::BroadcastOk, options.version, pairs.len());
        for (part, pair) in pairs.iter().enumerate() {
            let key_of = self.store.key(options.database, pair[0]);
            let routed = RoutedKey::new(1, key_of.slot, key_of.hash);
            let return_to = ReturnTo::Part { gather, part: part as u32 };
            let request = Request::new(return_to, spec, Some(routed), options).sent_by(id);
            let lane = self.cluster.owners.lane_of(key_of.slot);
            if lane == self.lane {
                self.exchange.mailer.request(lane, request, pair, args.blobs());
            } else {
                self.request(lane, request, pair, args.blobs());
            }
        }
        records::run_own(self);
    }

    /// Sends each key to its lane. The keys for one lane share a header in that lane's block, but each is a separate
    /// request that can wait without the others.
    pub(super) fn scatter_keys(&mut self, call: &Call<'_>, options: ExecOptions) {
        let Call { connection: id, spec, args, .. } = *call;
        // `INVALIDATE KEYS` repeats its subcommand in each request.
        let (first, merge) =
            if let Keys::From(first) = spec.keys { (first, Merge::Sum) } else { (1, spec.merge) };
        let keys = args.len() - first;
        let depth = depth_of(self, id, keys);
        if merge == Merge::Ordered {
            self.clients.connections.running(id).expect_values(keys);
        }
        let to = self.clients.reserve(id, false);
        let gather = self.exchange.begin_gather(to, merge, options.version, keys);
        repeated_reads::keep(self, gather, call, options);
        let mut header: Option<(Header, &[u8])> = None;
        for (part, key) in args.from(first).iter().enumerate() {
            let words = &[&args[1], key][2 - first..];
            let key_of = self.store.key(options.database, key);
            let routed = RoutedKey::new(first, key_of.slot, key_of.hash);
            let owner = self.cluster.owners.lane_of(key_of.slot);
            if let Some((header, name)) = &header
                && self.exchange.mailer.is_local(owner)
                && let Some(words) = Words::new([*name, *key].into_iter())
            {
                let record = Record { number: part as u32, depth, key: routed };
                self.exchange.mailer.forward_record(owner, header, record, words);
                continue;
            }
            let return_to = ReturnTo::Part { gather, part: part as u32 };
            let mut request = Request::new(return_to, spec, Some(routed), options).sent_by(id);
            let holder = options
                .at_replica
                .and_then(|age| self.cluster.replica_reads.nearest(key_of.slot, age));
            (request.at_replica, request.depth) = (holder.and(options.at_replica), depth);
            // With an order, the first request shows what all others have in common.
            if self.exchange.mailer.is_ordered()
                && self.exchange.mailer.is_local(owner)
                && options.at_replica.is_none()
                && rule::holds(Rule::OwnPartsInOwnBlock)
            {
                header = Header::of_request(&request, words.len()).map(|it| (it, *request.name));
            }
            let lane = holder.unwrap_or(owner);
            if lane == self.lane {
                self.exchange.mailer.request(lane, request, words, &[]);
            } else {
                self.request(lane, request, words, &[]);
            }
        }
        records::run_own(self);
    }
}
