//! This module runs SCAN over all lanes. It proceeds in slices until its COUNT is used up, and other requests are
//! served between slices. It visits the slots in ascending order, whichever lane owns them, so a cursor stays valid
//! when slots change their owner.

use ringlane_base::LaneId;
use ringlane_command::{Args, CommandSpec, Merge};
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_message::exec_options::ExecOptions;
use ringlane_message::gather::{Gather, Kind, Recipient};
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_message::scan::Scan;
use ringlane_resp::Version;
use ringlane_session::reply::RespReply;
use ringlane_store::cursor_at;

use crate::lane::state::{LaneExchange, LaneState};

impl LaneState {
    /// Begins a SCAN on the lane that its cursor points to. With `alone`, it scans only this lane.
    pub fn begin_scan(
        &mut self,
        to: Recipient,
        spec: &'static CommandSpec,
        options: ExecOptions,
        args: Args<'_>,
        alone: bool,
    ) {
        let mut scan = Scan::new(spec, options, args, self.lane);
        if !alone {
            scan.aim(&self.cluster.owners);
        } else if self.cluster.is_spread && matches!(to, Recipient::Place { .. }) {
            scan.moves = Some(self.cluster.shard_moves.count());
        }
        self.run_scan(to, scan);
    }

    /// Writes the reply of a finished scan.
    pub fn end_scan(&mut self, scan: Scan, version: Version, out: &mut ReplyBuffer) {
        match scan.moves.map(|it| self.cluster.shard_moves.end_call(it, scan.next_cursor())) {
            Some(Err(error)) => RespReply::new(out, version).error_line(&error),
            Some(Ok(())) | None => scan.write(version, out),
        }
    }

    /// Begins a KEYS command over all nodes.
    pub fn begin_keys(&mut self, to: Recipient, options: ExecOptions, pattern: &[u8]) {
        let mut scan = Scan::listing(pattern, options, self.lane);
        scan.aim(&self.cluster.owners);
        self.run_scan(to, scan);
    }

    fn run_scan(&mut self, to: Recipient, scan: Scan) {
        let version = scan.options.version;
        let kind = Kind::Scan(Box::new(scan));
        let gather = self.exchange.gathers.insert(Gather { to, version, remaining: 1, kind });
        match to {
            Recipient::Place { .. } | Recipient::Round(_) | Recipient::Nobody => {
                self.scan_slice(gather);
            }
            // The first slice is deferred, so that the reply cannot arrive before the caller waits for it.
            Recipient::Step { .. } | Recipient::Script(_) => {
                self.exchange.own_scans.push_back(gather);
            }
        }
    }

    /// Requests the next slice of a SCAN, or finishes it if its COUNT is used up.
    pub fn continue_scan(&mut self, gather: u32) {
        let begun = self.exchange.gathers.get(gather);
        let Kind::Scan(scan) = &mut begun.kind else {
            unreachable!("the gather belongs to a SCAN")
        };
        if std::mem::take(&mut scan.changes_lane)
            && let Some(first) = scan.end
        {
            scan.args[1] = cursor_at(first).to_string().into_bytes();
            scan.aim(&self.cluster.owners);
        }
        if scan.left == Some(0) {
            begun.remaining = 0;
            self.finish_gather(gather);
        } else if scan.lane == self.lane {
            self.exchange.own_scans.push_back(gather);
        } else {
            self.scan_slice(gather);
        }
    }

    /// Retries a slice at the current owner, after it reached a lane that does not own all of its slots.
    pub fn restart_scan(&mut self, gather: u32) {
        // The SCAN may be gone because its client has disconnected, and another command may have reused the index
        // `gather`.
        let Some(Gather { kind: Kind::Scan(scan), .. }) = self.exchange.gathers.find(gather) else {
            return;
        };
        scan.aim(&self.cluster.owners);
        self.scan_slice(gather);
    }

    /// Runs one slice of a SCAN of this lane's own keys.
    pub fn work_on_own_scans(&mut self) {
        if let Some(gather) = self.exchange.own_scans.pop_front() {
            self.scan_slice(gather);
        }
    }

    /// Requests the next keys from the lane that a SCAN has reached.
    fn scan_slice(&mut self, gather: u32) {
        let Kind::Scan(scan) = &self.exchange.gathers.get(gather).kind else {
            unreachable!("the gather belongs to a SCAN")
        };
        let slice = scan.slice().map(|keys| keys.to_string());
        let cursor = scan.slice_cursor().map(|cursor| cursor.to_string());
        let mut args: Vec<&[u8]> = scan.args.iter().map(Vec::as_slice).collect();
        if let (Some(slice), Some(cursor)) = (&slice, &cursor) {
            args[1] = cursor.as_bytes();
            // This COUNT overrides the client's, because the last one wins.
            args.extend([b"COUNT", slice.as_bytes()]);
        }
        let return_to = ReturnTo::Part { gather, part: 0 };
        let request = Request::new(return_to, scan.spec, None, scan.options);
        if scan.lane == self.lane {
            let parcel = Parcel::of_one(request, Args::new(&args, &[]));
            self.run_parcel(self.lane, parcel);
        } else {
            let (lane, args) =
                (scan.lane, args[1..].iter().map(|arg| arg.to_vec()).collect::<Vec<_>>());
            let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
            self.request(lane, request, &args, &[]);
        }
    }
}

impl LaneExchange {
    /// Whether the request is part of a SCAN that is restricted to its own lane.
    pub fn scans_alone(&mut self, lane: LaneId, from: LaneId, request: &Request) -> bool {
        let ReturnTo::Part { gather, .. } = request.return_to else { return false };
        if from != lane || request.spec.merge != Merge::Cursor {
            return false;
        }
        let kind = self.gathers.find(gather).map(|gather| &gather.kind);
        matches!(kind, Some(Kind::Scan(scan)) if scan.is_alone)
    }
}
