//! One snapshot on its own connection. The agent sends a header and, for a restore, the archive.
//! It then closes its half, and reads a header and, for a save, the archive.

use std::io;
use std::pin::pin;

use backend::pipeline::{Lifetime, Outcome, Work, busy};
use backend::transfer::{PIECE_BYTES, Piece, Pull, Push, RemoteTarget};
use budget::Class;
use budget::meter::Endpoint;
use bytes::BytesMut;
use model::Token;
use model::restore::{RestoreOptions, RestoreSelection};
use rpc::limits::{FRAME_TIMEOUT, HANDSHAKE_TIMEOUT, HEAD_BYTES};
use rpc::wire::{Reader, Wire, Writer};
use server::operation::{self, Transfer};
use server::request::{ReadMeta, RequestError};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::args::{self, Fields, invalid};
use crate::connection::read_values;
use crate::methods::fields::SNAPSHOT;
use crate::unknown::UnknownFields;
use crate::wire::encode::Encoder;
use crate::{Agent, errors, reply};

/// Header of the agent.
struct Order {
    datacenter: String,
    token: Token,
    is_stale: bool,
    is_restore: bool,
    unknown: UnknownFields,
}

impl Order {
    fn decode(bytes: &[u8]) -> Result<Self, RequestError> {
        let value = args::decode(bytes)?;
        let fields = Fields(&value);
        let is_restore = match fields.number::<u64>("Op")? {
            0 => false,
            1 => true,
            other => return Err(invalid(format_args!("unknown Op {other}"))),
        };
        let (datacenter, token) = (fields.name("Datacenter")?, Token::new(fields.text("Token")?));
        let unknown = UnknownFields::of(&value, SNAPSHOT);
        Ok(Self { datacenter, token, is_stale: fields.flag("AllowStale")?, is_restore, unknown })
    }

    /// Returns the server of a transfer if it is in another datacenter.
    fn elsewhere(&self, agent: &Agent, transfer: &Transfer) -> Option<RemoteTarget> {
        agent.elsewhere(&self.datacenter).map(|datacenter| RemoteTarget {
            datacenter: datacenter.to_owned(),
            server: transfer.server.clone(),
        })
    }
}

/// Serves the transfer of a connection.
pub async fn serve(agent: &Agent, Wire { mut reader, mut writer }: Wire) -> io::Result<()> {
    let mut input = BytesMut::new();
    let header =
        timeout(HANDSHAKE_TIMEOUT, read_values(&mut reader, &mut input, 1, HEAD_BYTES)).await??;
    let order = Order::decode(&header).map_err(io::Error::other)?;
    let method = if order.is_restore { "Snapshot.Restore" } else { "Snapshot.Save" };
    agent.report_unknown(method, &order.unknown);
    let audit = agent.audit(method, &order.token).await;
    let work = Work::new(Endpoint("RPC", method), Lifetime::Brief);
    let observation = agent.observe(&agent.account(&order.token), &work, audit);
    let context = agent.request_context();
    if order.is_restore {
        let restored =
            observation.run(context, pin!(restore(agent, &order, &mut reader, input))).await;
        observation.end(Outcome::of(restored.as_ref().err()), &[]);
        if restored.is_err() {
            // The agent only reads the error after it has sent everything.
            let _ =
                timeout(FRAME_TIMEOUT, tokio::io::copy(&mut reader, &mut tokio::io::sink())).await;
        }
        respond(&mut writer, restored.map(|()| ReadMeta::default())).await?;
    } else {
        let request = operation::save_snapshot(order.is_stale);
        let backend = &agent.context.backend;
        let begun = pin!(backend.send(&order.datacenter, order.token.clone(), request));
        let begun = observation.run(context, begun).await;
        observation.end(Outcome::of(begun.as_ref().err()), &[]);
        // Unread data would make the end of the connection a reset, which discards the archive.
        timeout(HANDSHAKE_TIMEOUT, reader.read(&mut [0])).await??;
        respond(&mut writer, begun.as_ref().map(|it| it.meta).map_err(Clone::clone)).await?;
        if let Ok(begun) = begun {
            let pull = Pull {
                transfer: begun.transfer,
                elsewhere: order.elsewhere(agent, &begun),
                token: order.token,
            };
            // After an error, the agent finds that the archive is incomplete.
            while let Piece::Bytes(bytes) =
                backend.pull(&begun.server, pull.clone()).await.map_err(io::Error::other)?
            {
                timeout(FRAME_TIMEOUT, writer.write_all(&bytes)).await??;
            }
        }
    }
    timeout(FRAME_TIMEOUT, writer.shutdown()).await?
}

async fn respond(writer: &mut Writer, result: Result<ReadMeta, RequestError>) -> io::Result<()> {
    let mut out = Encoder::new(usize::MAX);
    let mut header = out.record("");
    let error = result.as_ref().err().map(errors::text).unwrap_or_default();
    header.field("Error", &error).map_err(io::Error::other)?;
    reply::close(header, &result.unwrap_or_default()).map_err(io::Error::other)?;
    timeout(FRAME_TIMEOUT, writer.write_all(&out.finish())).await?
}

/// Restores the archive that begins with `input`.
async fn restore(
    agent: &Agent,
    order: &Order,
    reader: &mut Reader,
    mut input: BytesMut,
) -> Result<(), RequestError> {
    if order.is_stale {
        return Err(invalid("stale not allowed for restore"));
    }
    let backend = &agent.context.backend;
    let request =
        operation::restore_snapshot(RestoreOptions::default(), RestoreSelection::default());
    let begun = backend.send(&order.datacenter, order.token.clone(), request).await?;
    let _memory =
        agent.account(&order.token).reserve(Class::Request, 2 * PIECE_BYTES).await.map_err(busy)?;
    let push = |piece| {
        let (token, elsewhere) = (order.token.clone(), order.elsewhere(agent, &begun));
        backend.push(&begun.server, Push { transfer: begun.transfer, token, elsewhere, piece })
    };
    loop {
        input.reserve(PIECE_BYTES.saturating_sub(input.len()));
        let read = timeout(FRAME_TIMEOUT, reader.read_buf(&mut input))
            .await
            .map_err(io::Error::from)
            .flatten();
        let is_end = read
            .map_err(|error| RequestError::failed(format!("cannot read the snapshot: {error}")))?
            == 0;
        if input.len() >= PIECE_BYTES || is_end && !input.is_empty() {
            push(Piece::Bytes(input.split().freeze())).await?;
        }
        if is_end {
            return push(Piece::End).await;
        }
    }
}
