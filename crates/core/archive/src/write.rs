//! Writing of an archive as a stream. The state is encoded twice, first to compute its size and
//! checksum, because a tar header precedes the content. A snapshot is immutable, so both passes
//! produce the same bytes.

use std::io::{self, BufWriter, Write};

use aws_lc_rs::digest::{Context, SHA256};
use base64::Engine as _;
use flate2::Compression;
use flate2::write::GzEncoder;
use model::digest::sha256;
use model::hex;

use super::read::Opened;
use super::tar::{BLOCK, Entry};
use super::{META, Meta, STATE, SUMS, Servers, SnapshotInfo};

/// Takes half to three quarters of the time of the default level 6, for 1-2% larger archives.
const LEVEL: Compression = Compression::new(2);

/// Writes the archive of a state. Blocks while the output blocks.
///
/// # Errors
/// If writing to the output fails.
pub fn write(output: impl Write, info: &SnapshotInfo, state: &state::Snapshot) -> io::Result<Meta> {
    write_with(output, info, state.index(), |mut out| state.write_to(&mut out))
}

/// Writes an archive that Consul can restore. `export` is the converted state of `opened`.
///
/// # Errors
/// If writing to the output fails.
pub fn write_for_consul(
    output: impl Write,
    opened: &Opened,
    export: &state::ConsulExport,
) -> io::Result<()> {
    let bytes = &export.bytes;
    let Meta { id, term, configuration, configuration_index, .. } = opened.meta.clone();
    let now_ms = id.rsplit('-').next().and_then(|text| text.parse().ok()).unwrap_or_default();
    let info = SnapshotInfo { term, servers: configuration.servers, configuration_index, now_ms };
    write_with(output, &info, opened.state.index(), |out| {
        out.write_all(bytes).map(|()| bytes.len() as u64)
    })
    .map(drop)
}

/// Writes an archive. `write_state` runs twice, and returns the size of the state.
fn write_with(
    output: impl Write,
    info: &SnapshotInfo,
    index: u64,
    write_state: impl Fn(&mut dyn Write) -> io::Result<u64>,
) -> io::Result<Meta> {
    let mut sum = BufWriter::with_capacity(64 * 1024, Sum(Context::new(&SHA256)));
    let size = write_state(&mut sum)?;
    let sum = hex(sum.into_inner().map_err(io::IntoInnerError::into_error)?.0.finish());
    let meta = meta(info, index, size)?;
    let meta_text = serde_json::to_vec(&meta)?;
    let meta_sum = hex(sha256(&meta_text));
    let sums = format!("{meta_sum}  {META}\n{sum}  {STATE}\n");

    let now = info.now_ms / 1000;
    let mut out = BufWriter::with_capacity(64 * 1024, GzEncoder::new(output, LEVEL));
    put(&mut out, META, &meta_text, now)?;
    let entry = Entry { name: STATE.to_owned(), size };
    out.write_all(&entry.header(now)?)?;
    if write_state(&mut out)? != size {
        return Err(io::Error::other("the state came out differently the second time"));
    }
    pad(&mut out, &entry)?;
    put(&mut out, SUMS, sums.as_bytes(), now)?;
    end(&mut out)?;
    out.into_inner().map_err(io::IntoInnerError::into_error)?.finish()?.flush()?;
    Ok(meta)
}

fn meta(info: &SnapshotInfo, index: u64, size: u64) -> io::Result<Meta> {
    let addresses: Vec<&str> = info.servers.iter().map(|server| server.address.as_str()).collect();
    let peers = rmp_serde::to_vec_named(&addresses).map_err(io::Error::other)?;
    Ok(Meta {
        version: super::VERSION,
        id: format!("{}-{index}-{}", info.term, info.now_ms),
        index,
        term: info.term,
        peers: base64::engine::general_purpose::STANDARD.encode(peers),
        configuration: Servers { servers: info.servers.clone() },
        configuration_index: info.configuration_index,
        size,
    })
}

/// Appends a file to a tar.
///
/// # Errors
/// If writing to the output fails.
pub fn put(out: &mut impl Write, name: &str, bytes: &[u8], now: u64) -> io::Result<()> {
    let entry = Entry { name: name.to_owned(), size: bytes.len() as u64 };
    out.write_all(&entry.header(now)?)?;
    out.write_all(bytes)?;
    pad(out, &entry)
}

/// Writes the end of a tar.
///
/// # Errors
/// If writing to the output fails.
pub fn end(out: &mut impl Write) -> io::Result<()> {
    out.write_all(&[0; 2 * BLOCK])
}

fn pad(out: &mut impl Write, entry: &Entry) -> io::Result<()> {
    out.write_all(&[0; BLOCK][..entry.padding() as usize])
}

struct Sum(Context);

impl Write for Sum {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
