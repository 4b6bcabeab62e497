//! The handle for writing to the store.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use quorate_format::position::Position;
use quorate_proto::served::etcdserverpb as pb;

use super::{Entry, Outcome, Payload, Response, cluster::remove_members, dispatch::dispatch, execution::Execution};

use crate::{
    Store,
    error::{Error, Refusal},
    kv::compactor::Compactor,
    operation::Operation,
    shared::Shared,
    snapshot::replace::{self, Prepared},
    state::meta,
    watch::Hub,
};

/// The only writer of a store. Dropping it stops the store's background work, but reads still work.
pub struct Writer {
    shared: Arc<Shared>,
    hub: Hub,
    compactor: Compactor,
    /// Returns the index of the last entry that the log has on disk.
    logged: Box<dyn Fn() -> u64 + Send + Sync>,
}

impl Writer {
    pub(crate) fn new(shared: Arc<Shared>, hub: Hub, compactor: Compactor) -> Self {
        Self { shared, hub, compactor, logged: Box::new(|| u64::MAX) }
    }

    /// Sets the function that returns the index of the last entry that the log has on disk. Entries that other members have committed
    /// may be applied before that. Without this call, all applied entries count as logged.
    pub fn follow_log(&mut self, logged: impl Fn() -> u64 + Send + Sync + 'static) {
        self.logged = Box::new(logged);
    }

    /// Returns a handle for reading.
    pub fn store(&self) -> Store {
        Store { shared: self.shared.clone(), hub: self.hub.clone() }
    }

    /// Applies committed entries in order and returns one outcome per entry. Rows, applied position and membership
    /// become readable and durable together, and readers never see a part of a revision. The position of every entry
    /// must be after the applied one.
    ///
    /// After an error, the state in memory differs from the stored rows, and the process must stop.
    pub fn apply(&mut self, batch: Vec<Entry>) -> Result<Vec<Outcome>, Error> {
        if batch.is_empty() {
            return Ok(Vec::new());
        }
        let turn = self.shared.turn_to_write()?;
        let mut state = self.shared.write();
        check_order(state.applied, &batch)?;
        let (compacted_before, revision_before) = (state.compacted, state.revision);
        let mut begins_term = false;
        let mut execution = Execution::new(&mut state);
        let mut outcomes = Vec::with_capacity(batch.len());
        let mut failed = Vec::new();
        for Entry { position, payload } in batch {
            execution.index = position.index;
            outcomes.push(match payload {
                Payload::Blank => Ok(Response::Empty),
                Payload::Request(request) => {
                    let (operation, begun) = (Operation::of(&request), Instant::now());
                    let outcome = execute(&mut execution, operation, *request)?;
                    let (success, took) = (is_success(&outcome), begun.elapsed());
                    self.shared.notify(|observer| observer.executed(operation, success, took));
                    if !success {
                        failed.push((outcomes.len(), operation, took));
                    }
                    outcome
                }
                Payload::Membership { data, removed } => {
                    execution.write_fact(meta::MEMBERSHIP, Some(meta::encode_membership(position, &data)));
                    execution.state.membership = Some((position, data));
                    remove_members(&mut execution, &removed);
                    Ok(Response::Empty)
                }
            });
            execution.finish_entry();
            execution.state.applied = position;
            begins_term |= execution.state.terms.add(position);
        }
        if begins_term {
            let terms = execution.state.terms.encode();
            execution.write_fact(meta::TERMS, Some(terms));
        }
        let applied = execution.state.position_row();
        execution.write_fact(meta::APPLIED, Some(applied));
        let last = execution.state.applied.index;
        execution.write_fact(meta::LOGGED, Some(meta::encode_pair(last as i64, (self.logged)().min(last) as i64)));
        let sum = {
            let mut sums = self.shared.sums.lock();
            execution.sums.iter().for_each(|(index, rows)| sums.add(*index, *rows));
            sums.last()
        };
        execution.write_fact(meta::SUM, Some(meta::encode_sum(sum)));
        let Execution { batch, frames, done, .. } = execution;
        debug_assert!(
            frames.iter().map(|frame| frame.revision).eq(revision_before + 1..=state.revision),
            "each new revision is published once and completely"
        );
        state.backend.write(batch).inspect_err(|error| self.shared.restart_if_full(error))?;
        self.shared.publish(&state);
        let compacts = state.compacted != compacted_before;
        drop(state);
        self.shared.notify(|observer| observer.wrote(&done));
        if !frames.is_empty() {
            self.hub.publish(frames);
        }
        if compacts {
            self.compactor.wake();
        }
        drop(turn);
        log_failures(&failed, &outcomes);
        Ok(outcomes)
    }

    /// Replaces the store's rows with the prepared rows of another member. These must be on the same file system,
    /// because their folder is moved and not copied. All handles then use the new rows, and watchers receive the events
    /// that they have missed.
    pub fn replace_with(&mut self, prepared: Prepared) -> Result<(), Error> {
        replace::replace(&self.shared, prepared)?;
        self.hub.reset(self.shared.revision());
        self.compactor.wake();
        Ok(())
    }
}

fn execute(
    execution: &mut Execution<'_>,
    operation: Operation,
    request: pb::InternalRaftRequest,
) -> Result<Outcome, Error> {
    let operations_before = execution.done.operations();
    let outcome = match dispatch(execution, request) {
        Ok(response) => Ok(response),
        Err(Error::Refused(refusal)) => Err(refusal),
        Err(failure) => return Err(failure),
    };
    let operations = execution.done.operations() - operations_before;
    if matches!(operation, Operation::Txn | Operation::LeaseRevoke) && operations > 1 {
        execution.done.txns += 1;
    }
    Ok(outcome)
}

/// Returns true if a request has succeeded. As in etcd, it also has if it was refused because its revision is compacted.
fn is_success(outcome: &Outcome) -> bool {
    matches!(outcome, Ok(_) | Err(Refusal::Compacted))
}

/// Logs the requests that were refused, each with its place in the outcomes. Readers must not wait for the log, so the caller must hold no
/// lock.
fn log_failures(failed: &[(usize, Operation, Duration)], outcomes: &[Outcome]) {
    for (place, operation, took) in failed {
        if let Some(Err(error)) = outcomes.get(*place) {
            tracing::warn!(?took, request = operation.name(), response = "", %error, "failed to apply request");
        }
    }
}

fn check_order(mut applied: Position, batch: &[Entry]) -> Result<(), Error> {
    for &Entry { position, .. } in batch {
        if position.index <= applied.index || position.term < applied.term {
            return Err(Error::OutOfOrder { entry: position, applied });
        }
        applied = position;
    }
    Ok(())
}

#[cfg(test)]
impl Writer {
    /// Stops the compactor. The rows that it hasn't removed yet stay until the store is opened again.
    pub(crate) fn stop_compaction(&mut self) {
        self.compactor.stop();
    }
}
