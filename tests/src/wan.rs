//! Simulated WAN with several sites, each in its own network namespace. Links have a delay and can
//! be cut, also in one direction only. Requires root. All namespaces end with the process.
//!
//! The test reads each packet from the tun device of its site, delays it, and writes it to the
//! device of the destination.

use std::collections::HashSet;
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, setns, unshare};
use parking_lot::Mutex;
use tun_rs::{DeviceBuilder, SyncDevice};

use crate::LoopbackAddress;

/// Number of host addresses per site.
const HOSTS: u8 = 8;
/// Interval in milliseconds at which a reader checks whether to stop.
const POLL_MS: u16 = 100;
/// Maximum packet size.
const PACKET_MAX: usize = 65_536;

/// Cut links, each from one site to another.
type Cuts = Arc<Mutex<HashSet<(usize, usize)>>>;
/// A packet with the time of its arrival.
type Due = (Instant, Vec<u8>);

/// Connected sites, numbered from 1.
pub struct Wan {
    namespaces: Vec<File>,
    cuts: Cuts,
    is_over: Arc<AtomicBool>,
    readers: Vec<JoinHandle<()>>,
}

impl Wan {
    /// Creates the sites. `one_way` is the delay of packets between any two sites.
    ///
    /// # Panics
    /// Panics when the namespaces or devices cannot be created, which requires root.
    #[must_use]
    pub fn new(sites: usize, one_way: Duration) -> Self {
        let (namespaces, devices): (Vec<File>, Vec<Arc<SyncDevice>>) =
            (1..=sites).map(make_site).unzip();
        let (cuts, is_over) = (Cuts::default(), Arc::new(AtomicBool::new(false)));
        let reader = |from: usize| {
            let ways: Vec<_> = devices.iter().map(|to| way(to.clone())).collect();
            let (device, cuts, is_over) = (devices[from].clone(), cuts.clone(), is_over.clone());
            std::thread::spawn(move || carry(from + 1, &device, &ways, &cuts, one_way, &is_over))
        };
        let readers = (0..sites).map(reader).collect();
        Self { namespaces, cuts, is_over, readers }
    }

    /// Returns the address of a host at a site; both are numbered from 1.
    #[must_use]
    pub fn address(site: usize, host: u8) -> LoopbackAddress {
        LoopbackAddress::of(Ipv4Addr::new(10, 77, u8::try_from(site).expect("few sites"), host))
    }

    /// Runs a function inside a site, including all processes and connections that it creates.
    ///
    /// # Panics
    /// Panics when the site cannot be entered or when `act` panics.
    pub fn inside<R: Send>(&self, site: usize, act: impl FnOnce() -> R + Send) -> R {
        let namespace = &self.namespaces[site - 1];
        let work = || {
            setns(namespace, CloneFlags::CLONE_NEWNET).expect("entering a network namespace");
            act()
        };
        std::thread::scope(|scope| scope.spawn(work).join())
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Drops all packets from one site to another. The other direction is not affected.
    pub fn cut(&self, from: usize, to: usize) {
        self.cuts.lock().insert((from, to));
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.cuts.lock().clear();
    }
}

impl Drop for Wan {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        for reader in self.readers.drain(..) {
            // If a reader has panicked, packets were lost, which the test has detected.
            let _ = reader.join();
        }
    }
}

/// Creates a namespace with a tun device.
fn make_site(site: usize) -> (File, Arc<SyncDevice>) {
    let make = || {
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace, which takes root");
        let device = DeviceBuilder::new().name("wan").build_sync().expect("a tun device");
        ip("link set lo up");
        ip("link set wan up");
        for host in 1..=HOSTS {
            ip(&format!("address add {}/16 dev wan", Wan::address(site, host)));
        }
        (File::open("/proc/thread-self/ns/net").expect("the namespace"), Arc::new(device))
    };
    std::thread::scope(|scope| scope.spawn(make).join()).expect("a site")
}

fn ip(arguments: &str) {
    let status = Command::new("ip").args(arguments.split(' ')).status().expect("the program ip");
    assert!(status.success(), "ip {arguments}: {status}");
}

/// Starts a thread that writes packets to a device when they are due. It ends when the last sender
/// is dropped.
fn way(to: Arc<SyncDevice>) -> mpsc::Sender<Due> {
    let (sender, packets) = mpsc::channel::<Due>();
    std::thread::spawn(move || {
        for (due, packet) in packets {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            // If the device is full, the packet is lost, as in a real network.
            let _ = to.send(&packet);
        }
    });
    sender
}

fn carry(
    from: usize,
    device: &SyncDevice,
    ways: &[mpsc::Sender<Due>],
    cuts: &Cuts,
    one_way: Duration,
    is_over: &AtomicBool,
) {
    let mut buffer = vec![0; PACKET_MAX];
    while !is_over.load(Ordering::Relaxed) {
        let mut ready = [PollFd::new(device.as_fd(), PollFlags::POLLIN)];
        if !matches!(poll(&mut ready, PollTimeout::from(POLL_MS)), Ok(1..)) {
            continue;
        }
        let Ok(length) = device.recv(&mut buffer) else { continue };
        // The third byte of an IPv4 address is the site; all other packets are dropped.
        let site =
            buffer[..length].get(18).copied().filter(|_| buffer[0] >> 4 == 4).map(usize::from);
        let is_cut = |to| cuts.lock().contains(&(from, to));
        if let Some(to) = site.filter(|to| !is_cut(*to))
            && let Some(way) = ways.get(to.wrapping_sub(1))
        {
            // The receiver exists as long as this sender.
            let _ = way.send((Instant::now() + one_way, buffer[..length].to_vec()));
        }
    }
}
