//! This module speaks RESP2 on an open connection. It does not trust the replies.

use std::future::pending;
use std::time::{Duration, Instant};

use ringlane_cluster_regions::ANSWER_BYTES_MAX;
use ringlane_resp::{Value, write_command};
use ringlane_serve::RegionSession;
use ringlane_settings::{RegionCredentials, Secret};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader,
};

use crate::failure::Failure;

/// The limit for the reply to the login, and for the first line of any other reply. A longer one closes the connection.
const HEAD_BYTES_MAX: u64 = 4096;

/// How often an answer that waits for memory checks for it, and when it becomes overdue. The wait ends with its session, which
/// restarts after a long silence.
const RETRY_INTERVAL: Duration = Duration::from_millis(2);
const OVERDUE_AFTER: Duration = Duration::from_millis(250);

pub trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// Logs in, and names the connection after this region. HELLO does both, and needs no permission.
pub async fn log_in(
    stream: &mut impl Stream,
    own_name: &str,
    RegionCredentials { user, password, .. }: &RegionCredentials,
) -> Result<(), Failure> {
    let (name, secret) =
        (format!("region:{own_name}"), password.as_ref().map_or("", Secret::reveal));
    let mut words = vec!["HELLO", "2"];
    if user.is_some() || password.is_some() {
        words.extend(["AUTH", user.as_deref().unwrap_or("default"), secret]);
    }
    words.extend(["SETNAME", &name]);
    let (mut request, mut reply) = (Vec::new(), Vec::new());
    write_command(&mut request, &words.into_iter().map(str::as_bytes).collect::<Vec<_>>());
    send(stream, &request).await;
    let mut input = stream.take(HEAD_BYTES_MAX);
    while input.read_buf(&mut reply).await.map_err(Failure::of_login)? > 0 {
        match Value::parse(&reply) {
            Ok(None) => {}
            Ok(Some((Value::Array(_), _))) => return Ok(()),
            Ok(Some((Value::Error(text), _))) => return Err(Failure::of_reply(&text, secret)),
            Ok(Some(_)) | Err(_) => break,
        }
    }
    Err(if reply.is_empty() { Failure::ClosedAtOnce } else { Failure::NotResp })
}

/// Writes the session's requests and delivers the answers, independently of each other, until the connection fails.
pub async fn carry(stream: impl Stream, session: &RegionSession) -> Failure {
    let (input, mut output) = tokio::io::split(stream);
    let write = async {
        while let Some(requests) = session.next_request().await {
            send(&mut output, &requests).await;
        }
        pending().await
    };
    let read = async {
        let mut input = BufReader::new(input);
        loop {
            if let Err(failure) = pass_answer(&mut input, session).await {
                return failure;
            }
        }
    };
    tokio::select! {
        failure = read => failure,
        failure = write => failure,
    }
}

/// Errors are left to the next read, which may find the other side's reason for closing the connection.
async fn send(output: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) {
    if output.write_all(bytes).await.is_ok() {
        let _ = output.flush().await;
    }
}

async fn pass_answer(
    input: &mut (impl AsyncBufRead + Unpin),
    session: &RegionSession,
) -> Result<(), Failure> {
    let (length, since) = (read_length(input).await?, Instant::now());
    let reserved = loop {
        match session.reserve(length, since.elapsed() >= OVERDUE_AFTER) {
            Some(reserved) => break reserved,
            None => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    };
    session.deliver(read_answer(input, length).await?.into(), reserved).await;
    Ok(())
}

async fn read_length(input: &mut (impl AsyncBufRead + Unpin)) -> Result<usize, Failure> {
    let mut line = Vec::new();
    input.take(HEAD_BYTES_MAX).read_until(b'\n', &mut line).await?;
    let length = match &line[..] {
        [b'$', digits @ .., b'\r', b'\n'] => {
            str::from_utf8(digits).ok().and_then(|it| it.parse().ok())
        }
        [b'-', text @ ..] => return Err(Failure::of_reply(text, "")),
        [] => return Err(Failure::Closed),
        _ => None,
    };
    let length: usize = length.ok_or(Failure::NotResp)?;
    if length > ANSWER_BYTES_MAX { Err(Failure::TooLarge) } else { Ok(length) }
}

async fn read_answer(
    input: &mut (impl AsyncBufRead + Unpin),
    length: usize,
) -> Result<Vec<u8>, Failure> {
    let mut answer = Vec::with_capacity(length + 2);
    let mut rest = input.take(length as u64 + 2);
    while rest.limit() > 0 {
        if rest.read_buf(&mut answer).await? == 0 {
            return Err(Failure::Closed);
        }
    }
    if !answer.ends_with(b"\r\n") {
        return Err(Failure::NotResp);
    }
    answer.truncate(length);
    Ok(answer)
}
