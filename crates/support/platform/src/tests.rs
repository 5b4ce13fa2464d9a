//! Tests that both implementations must pass.

use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::process::Command;
use std::time::Duration;

use nix::unistd::Pid;

use crate::{Process, report_destinations};

/// Address of this machine. On Linux, it is not the one that the system would choose as the source.
const LOCAL: Ipv4Addr = Ipv4Addr::new(127, 0, 0, if cfg!(target_os = "linux") { 2 } else { 1 });

macro_rules! tests_of {
    ($system:ident) => {
        mod $system {
            use super::*;
            use crate::$system::{Inbox, inherited_file, processes, send_from, wake_receivers};

            #[test]
            fn a_response_comes_from_the_address_of_its_request() {
                let server = UdpSocket::bind("0.0.0.0:0").unwrap();
                let address = server.local_addr().unwrap();
                report_destinations(&server, address).unwrap();
                let client = UdpSocket::bind("127.0.0.1:0").unwrap();
                client.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
                client.connect((LOCAL, address.port())).unwrap();
                let mut inbox = Inbox::new(2, 4);
                for (request, expected) in [("too long", "too "), ("ok", "ok")] {
                    client.send(request.as_bytes()).unwrap();
                    let mut batches = std::iter::repeat_with(|| inbox.receive(&server).unwrap());
                    let packets = batches.find(|batch| !batch.is_empty()).unwrap();
                    assert_eq!(send_from(&server, packets[0].route.destination, &packets), Ok(1));
                    let mut echo = [0; 16];
                    let length = client.recv(&mut echo).unwrap();
                    assert_eq!(&echo[..length], expected.as_bytes());
                }
            }

            #[test]
            fn a_receiver_can_be_stopped() {
                let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
                std::thread::scope(|scope| {
                    let receiver = scope.spawn(|| Inbox::new(1, 4).receive(&socket));
                    wake_receivers(&socket);
                    assert!(receiver.join().unwrap().unwrap_or_default().is_empty());
                });
            }

            #[test]
            fn this_process_is_listed_with_its_parent() {
                assert!(processes().contains(&Process { id: Pid::this(), parent: Pid::parent() }));
            }

            #[test]
            fn another_program_reads_an_inherited_file() {
                let file = inherited_file(b"secret").unwrap();
                let path = format!("/dev/fd/{}", file.as_raw_fd());
                assert_eq!(Command::new("cat").arg(path).output().unwrap().stdout, b"secret");
            }
        }
    };
}

#[cfg(target_os = "linux")]
tests_of!(linux);
tests_of!(portable);

#[test]
fn the_route_to_this_machine_uses_the_loopback_interface() {
    let name = crate::portable::interface_toward((Ipv4Addr::LOCALHOST, 9)).unwrap();
    assert!(name.starts_with("lo"), "{name}");
}
