//! `logs`: prints the logs of all members, sorted by time.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::{AsyncBufReadExt as _, TryStreamExt as _};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::LogParams;
use quorate_operator::desired::pod::CONTAINER;
use tokio::sync::mpsc::{self, Receiver, Sender};

use super::stdout;
use crate::Error;
use crate::arguments::LogFlags;
use crate::kube_client::KubeClient;
use crate::merge::{Line, Merge};

/// Maximum number of buffered lines per member.
const BACKLOG: usize = 256;
/// How often to check for new members and containers.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Where to start reading a container's log.
#[derive(Clone, Copy, PartialEq, Debug)]
enum LogStart {
    /// As selected by `--since` and `--tail`.
    Selected,
    /// Start at the time when `kubectl quorate logs` was invoked. Used for containers that start later, so that their
    /// whole log is printed.
    Since(Instant),
    /// The first line after the last one that was read.
    After(Timestamp),
}

pub async fn run(access: &KubeClient, name: &str, selection: &LogFlags) -> Result<(), Error> {
    access.cluster(name).await?;
    let members = members(access, name, selection).await?;
    if members.is_empty() && !selection.follow {
        let what = match &selection.member {
            Some(member) => format!("{name} has no pod {member}"),
            None => format!("{name} has no pods"),
        };
        return Err(Error::precondition(what, format!("`kubectl quorate status {name}` says why")));
    }
    let (more, added) = mpsc::channel(1);
    let invoked_at = Instant::now();
    let source = |member: &String| start(access, member, selection, LogStart::Selected, invoked_at);
    let sources = members.iter().map(source).collect();
    if selection.follow {
        tokio::spawn(follow_new_members(access.clone(), name.to_owned(), selection.clone(), members, more, invoked_at));
    } else {
        drop(more);
    }
    let mut merge = Merge::new(sources, added, selection.follow);
    while let Some(Line { member, text, .. }) = merge.next().await {
        stdout::line(&format!("{member}  {text}"))?;
    }
    Ok(())
}

async fn members(access: &KubeClient, name: &str, selection: &LogFlags) -> Result<BTreeSet<String>, Error> {
    let names = access.list_for_cluster::<Pod>(name).await?.into_iter().map(|pod| pod.name_any());
    Ok(names.filter(|name| selection.member.as_ref().is_none_or(|only| only == name)).collect())
}

/// With `--follow`, adds the logs of members that join later.
async fn follow_new_members(
    access: KubeClient,
    name: String,
    selection: LogFlags,
    mut known: BTreeSet<String>,
    more: Sender<Receiver<Line>>,
    invoked_at: Instant,
) {
    while !more.is_closed() {
        tokio::time::sleep(POLL_INTERVAL).await;
        // If this check fails, the next one finds the new members.
        let found = members(&access, &name, &selection).await.unwrap_or_default();
        for member in found {
            if known.insert(member.clone()) {
                let source = start(&access, &member, &selection, LogStart::Since(invoked_at), invoked_at);
                if more.send(source).await.is_err() {
                    return;
                }
            }
        }
    }
}

fn start(
    access: &KubeClient,
    member: &str,
    selection: &LogFlags,
    from: LogStart,
    invoked_at: Instant,
) -> Receiver<Line> {
    let (sender, lines) = mpsc::channel(BACKLOG);
    tokio::spawn(read(access.clone(), member.to_owned(), selection.clone(), from, invoked_at, sender));
    lines
}

/// Reads the log of one member. With `--follow`, continues with its next container, and with the next pod of the same
/// name.
async fn read(
    access: KubeClient,
    member: String,
    selection: LogFlags,
    mut from: LogStart,
    invoked_at: Instant,
    lines: Sender<Line>,
) {
    loop {
        let result = read_container(&access, &member, &selection, &lines, &mut from).await;
        if !selection.follow {
            if let Err(error) = result {
                eprintln!("{member}: {}", error.with_hint());
            }
            return;
        }
        if lines.is_closed() {
            return;
        }
        if from == LogStart::Selected {
            // No line has been read yet, and the next attempt may reach a new container. Stop applying `--tail`, which
            // would drop that container's first lines.
            from = LogStart::Since(invoked_at);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn read_container(
    access: &KubeClient,
    member: &str,
    selection: &LogFlags,
    lines: &Sender<Line>,
    from: &mut LogStart,
) -> Result<(), Error> {
    let parameters = parameters(selection, *from);
    let failed = |error| access.subresource_error("get", "pods/log", error);
    let mut stream = access.api::<Pod>().log_stream(member, &parameters).await.map_err(failed)?.lines();
    while let Ok(Some(text)) = stream.try_next().await {
        let Some(line) = Line::parse(member, &text) else { continue };
        // `sinceTime` has a resolution of one second, so skip the lines that are repeated after a reconnect.
        if matches!(from, LogStart::After(last) if line.time <= *last) {
            continue;
        }
        *from = LogStart::After(line.time);
        if lines.send(line).await.is_err() {
            return Ok(());
        }
    }
    Ok(())
}

fn parameters(selection: &LogFlags, from: LogStart) -> LogParams {
    let (since_time, since_seconds, tail_lines) = match from {
        LogStart::Selected => (None, selection.since.map(|since| since.as_secs().max(1)), selection.tail),
        // Use `sinceSeconds`, which is relative to the node's clock and therefore immune to local clock skew.
        LogStart::Since(moment) => {
            (None, i64::try_from(moment.elapsed().as_secs()).ok().map(|passed| passed + 1), None)
        }
        LogStart::After(last) => (Some(last), None, None),
    };
    LogParams {
        container: Some(CONTAINER.to_owned()),
        follow: selection.follow,
        previous: selection.previous,
        timestamps: true,
        since_time,
        since_seconds,
        tail_lines,
        ..LogParams::default()
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    #[test]
    fn reconnect_resumes_after_last_line() {
        let selection = LogFlags {
            follow: true,
            since: Some(SignedDuration::from_mins(5)),
            tail: Some(10),
            member: None,
            previous: false,
        };
        let params = |from| {
            let LogParams { since_seconds, tail_lines, since_time, .. } = parameters(&selection, from);
            (since_seconds, tail_lines, since_time)
        };
        assert_eq!(params(LogStart::Selected), (Some(300), Some(10), None));
        assert_eq!(params(LogStart::Since(Instant::now())), (Some(1), None, None));
        let last = Timestamp::from_second(100).unwrap();
        assert_eq!(params(LogStart::After(last)), (None, None, Some(last)));
    }
}
