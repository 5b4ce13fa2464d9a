//! Debian packages that a node needs.

use crate::debian::Server;

/// Container runtime.
pub const CONTAINERD: Server =
    Server { package: "containerd", programs: &["containerd", "ctr"], version_flag: "--version" };

/// Programs, and the packages that contain them.
pub const NEEDED: &[(&str, &str)] = &[
    ("runc", "runc"),
    ("/usr/lib/cni/bridge", "containernetworking-plugins"),
    ("buildah", "buildah"),
    ("ip", "iproute2"),
    ("iptables", "iptables"),
    ("nft", "nftables"),
    ("conntrack", "conntrack"),
    ("curl", "curl"),
    ("dig", "bind9-dnsutils"),
    ("socat", "socat"),
    ("ipset", "ipset"),
    ("openssl", "openssl"),
    ("nsenter", "util-linux"),
    ("/bin/busybox", "busybox-static"),
];
