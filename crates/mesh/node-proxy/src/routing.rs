//! Local delivery of the replies to connections that the proxy makes with the address of a caller.
//! In the language of `ip`:
//!
//! ```text
//! ip route replace local default dev lo table 167
//! ip rule add priority 167 fwmark 0x434f4e49 lookup 167
//! ```
//!
//! The messages are defined in `linux/rtnetlink.h` and `linux/fib_rules.h`.

use std::io;
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, recv, sendto, socket,
};

use crate::limits::CALLER_MARK;
use crate::netfilter::{ACKNOWLEDGE, CREATE, Family, REQUEST, attribute, check, packet};

/// Number of the routing table, and priority of its rule.
const TABLE: u8 = 167;
const NEW_ROUTE: u16 = 24;
const NEW_RULE: u16 = 32;
const REPLACE: u16 = 0x100;
const EXCLUSIVE: u16 = 0x200;
const PROTOCOL_STATIC: u8 = 4;
const SCOPE_HOST: u8 = 254;
const TYPE_LOCAL: u8 = 2;
const ACTION_LOOKUP: u8 = 1;
const ROUTE_INTERFACE: u16 = 4;
const RULE_PRIORITY: u16 = 6;
const RULE_MARK: u16 = 10;
/// Index of the loopback interface in each namespace.
const LOOPBACK: u32 = 1;

/// Delivers packets with [`CALLER_MARK`] to the namespace of this thread, whatever their
/// destination is.
pub(crate) fn deliver_locally(family: Family) -> io::Result<()> {
    let number = |kind: u16, value: u32| attribute(kind, &value.to_ne_bytes());
    let route = [
        vec![TABLE, PROTOCOL_STATIC, SCOPE_HOST, TYPE_LOCAL, 0, 0, 0, 0],
        number(ROUTE_INTERFACE, LOOPBACK),
    ];
    send(NEW_ROUTE, REPLACE, family, &route.concat())?;
    let header = vec![TABLE, 0, 0, ACTION_LOOKUP, 0, 0, 0, 0];
    let rule = [header, number(RULE_PRIORITY, TABLE.into()), number(RULE_MARK, CALLER_MARK)];
    match send(NEW_RULE, EXCLUSIVE, family, &rule.concat()) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}

/// Sends a message and waits for the result. `body` begins with the number of the table.
fn send(kind: u16, flags: u16, family: Family, body: &[u8]) -> io::Result<()> {
    let socket = socket(
        AddressFamily::Netlink,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::NetlinkRoute,
    )?;
    let request = packet(kind, REQUEST | ACKNOWLEDGE | CREATE | flags, 0, family as u8, 0, body);
    sendto(socket.as_raw_fd(), &request, &NetlinkAddr::new(0, 0), MsgFlags::empty())?;
    let mut buffer = vec![0; 1024];
    let count = recv(socket.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
    check(&buffer[..count]).map(drop)
}
