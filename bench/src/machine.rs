//! Performance limits of the machine, measured at the same time as the programs: the disk, and UDP
//! and TCP on the loopback interface.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::Result;

/// Maximum duration of each measurement in seconds.
const SECONDS_MAX: u64 = 2;

/// Performance limits of this machine.
#[derive(Clone, Copy, Debug)]
pub struct Floors {
    /// `fdatasync` calls per second after appending 512 bytes each.
    pub syncs: f64,
    /// UDP round trips per second with one echo thread.
    pub udp_echoes: f64,
    /// Median TCP round trip of one byte, in microseconds.
    pub tcp_round_trip_us: f64,
}

/// Measures all limits, each for at most `seconds`.
///
/// # Errors
/// Fails when the disk or the loopback interface cannot be used.
pub fn measure(seconds: u64) -> Result<Floors> {
    let time = Duration::from_secs(seconds.min(SECONDS_MAX));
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
