//! Campaigns and votes. A candidate requests its own vote like any other, so that it counts only once it is durable.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Action, Raft, Role};
use crate::message::{Kind, Message};

/// The context of a vote request that the leader has asked for. It overrides the leader lease.
const TRANSFER: Bytes = Bytes::from_static(b"CampaignTransfer");

impl Raft {
    pub(super) fn tick_election(&mut self, random: u32) {
        self.idle_ticks += 1;
        let timeout = self.settings.election_ticks;
        // Each remaining tick is equally likely, so campaigns spread over the second election timeout, as in etcd.
        let is_due = self.idle_ticks >= timeout && random.is_multiple_of(2 * timeout - self.idle_ticks);
        let is_sole_voter = matches!(self.role, Role::Follower { .. }) && self.voters().iter().eq([&self.settings.id]);
        if is_due || is_sole_voter {
            self.idle_ticks = 0;
            if let Role::Follower { leader } = &mut self.role {
                *leader = 0;
            }
            self.campaign(self.settings.pre_vote, &Bytes::new());
        }
    }

    pub(super) fn on_timeout_now(&mut self) {
        self.campaign(false, &TRANSFER);
    }

    fn campaign(&mut self, is_pre_vote: bool, context: &Bytes) {
        let (id, voters) = (self.settings.id, self.voters());
        let has_stale_voters = self.log.pending_change().is_some_and(|index| index <= self.log.commit());
        if has_stale_voters || !voters.contains(&id) {
            return;
        }
        let (term, last) = (self.term + 1, self.log.last());
        self.role = if is_pre_vote {
            let votes = if let Role::Candidate { votes, .. } = &mut self.role { votes.take() } else { None };
            Role::Candidate { votes, pre_votes: Some(BTreeSet::new()) }
        } else {
            self.save_vote(term, id);
            Role::Candidate { votes: Some(BTreeSet::new()), pre_votes: None }
        };
        for voter in voters {
            let request = self.message(if is_pre_vote { Kind::PreVote } else { Kind::Vote }, voter);
            let request = Message { term, log_term: last.term, index: last.index, context: context.clone(), ..request };
            self.actions.push(Action::SendAfterSync(request));
        }
    }

    /// Learners vote too: the candidate may have applied their promotion before they have.
    pub(super) fn on_vote_request(&mut self, request: &Message) {
        self.infer_promotion(request);
        let has_lease = self.is_leader() || self.leader() != 0 && self.idle_ticks < self.settings.election_ticks;
        if request.term > self.term && has_lease && request.context != TRANSFER {
            return;
        }
        let is_pre_vote = request.kind() == Kind::PreVote;
        if !is_pre_vote {
            self.observe_term(request.term);
        }
        let has_free_vote = self.vote == request.from || self.vote == 0 && self.leader() == 0;
        let may_vote = request.term > self.term || request.term == self.term && has_free_vote;
        let is_granted = may_vote && request.position() >= self.log.last();
        if is_granted && !is_pre_vote && self.vote != request.from {
            self.save_vote(self.term, request.from);
        }
        let response = self.message(if is_pre_vote { Kind::PreVoteResp } else { Kind::VoteResp }, request.from);
        let term = if is_granted { request.term } else { self.term };
        self.actions.push(Action::SendAfterSync(Message { term, reject: !is_granted, ..response }));
    }

    /// A crash can lose the commit index of this member's promotion. If it has the longest log, it would then neither
    /// campaign nor grant its vote. A candidate asks only its voters, so it has applied the promotion, and every change
    /// before that. If its log is a prefix of this one, the first pending change is among those. That doesn't
    /// hold once this member has applied its own removal, but it then exits, and never leads or serves again.
    fn infer_promotion(&mut self, request: &Message) {
        if !self.voters().contains(&self.settings.id)
            && self.log.contains(request.position())
            && let Some(change) = self.log.pending_change().filter(|change| *change <= request.index)
        {
            self.log.mark_committed(change);
        }
    }

    /// Counts a granted vote. A candidate that loses just waits for a leader or for its next timeout.
    pub(super) fn on_vote_response(&mut self, response: &Message) {
        let voters = self.voters();
        let Role::Candidate { votes, pre_votes } = &mut self.role else { return };
        let is_pre_vote = response.kind() == Kind::PreVoteResp;
        let (granted, term) = if is_pre_vote { (pre_votes, self.term + 1) } else { (votes, self.term) };
        if response.term == term
            && let Some(granted) = granted
            && granted.insert(response.from)
            && 2 * voters.intersection(granted).count() > voters.len()
        {
            if is_pre_vote { self.campaign(false, &Bytes::new()) } else { self.become_leader() }
        }
    }
}
