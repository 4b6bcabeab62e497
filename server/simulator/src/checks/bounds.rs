//! Checks that the members take a bounded amount of memory. After a while without requests, nothing may be left of the earlier ones.

use crate::Id;
use crate::cluster::Cluster;
use crate::member::Member;
use crate::member::process::Parts;

/// Maximum number of tasks of an idle member. Each connection to another member has several.
const TASKS: usize = 500;
/// Maximum numbers of tasks and of pending requests at any time.
const BUSY_TASKS: usize = 1000;
const BUSY_PENDING: u64 = 200;
/// Maximum number of a member's connections for each machine that was ever there. Each pair has up to four in each direction, and twice as
/// many after a loss of power, until the old ones are closed.
const CONNECTIONS: usize = 16;
/// Maximum number of requests that an idle member still tries to complete, such as those of its background jobs.
const PENDING: u64 = 10;

/// Checks a member after each of its steps, also while requests pile up behind a fault.
pub fn check_load(cluster: &Cluster, id: Id, parts: &Parts) -> Result<(), String> {
    let (tasks, pending) = (cluster.members.get(&id).map_or(0, Member::tasks), parts.raft.pending());
    if tasks > BUSY_TASKS || pending > BUSY_PENDING {
        return Err(format!("it has {tasks} tasks and {pending} pending requests"));
    }
    Ok(())
}

/// Checks a member at the end, when no client has made requests for a while.
pub fn check_bounds(cluster: &Cluster, id: Id) -> Result<(), String> {
    let Some((member, parts)) = cluster.members.get(&id).and_then(|member| Some((member, member.parts()?))) else {
        return Ok(());
    };
    let (tasks, connections, pending) = (member.tasks(), cluster.network.connections(id), parts.raft.pending());
    if tasks > TASKS || connections > CONNECTIONS * cluster.members.len() || pending > PENDING {
        return Err(format!(
            "member {id} is idle, but has {tasks} tasks, {connections} connections and {pending} pending requests"
        ));
    }
    if member.disk.has_long_tail() {
        return Err(format!("the log of member {id} has too many entries in memory"));
    }
    Ok(())
}
