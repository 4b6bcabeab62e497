//! Resource leak checks: a member's tasks, connections and pending requests must stay bounded, and drop once it is
//! idle.

use crate::Id;
use crate::cluster::Cluster;
use crate::member::Member;
use crate::member::process::Components;

/// Maximum number of tasks of an idle member. Each connection to another member has several.
const MAX_IDLE_TASKS: usize = 500;
/// Maximum numbers of tasks and of pending requests at any time.
const MAX_BUSY_TASKS: usize = 1000;
const MAX_BUSY_PENDING: u64 = 200;
/// Maximum connections of a member, per machine in the simulation. Two members have up to four in each direction, and
/// twice as many after a power loss, until the stale ones are closed.
const MAX_CONNECTIONS_PER_PEER: usize = 16;
/// Maximum number of pending requests of an idle member. Its background jobs still send some.
const MAX_IDLE_PENDING: u64 = 10;

/// Checks the limits that hold after every step, even while a fault blocks requests.
pub fn check_busy(cluster: &Cluster, id: Id, components: &Components) -> Result<(), String> {
    let (tasks, pending) = (cluster.members.get(&id).map_or(0, Member::tasks), components.raft.pending_proposals());
    if tasks > MAX_BUSY_TASKS || pending > MAX_BUSY_PENDING {
        return Err(format!("it has {tasks} tasks and {pending} pending requests"));
    }
    Ok(())
}

/// Checks the limits for an idle member, at the end of the simulation.
pub fn check_idle(cluster: &Cluster, id: Id) -> Result<(), String> {
    let Some((member, components)) = cluster.members.get(&id).and_then(|member| Some((member, member.components()?)))
    else {
        return Ok(());
    };
    let (tasks, connections, pending) =
        (member.tasks(), cluster.network.connections(id), components.raft.pending_proposals());
    if tasks > MAX_IDLE_TASKS
        || connections > MAX_CONNECTIONS_PER_PEER * cluster.members.len()
        || pending > MAX_IDLE_PENDING
    {
        return Err(format!(
            "member {id} is idle, but has {tasks} tasks, {connections} connections and {pending} pending requests"
        ));
    }
    if member.disk.exceeds_tail_limit() {
        return Err(format!("the WAL of member {id} has too many entries in memory"));
    }
    Ok(())
}
