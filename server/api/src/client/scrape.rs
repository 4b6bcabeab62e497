//! Metrics that are sampled from Raft and the store at scrape time.

use quorate_telemetry::metrics::{Metrics, set_counter};

use super::member::Member;
use super::policy::label;

/// Bounds the number of series.
const MAX_REPORTED_MAXIMA: usize = 100;

/// Returns the [`Metrics::on_scrape`] callback that samples Raft and store state.
pub fn scrape(member: &Member) -> impl Fn(&Metrics) + Send + Sync + 'static {
    let member = member.clone();
    move |metrics| {
        let status = member.raft().status();
        let local_id = member.raft().identity().member_id;
        metrics.server.set_id(local_id);
        let nonce = member.store().timeline().map_or(0, |timeline| timeline.nonce);
        metrics.server.set_timeline(member.raft().identity().cluster_id, nonce);
        metrics.server.set_version(quorate_config::API_VERSION);
        if let Some(version) = member.store().cluster_version() {
            metrics.server.set_cluster_version(&version);
        }
        metrics.server.has_leader.set(i64::from(status.leader != 0));
        metrics.server.is_leader.set(i64::from(status.leader == local_id));
        metrics.server.is_learner.set(i64::from(status.is_learner));
        metrics.server.waiting_voters.set(saturating_i64(member.raft().engine().pending_voters().len() as u64));
        let last_entry = member.raft().last_entry();
        metrics.server.last_entry_term.set(saturating_i64(last_entry.term));
        metrics.server.last_entry_index.set(saturating_i64(last_entry.index));
        set_counter(&metrics.server.leader_changes, member.raft().leader_changes());
        metrics.server.proposals_committed.set(saturating_i64(member.raft().engine().committed()));
        metrics.server.proposals_applied.set(saturating_i64(member.raft().applied()));
        metrics.server.proposals_pending.set(saturating_i64(member.raft().pending_proposals()));
        set_counter(&metrics.server.proposals_failed, member.raft().failed_proposals());
        metrics.server.quota_backend_bytes.set(member.limits().quota_bytes.map_or(0, saturating_i64));

        member.memory().report(&metrics.memory);
        let hub = member.store().watch();
        metrics.memory.set_used("recent_events", hub.ring_bytes() + hub.cached_bytes());
        metrics.memory.set_used("watch_responses", hub.reserved_bytes());
        metrics.memory.set_waiting("watch_responses", hub.waiting_streams());

        let members: Vec<u64> = status.members.iter().map(|member| member.id).collect();
        metrics.peers.set_known(local_id, &members);
        metrics.takeover.set(&member.raft().engine().takeover_status(member.raft()));
        set_counter(&metrics.takeover.tolerated_requests, member.hook().tolerated.total());

        let store = member.store();
        let size = store.size();
        metrics.mvcc.db_total_size.set(size.total);
        metrics.mvcc.db_total_size_in_use.set(size.in_use);
        metrics.mvcc.keys.set(store.key_count() as i64);
        metrics.mvcc.current_revision.set(store.revision());
        metrics.mvcc.compact_revision.set(store.compact_revision());
        metrics.lease.auth_revision.set(saturating_i64(store.auth().revision()));
        metrics
            .server
            .set_alarms(store.alarms().into_iter().map(|alarm| (alarm.member_id, alarm.alarm().as_str_name())));
        if let Some(quotas) = store.try_fullest_quotas(MAX_REPORTED_MAXIMA) {
            let labels = label::of_quotas(&store.policy(), quotas.iter().map(|(prefix, ..)| &prefix[..]));
            let labelled = labels.into_iter().zip(quotas);
            metrics
                .tenants
                .set_quotas(labelled.filter_map(|(label, (_, name, used, max))| Some((label?, name, used, max))));
        }
        let watch = store.watch().counters();
        metrics.mvcc.watchers.set(watch.watchers());
        metrics.mvcc.watch_streams.set(watch.streams());
        let backlog = store.watch().backlog();
        metrics.mvcc.slow_watchers.set(backlog.slow_watchers);
        metrics.mvcc.pending_events.set(backlog.pending_events);
    }
}

fn saturating_i64(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
