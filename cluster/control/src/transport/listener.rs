//! Accepts connections on the node port and answers their requests. A peer has a few seconds to prove the password,
//! and only a few unproven connections are admitted at a time.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ringlane_cluster_core::Member;
use ringlane_cluster_core::interface::Link;
use ringlane_cluster_core::wire::{Reader, Wire, bytes_of, read_whole};
use tokio::io::{AsyncWriteExt, BufReader, WriteHalf, split};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore, oneshot};
use tokio::time::timeout;

use super::caller::MEETING_MAX;
use super::message::REQUEST_BYTES_MAX;
use super::unproven::{Evicted, Unproven};
use super::{
    Answer, Guest, Introduction, Purpose, Refusal, Request, Shared, Stream, Terms, TransportError,
    Verdict, frame, node_address,
};
use crate::clock;
use crate::event::Event;

/// Connections of other nodes and of command lines.
const CONNECTIONS_MAX: usize = 4096;

/// An introduction: a host's name and some numbers.
const INTRODUCTION_BYTES_MAX: usize = 1024;

/// The session of a relayed client, which includes the names that the client has chosen.
const SESSION_BYTES_MAX: usize = 1 << 20;

/// The maximum number of concurrent requests on one connection.
const OPEN_MAX: usize = 64;

/// An idle connection is closed after this time, a little later than by the other side.
const IDLE_MAX: Duration = Duration::from_secs(45);

/// How long writing a reply may take.
const WRITE_MAX: Duration = Duration::from_secs(2);

/// After an error of the listener itself, such as too many open files.
const REST: Duration = Duration::from_millis(100);

pub async fn listen(listener: TcpListener, shared: Arc<Shared>) {
    let mut unproven = Unproven::default();
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                let evicted = unproven.admit().await;
                let (shared, places) = (Arc::clone(&shared), Arc::clone(&places));
                tokio::spawn(async move {
                    if let Some((stream, introduction)) = meet(stream, from, &shared, evicted).await
                        && let Ok(_place) = places.try_acquire_owned()
                    {
                        serve(stream, introduction, shared).await;
                    }
                });
            }
            Err(error) => {
                shared.warnings.raise(&format!("the node port cannot accept connections: {error}"));
                tokio::time::sleep(REST).await;
            }
        }
    }
}

/// Runs the handshake and reads the introduction. The reason for a refusal is sent to the peer and logged.
async fn meet(
    socket: TcpStream,
    from: SocketAddr,
    shared: &Shared,
    evicted: Evicted,
) -> Option<(Stream, Introduction)> {
    let met = timeout(shared.caller.stretch(MEETING_MAX), async {
        let (mut stream, terms) = tokio::select! {
            biased;
            proven = shake_hands(socket, shared) => proven?,
            _ = evicted => return Err(TransportError::Silent),
        };
        let bytes = frame::read(&mut stream, INTRODUCTION_BYTES_MAX).await?;
        let introduction: Introduction =
            read_whole(&bytes).map_err(|_| TransportError::Malformed)?;
        let verdict = judge(&introduction, terms, shared).await?;
        frame::write(&mut stream, [&bytes_of(&verdict), &[]]).await?;
        if let (Verdict::Refused(Refusal::OldProtocol), Some(peer)) = (verdict, &introduction.from)
        {
            let (caller, address) = (shared.caller.clone(), node_address(&peer.address));
            tokio::spawn(async move { caller.explain_refusal(&address).await });
        }
        match verdict {
            Verdict::Welcome(_) => Ok((stream, introduction)),
            Verdict::Refused(refusal) => Err(TransportError::Refused(refusal)),
        }
    });
    match met.await.unwrap_or(Err(TransportError::Silent)) {
        Ok(met) => Some(met),
        Err(error) => {
            if error.lasts() {
                shared.warnings.raise(&format!(
                    "refused a connection from {} to the node port: {error}",
                    from.ip()
                ));
            }
            None
        }
    }
}

async fn shake_hands(
    mut socket: TcpStream,
    shared: &Shared,
) -> Result<(Stream, Terms), TransportError> {
    socket.set_nodelay(true)?;
    let handshake = shared.caller.handshake();
    let hello = handshake.read_hello(&mut socket).await;
    if matches!(hello, Err(TransportError::NoNode)) {
        let line = format!(
            "-ERR This is the node port of a Ringlane cluster. Clients use port {}\r\n",
            shared.port
        );
        let _ = socket.write_all(line.as_bytes()).await;
    }
    handshake.answer(socket, hello?, &shared.caller.passwords()).await
}

async fn judge(
    introduction: &Introduction,
    terms: Terms,
    shared: &Shared,
) -> Result<Verdict, TransportError> {
    let (answer, verdict) = oneshot::channel();
    let event = Event::Introduced(Box::new(introduction.clone()), terms, answer);
    shared.events.send(event).await.map_err(|_| TransportError::Silent)?;
    verdict.await.map_err(|_| TransportError::Silent)
}

async fn serve(mut stream: Stream, introduction: Introduction, shared: Arc<Shared>) {
    let Introduction { from, cluster, purpose } = introduction;
    let from = from.map(|peer| peer.identity);
    match (purpose, from, cluster) {
        (Purpose::Ask, ..) => answer_all(stream, None, shared).await,
        (Purpose::Speak { .. }, Some(from), Some(cluster)) => {
            answer_all(stream, Some(Guest { node: from.node, cluster }), shared).await;
        }
        (Purpose::Lane { from: lane, to, carries }, Some(from), _) => {
            let Ok((socket, cipher)) = stream.into_parts() else { return };
            let peer = Member { node: from.node, start: from.start, lane };
            shared.lanes.connected(Link { lane: to.lane, peer, carries, socket, cipher });
        }
        (Purpose::Relay { .. }, Some(_), _) => {
            let session = timeout(IDLE_MAX, frame::read(&mut stream, SESSION_BYTES_MAX)).await;
            if let (Ok(Ok(session)), Ok((socket, cipher))) = (session, stream.into_parts()) {
                shared.lanes.serve_relayed(socket, cipher, session);
            }
        }
        // A peer without an identity is never accepted for these purposes.
        (Purpose::Speak { .. } | Purpose::Lane { .. } | Purpose::Relay { .. }, ..) => {}
    }
}

/// Answers the requests on a connection concurrently. A peer that is not a `Guest` may be a node of any cluster, or the
/// command line.
async fn answer_all(stream: Stream, guest: Option<Guest>, shared: Arc<Shared>) {
    let is_plain = stream.is_plain();
    let (read, write) = split(stream);
    let mut read = BufReader::new(read);
    let write = Arc::new(Mutex::new(write));
    let open = Arc::new(Semaphore::new(OPEN_MAX));
    while let Ok(Ok(bytes)) = timeout(IDLE_MAX, frame::read(&mut read, REQUEST_BYTES_MAX)).await {
        if is_plain && shared.caller.refuses_plain() {
            return;
        }
        // This node may have moved to another generation since the handshake.
        if guest.is_some_and(|guest| shared.now().cluster != Some(guest.cluster)) {
            return;
        }
        let Some((number, request)) = read_question(&bytes) else {
            shared.warnings.raise(
                "a peer sent a request that this version does not understand: upgrade this node",
            );
            return;
        };
        let Ok(place) = Arc::clone(&open).acquire_owned().await else { return };
        let (write, shared) = (Arc::clone(&write), Arc::clone(&shared));
        tokio::spawn(async move {
            let answer = answer(request, guest, &shared).await;
            send(number, &answer, &write).await;
            drop(place);
        });
    }
}

/// Decodes a request and the number that its reply must carry.
fn read_question(bytes: &[u8]) -> Option<(u64, Request)> {
    let from = &mut Reader::new(bytes);
    let question = (u64::read(from).ok()?, Request::read(from).ok()?);
    from.end().ok().map(|()| question)
}

async fn send(number: u64, answer: &Answer, write: &Mutex<WriteHalf<Stream>>) {
    let bytes = bytes_of(answer);
    let mut write = write.lock().await;
    let number = number.to_le_bytes();
    let written = frame::write(&mut *write, [&number, &bytes]);
    if !matches!(timeout(WRITE_MAX, written).await, Ok(Ok(()))) {
        // Part of a frame may have been sent, so the stream can no longer be parsed.
        let _ = timeout(WRITE_MAX, write.shutdown()).await;
    }
}

async fn answer(request: Request, guest: Option<Guest>, shared: &Shared) -> Answer {
    match (request, guest) {
        (
            request @ (Request::FindLeader
            | Request::Known { .. }
            | Request::Admin(_)
            | Request::StartFacts),
            _,
        )
        | (
            request @ (Request::HearsLeader | Request::Load { .. } | Request::Common { .. }),
            Some(_),
        ) => {
            let (answer, answered) = oneshot::channel();
            let _ = shared.events.send(Event::Asked(request, answer)).await;
            answered.await.unwrap_or(Answer::Cannot)
        }
        (Request::Stays, Some(_)) => Answer::Stays(!shared.lanes.resigns()),
        (Request::Invite { lane, by }, Some(_)) => {
            shared.lanes.invited(lane, by);
            Answer::Taken
        }
        (Request::ControlMessage(message), Some(guest)) => {
            // Control messages may be lost, and a full queue means that the thread is overloaded.
            let _ = shared.events.try_send(Event::ControlMessage(guest, message));
            Answer::Taken
        }
        (
            request @ (Request::Append(_) | Request::Vote(_) | Request::Table { .. }),
            Some(guest),
        ) => ask_raft(request, guest, shared).await.unwrap_or(Answer::Cannot),
        (_, None) => Answer::Cannot,
    }
}

/// Passes a request to Raft. Returns `None` if Raft is not running for the guest's generation, or has too many requests
/// pending.
async fn ask_raft(request: Request, guest: Guest, shared: &Shared) -> Option<Answer> {
    let raft = {
        let now = shared.now();
        now.raft.clone().filter(|_| now.cluster == Some(guest.cluster))?
    };
    let _place = shared.raft_questions.try_acquire().ok()?;
    let leader_speaks = |vote: &crate::raft::Vote| {
        let known = raft.metrics().borrow().vote;
        if vote.is_committed() && *vote >= known {
            let (mut state, now) = (shared.now(), clock::now());
            state.leader_spoke_at = Some(now);
            state.contacts.note(crate::raft::leader_of(vote), now);
        }
    };
    match request {
        Request::Append(request) => {
            leader_speaks(&request.vote);
            Some(Answer::Append(raft.append_entries(request).await.ok()?))
        }
        Request::Vote(request) => Some(Answer::Vote(raft.vote(request).await.ok()?)),
        Request::Table { vote, saved } => {
            leader_speaks(&vote);
            let answer = raft.install_full_snapshot(vote, saved.into_snapshot()).await.ok()?;
            Some(Answer::Table(answer.vote))
        }
        Request::ControlMessage(_)
        | Request::HearsLeader
        | Request::FindLeader
        | Request::Known { .. }
        | Request::Admin(_)
        | Request::StartFacts
        | Request::Stays
        | Request::Invite { .. }
        | Request::Load { .. }
        | Request::Common { .. } => None,
    }
}
