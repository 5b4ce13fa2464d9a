//! Identity of the machine and the programs, and the speed of the disk and of the loopback
//! interface.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use bench::host::{self, output};
use serde::{Deserialize, Serialize};

use crate::options::Options;
use crate::results::{Build, Results};
use crate::side::Side;
use crate::workloads::describe_settings;

/// Maximum duration of each measurement.
const TIME_MAX: Duration = Duration::from_millis(500);

/// Returns results that describe the run and have no measurements yet.
///
/// # Errors
/// Fails when a program does not print its version.
pub fn identify(options: &Options) -> Result<Results> {
    let builds = options.programs.all().map(|(side, path)| build(side, path).map(|it| (side, it)));
    Ok(Results {
        date: host::date()?,
        machine: host::describe()?,
        command: options.portable_command(),
        commit: options.commit.clone(),
        is_trial: options.shrink > 1 || cfg!(debug_assertions),
        builds: builds.collect::<Result<_>>()?,
        settings: describe_settings(),
        ..Results::default()
    })
}

fn build(side: Side, path: &Path) -> Result<Build> {
    let (argument, prefix) = match side {
        Side::Concord | Side::Earlier => ("version", "Concord v"),
        Side::Consul => ("version", "Consul v"),
        Side::Unbound => ("-V", "Version "),
        Side::Envoy => ("--version", "/"),
        Side::Etcd | Side::Floor => ("--version", "Version: "),
    };
    let text = output(Command::new(path).arg(argument))?;
    // Envoy begins with its own path.
    let text = text.trim_start_matches(&*path.to_string_lossy());
    let (_, rest) = text
        .split_once(prefix)
        .with_context(|| format!("{} is not {}", path.display(), side.name()))?;
    let word =
        |text: &str| -> String { text.chars().take_while(|it| !" /\n".contains(*it)).collect() };
    Ok(Build { version: word(rest), sha256: word(&output(Command::new("sha256sum").arg(path))?) })
}

/// Performance limits of this machine.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Floors {
    /// `fdatasync` calls per second after appending 512 bytes each.
    pub syncs: f64,
    /// UDP round trips per second with one echo thread.
    pub udp_echoes: f64,
    /// Median TCP round trip of one byte, in microseconds.
    pub tcp_round_trip_us: f64,
}

/// Measures all limits, each for at most `time`.
///
/// # Errors
/// Fails when the disk or the loopback interface cannot be used.
pub fn measure(time: Duration) -> Result<Floors> {
    let time = time.min(TIME_MAX);
    Ok(Floors {
        syncs: syncs(time)?,
        udp_echoes: udp_echoes(time)?,
        tcp_round_trip_us: tcp_round_trip(time)?,
    })
}

fn syncs(time: Duration) -> Result<f64> {
    let mut file = tempfile::NamedTempFile::new_in(std::env::current_dir()?)?;
    let started = Instant::now();
    let mut count = 0_u32;
    while started.elapsed() < time {
        file.write_all(&[7; 512])?;
        file.as_file().sync_data()?;
        count += 1;
    }
    Ok(f64::from(count) / started.elapsed().as_secs_f64())
}

fn udp_echoes(time: Duration) -> Result<f64> {
    let server = UdpSocket::bind("127.0.0.1:0")?;
    let client = UdpSocket::bind("127.0.0.1:0")?;
    client.connect(server.local_addr()?)?;
    client.set_read_timeout(Some(Duration::from_secs(1)))?;
    let echo = std::thread::spawn(move || -> std::io::Result<()> {
        let mut datagram = [0; 64];
        loop {
            let (length, from) = server.recv_from(&mut datagram)?;
            if length == 0 {
                return Ok(());
            }
            server.send_to(&datagram[..length], from)?;
        }
    });
    let (started, mut count, mut datagram) = (Instant::now(), 0_u32, [7; 64]);
    while started.elapsed() < time {
        client.send(&datagram)?;
        client.recv(&mut datagram)?;
        count += 1;
    }
    let rate = f64::from(count) / started.elapsed().as_secs_f64();
    client.send(&[])?;
    echo.join().map_err(|_| anyhow::anyhow!("the echoing thread panicked"))??;
    Ok(rate)
}

fn tcp_round_trip(time: Duration) -> Result<f64> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut client = TcpStream::connect(listener.local_addr()?)?;
    client.set_nodelay(true)?;
    let (mut server, _) = listener.accept()?;
    server.set_nodelay(true)?;
    let echo = std::thread::spawn(move || -> std::io::Result<()> {
        let mut byte = [0; 1];
        while server.read(&mut byte)? == 1 {
            server.write_all(&byte)?;
        }
        Ok(())
    });
    let (started, mut times, mut byte) = (Instant::now(), Vec::new(), [7; 1]);
    while started.elapsed() < time {
        let sent = Instant::now();
        client.write_all(&byte)?;
        client.read_exact(&mut byte)?;
        times.push(sent.elapsed());
    }
    drop(client);
    echo.join().map_err(|_| anyhow::anyhow!("the echoing thread panicked"))??;
    times.sort_unstable();
    Ok(times.get(times.len() / 2).map_or(f64::NAN, |time| time.as_secs_f64() * 1e6))
}
