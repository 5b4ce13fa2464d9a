//! Sockets of calls: a connection with yamux, and the reading of a single message.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use backend::pipeline::busy;
use budget::Class;
use budget::limits::MESSAGE_FREE_BYTES;
use bytes::{Bytes, BytesMut};
use model::Token;
use rpc::limits::{CLIENT_CHECK_INTERVAL, FRAME_TIMEOUT};
use rpc::wire::{Reader, Wire, Writer};
use server::request::RequestError;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use crate::Agent;
use crate::args::invalid;
use crate::call::Header;
use crate::limits::{INPUT_BYTES, OUTPUT_BYTES_MAX, SILENCE_MAX};
use crate::wire::frame::{Scanner, split_value, text_field};
use crate::wire::yamux::{Event, Session};

/// Reads a number of values of up to `bytes_max` bytes. Bytes after them stay in `input`.
pub async fn read_values(
    reader: &mut Reader,
    input: &mut BytesMut,
    values: u64,
    bytes_max: usize,
) -> io::Result<Bytes> {
    let mut scanner = Scanner::new(values);
    loop {
        let length = scanner.scan(input).map_err(io::Error::other)?;
        if scanner.bytes_min() > bytes_max as u64 {
            return Err(io::Error::other(format!("the request exceeds {bytes_max} bytes")));
        }
        if let Some(length) = length {
            return Ok(input.split_to(length).freeze());
        }
        input.reserve(INPUT_BYTES);
        if reader.read_buf(input).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

/// Streams of a connection with their running calls. Dropping it cancels these.
struct Calls<'a> {
    agent: &'a Arc<Agent>,
    session: Session,
    running: JoinSet<(u32, Bytes)>,
    by_stream: HashMap<u32, AbortHandle>,
    /// Memory of the session beyond what each connection has.
    memory: budget::Reservation,
    /// True once `memory` counts for a valid token of the agent. Anonymous callers could otherwise
    /// fill its budget, and so close the connection.
    is_verified: bool,
}

impl Calls<'_> {
    /// Starts and cancels the calls in the input.
    fn receive(&mut self, input: &mut BytesMut) -> io::Result<()> {
        while let Some(event) = self.session.receive(input).map_err(io::Error::other)? {
            self.handle(event, &|| {
                let limit = rpc::message::call_limit();
                invalid(format_args!("it exceeds the limit of {} bytes: {}", limit.max, limit.fix))
            });
        }
        let count = |session: &Session, memory: &budget::Reservation| {
            let bytes =
                session.bytes().saturating_sub(MESSAGE_FREE_BYTES).next_multiple_of(INPUT_BYTES);
            if bytes == memory.bytes() { Ok(()) } else { memory.resize(bytes) }
        };
        if let Err(error) = count(&self.session, &self.memory) {
            let error = busy(error);
            for event in self.session.refuse_incomplete() {
                self.handle(event, &|| error.clone());
            }
            count(&self.session, &self.memory).map_err(io::Error::other)?;
        }
        Ok(())
    }

    fn handle(&mut self, event: Event, refusal: &dyn Fn() -> RequestError) {
        match event {
            Event::Call(stream, call) => {
                if !self.is_verified {
                    self.verify(&call);
                }
                let agent = Arc::clone(self.agent);
                let task =
                    self.running.spawn(async move { (stream, agent.answer(call, false).await) });
                self.by_stream.insert(stream, task);
            }
            Event::Refused(stream, start) => {
                let header = Header::split(&start).map(|(header, _)| header).unwrap_or_default();
                self.session.respond(stream, header.failure(&refusal()));
            }
            Event::Canceled(stream) => {
                drop(self.by_stream.remove(&stream).inspect(AbortHandle::abort));
            }
        }
    }

    fn verify(&mut self, call: &[u8]) {
        let token = split_value(call).and_then(|(_, arguments)| text_field(arguments, "Token"));
        let account = self.agent.account(&Token::new(token.unwrap_or_default()));
        self.is_verified =
            account.flow().is_verified() && self.memory.reassign(account.flow(), Class::Request);
    }

    /// Queues the response of a call that has ended, and the responses of all other ended calls.
    fn finish(&mut self, first: Result<(u32, Bytes), tokio::task::JoinError>) -> io::Result<()> {
        let mut next = Some(first);
        while let Some(ended) = next {
            match ended {
                Ok((stream, response)) if self.by_stream.remove(&stream).is_some() => {
                    self.session.respond(stream, response);
                }
                Err(error) if error.is_panic() => return Err(error.into()),
                Ok(_) | Err(_) => {}
            }
            next = self.running.try_join_next();
        }
        Ok(())
    }
}

/// Writes a part of the output, and returns its size. Without output, it flushes what TLS keeps.
async fn send(writer: &mut Writer, output: &[u8]) -> io::Result<usize> {
    if output.is_empty() { writer.flush().await.map(|()| 0) } else { writer.write(output).await }
}

/// Serves a connection with yamux until it ends.
pub async fn serve(agent: &Arc<Agent>, Wire { mut reader, mut writer }: Wire) -> io::Result<()> {
    let mut calls = Calls {
        agent,
        session: Session::new(rpc::message::call_limit().max),
        running: JoinSet::new(),
        by_stream: HashMap::new(),
        memory: agent.account(&Token::default()).open(Class::Request),
        is_verified: false,
    };
    let mut input = BytesMut::new();
    let mut checks = interval_at(Instant::now() + CLIENT_CHECK_INTERVAL, CLIENT_CHECK_INTERVAL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut silence, mut stall, mut is_flushed) = (Duration::ZERO, Duration::ZERO, true);
    loop {
        input.reserve(INPUT_BYTES - input.len());
        let output = calls.session.output();
        let is_sending = !output.is_empty() || !is_flushed;
        tokio::select! {
            biased;
            Some(ended) = calls.running.join_next() => calls.finish(ended)?,
            sent = send(&mut writer, output), if is_sending => {
                let sent = sent?;
                calls.session.advance(sent);
                (stall, is_flushed) = (Duration::ZERO, sent == 0);
            }
            read = reader.read_buf(&mut input), if output.len() < OUTPUT_BYTES_MAX => {
                if read? == 0 {
                    return Ok(());
                }
                silence = Duration::ZERO;
                calls.receive(&mut input)?;
            }
            _ = checks.tick() => {
                silence += CLIENT_CHECK_INTERVAL;
                stall += if is_sending { CLIENT_CHECK_INTERVAL } else { Duration::ZERO };
                if silence > SILENCE_MAX || stall > FRAME_TIMEOUT {
                    return Err(io::ErrorKind::TimedOut.into());
                }
                calls.session.shrink();
                calls.by_stream.shrink_to_fit();
            }
        }
    }
}
