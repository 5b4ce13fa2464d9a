//! `consul join`, `consul leave` and `consul force-leave`: membership in the gossip pool.

use anyhow::{Context as _, bail};

use super::command::{Command, Outcome, Report, Run, SharedFlags, usage_error};
use super::connect::with_agent;
use super::flags::{Flag, Parsed, ValueKind};

const WAN: Flag = Flag::new(
    "wan",
    ValueKind::Bool,
    "Join the WAN pool, which connects the servers of all datacenters.",
);

/// The row of `join`.
pub const JOIN: Command = Command {
    name: "join",
    synopsis: "Joins the agent to a cluster",
    usage: "[options] address ...",
    about: "Joins the agent to a cluster. You can pass the address of any existing member.",
    flags: &[crate::command::PARTITION, WAN],
    shared: SharedFlags::Http,
    run: Run::Once(join),
};

/// The row of `leave`.
pub const LEAVE: Command = Command {
    name: "leave",
    synopsis: "Gracefully leaves the Consul cluster and shuts down",
    usage: "[options]",
    about: "Makes the agent leave the cluster gracefully and exit.",
    flags: &[],
    shared: SharedFlags::Http,
    run: Run::Once(leave),
};

const PRUNE: Flag =
    Flag::new("prune", ValueKind::Bool, "Also remove the member from the member list.");
const FORCE_LEAVE_WAN: Flag = Flag::new(
    "wan",
    ValueKind::Bool,
    "Use the WAN pool, in which members are named NODE.DATACENTER.",
);

/// The row of `force-leave`.
pub const FORCE_LEAVE: Command = Command {
    name: "force-leave",
    synopsis: "Forces a member of the cluster to enter the \"left\" state",
    usage: "[options] name",
    about: "Changes the status of a failed member to \"left\". If the member is still alive, it \
            rejoins automatically.",
    flags: &[PRUNE, FORCE_LEAVE_WAN],
    shared: SharedFlags::Http,
    run: Run::Once(force_leave),
};

fn join(parsed: &Parsed) -> Outcome {
    if parsed.args.is_empty() {
        return Err(usage_error("At least one address to join must be specified."));
    }
    with_agent(parsed, async |client| {
        let mut joined = 0;
        let mut err = String::new();
        for address in &parsed.args {
            match client.join(address, parsed.is_set(WAN)).await {
                Ok(()) => joined += 1,
                Err(error) => {
                    err.push_str(&format!("Error joining address '{address}': {error}\n"));
                }
            }
        }
        if joined == 0 {
            bail!("{err}Failed to join any nodes.");
        }
        Ok(Report {
            err,
            ..Report::line(format!("Successfully joined cluster by contacting {joined} nodes."))
        })
    })
}

fn leave(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let left = client.leave().await;
        left.map(|()| Report::line("Graceful leave complete")).context("Error leaving")
    })
}

fn force_leave(parsed: &Parsed) -> Outcome {
    let [node] = parsed.args.as_slice() else {
        return Err(usage_error("A single node name must be specified to force leave."));
    };
    with_agent(parsed, async |client| {
        let left =
            client.force_leave_in(parsed.is_set(FORCE_LEAVE_WAN), node, parsed.is_set(PRUNE)).await;
        left.map(|()| Report::silent()).context("Error force leaving")
    })
}
