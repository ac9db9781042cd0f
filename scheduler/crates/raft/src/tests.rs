use super::*;

/// Processes events with an instant disk. Returns the written and the committed entries.
fn settle(raft: &mut Raft, mut events: Vec<Event>) -> (Vec<Entry>, Vec<Entry>) {
    let (mut written, mut committed) = (Vec::new(), Vec::new());
    while !events.is_empty() {
        let mut next = Vec::new();
        for event in events {
            match event {
                Event::Write(write) => {
                    written.extend(write.entries.iter().cloned());
                    next.extend(raft.persisted(write.number));
                }
                Event::Committed(entry) => committed.push(entry),
                Event::Send(_) | Event::Install { .. } | Event::Read { .. } => {}
            }
        }
        next.extend(raft.drain());
        events = next;
    }
    (written, committed)
}

#[test]
fn the_only_voter_becomes_leader_immediately() {
    let mut raft = Raft::start(1, PersistedState::bootstrap(1)).unwrap();
    assert!(raft.is_leader());
    let events = raft.drain();
    let (_, committed) = settle(&mut raft, events);
    assert_eq!(committed.len(), 1, "the leader's first entry");
    assert!(committed[0].data.is_empty());
}

#[test]
fn commits_entries_after_they_are_on_disk() {
    let mut raft = Raft::start(1, PersistedState::bootstrap(1)).unwrap();
    let events = raft.drain();
    settle(&mut raft, events);
    raft.propose(b"a".to_vec()).unwrap();
    raft.propose(b"b".to_vec()).unwrap();
    let events = raft.drain();
    let writes: Vec<u64> = events
        .iter()
        .filter_map(|event| match event {
            Event::Write(write) => Some(write.number),
            Event::Committed(entry) => panic!("{entry:?} is not on disk"),
            Event::Send(_) | Event::Install { .. } | Event::Read { .. } => None,
        })
        .collect();
    let events = raft.persisted(*writes.last().unwrap());
    let (_, committed) = settle(&mut raft, events);
    let data: Vec<&[u8]> = committed.iter().map(|entry| &*entry.data).collect();
    assert_eq!(data, [b"a", b"b"]);
}

#[test]
fn a_restart_restores_the_written_entries() {
    let mut raft = Raft::start(1, PersistedState::bootstrap(1)).unwrap();
    let events = raft.drain();
    let (mut written, _) = settle(&mut raft, events);
    for data in [b"a", b"b", b"c"] {
        raft.propose(data.to_vec()).unwrap();
        let events = raft.drain();
        written.extend(settle(&mut raft, events).0);
    }
    let vote = HardState {
        term: raft.term(),
        candidate: 1,
        commit: 0,
    };
    let restored = PersistedState {
        vote,
        entries: written.clone(),
        ..PersistedState::bootstrap(1)
    };
    let mut restarted = Raft::start(1, restored.clone()).unwrap();
    let events = restarted.drain();
    let (_, committed) = settle(&mut restarted, events);
    let data: Vec<_> = committed
        .iter()
        .filter(|entry| !entry.data.is_empty())
        .collect();
    assert_eq!(data.len(), 3);

    // The same with the first two entries in a snapshot.
    let meta = raft.snapshot_meta(3);
    let restored = PersistedState {
        snapshot: meta,
        entries: written[3..].to_vec(),
        ..restored
    };
    let mut restarted = Raft::start(1, restored).unwrap();
    let events = restarted.drain();
    let (_, committed) = settle(&mut restarted, events);
    let data: Vec<_> = committed
        .iter()
        .filter(|entry| !entry.data.is_empty())
        .collect();
    assert_eq!(data.len(), 1);
    assert_eq!(*data[0].data, *b"c");
}

#[test]
fn a_gap_in_the_log_is_an_error() {
    let entry = Entry {
        index: 5,
        term: 1,
        kind: EntryKind::Batch,
        data: Bytes::new(),
    };
    let restored = PersistedState {
        entries: vec![entry],
        ..PersistedState::default()
    };
    assert!(matches!(
        Raft::start(1, restored),
        Err(RaftError::Gap {
            expected: 1,
            found: 5
        })
    ));
}

/// Three voters with instant disks and an instant network.
struct Group(Vec<Raft>);

impl Group {
    fn of_three() -> Self {
        let start = |id| {
            let mut restored = PersistedState::default();
            restored.snapshot.members.voters = vec![1, 2, 3];
            Raft::start(id, restored).unwrap()
        };
        Self((1..=3).map(start).collect())
    }

    fn member(&mut self, id: u64) -> &mut Raft {
        let index = usize::try_from(id).unwrap() - 1;
        &mut self.0[index]
    }

    /// Sends a tick to each member, and delivers all messages that are not lost.
    fn tick(&mut self, members: &[u64], is_lost: &mut impl FnMut(&Message) -> bool) {
        for id in members {
            self.member(*id).tick();
            let mut owners = vec![*id];
            while let Some(id) = owners.pop() {
                for event in self.member(id).drain() {
                    owners.extend(self.finish(id, event, members, is_lost));
                }
            }
        }
    }

    /// Processes an event of a member. Returns the members with new events.
    fn finish(
        &mut self,
        id: u64,
        event: Event,
        members: &[u64],
        is_lost: &mut impl FnMut(&Message) -> bool,
    ) -> Vec<u64> {
        match event {
            Event::Write(write) => {
                let mut active = vec![id];
                for event in self.member(id).persisted(write.number) {
                    active.extend(self.finish(id, event, members, is_lost));
                }
                active
            }
            Event::Send(message) if members.contains(&message.to) && !is_lost(&message) => {
                let to = message.to;
                self.member(to).step(*message).unwrap();
                vec![to]
            }
            Event::Send(_) | Event::Committed(_) | Event::Install { .. } | Event::Read { .. } => {
                Vec::new()
            }
        }
    }

    fn leader(&self, members: &[u64]) -> Option<u64> {
        let mut rafts = self.0.iter().filter(|raft| members.contains(&raft.id()));
        rafts.find(|raft| raft.is_leader()).map(Raft::id)
    }

    /// Returns the number of ticks from the loss of the leader to the election of the next one.
    fn fails_over(&mut self, mut is_lost: impl FnMut(&Message) -> bool) -> usize {
        let all = [1, 2, 3];
        while self.leader(&all).is_none() {
            self.tick(&all, &mut |_| false);
        }
        for _ in 0..10 {
            self.tick(&all, &mut |_| false);
        }
        let lost = self.leader(&all);
        let others: Vec<u64> = all.into_iter().filter(|id| Some(*id) != lost).collect();
        (1..200)
            .find(|_| {
                self.tick(&others, &mut is_lost);
                self.leader(&others).is_some()
            })
            .unwrap()
    }
}

#[test]
fn elects_a_new_leader_after_one_election_timeout() {
    let ticks = Group::of_three().fails_over(|_| false);
    let minimum = MIN_ELECTION_TICKS - HEARTBEAT_TICKS;
    assert!((minimum..=MIN_ELECTION_TICKS).contains(&ticks), "{ticks}");
}

#[test]
fn a_lost_pre_vote_is_retried_soon() {
    let mut count = 0;
    let ticks = Group::of_three().fails_over(|message| {
        count += usize::from(message.get_msg_type() == MessageType::MsgRequestPreVote);
        count == 1
    });
    assert!(
        ticks <= MIN_ELECTION_TICKS + 2 * PRE_VOTE_RETRY_TICKS,
        "{ticks}"
    );
}

#[test]
fn a_lost_vote_is_retried_soon() {
    let mut lost = 0;
    let ticks = Group::of_three().fails_over(|message| {
        let is_vote = message.get_msg_type() == MessageType::MsgRequestVote;
        lost += usize::from(is_vote);
        is_vote && lost <= 1
    });
    let retry = VOTE_RETRY_TICKS + 2 * PRE_VOTE_RETRY_TICKS;
    assert!(ticks <= MIN_ELECTION_TICKS + retry + 1, "{ticks}");
}

impl Group {
    /// Returns a member as it was when the group made its first snapshot.
    fn from_old_disk(id: u64) -> Raft {
        let mut restored = PersistedState::default();
        restored.snapshot.members.voters = vec![1, 2, 3];
        (restored.snapshot.index, restored.snapshot.term) = (1, 1);
        Raft::start(id, restored).unwrap()
    }

    fn run(&mut self, members: &[u64], mut is_lost: impl FnMut(&Message) -> bool) {
        for _ in 0..100 {
            self.tick(members, &mut is_lost);
        }
    }

    /// Has the leader commit an entry with one follower, whose disk is then rolled back. Returns
    /// both, and the third member.
    fn after_a_lost_entry() -> (Self, [u64; 3]) {
        let mut group = Self((1..=3).map(Self::from_old_disk).collect());
        group.run(&[1, 2, 3], |_| false);
        let leader = group.leader(&[1, 2, 3]).unwrap();
        let (restored, lagging) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        group.member(leader).propose(b"a".to_vec()).unwrap();
        group.run(&[leader, restored], |_| false);
        assert_eq!(group.member(restored).committed(), 3);
        *group.member(restored) = Self::from_old_disk(restored);
        (group, [leader, restored, lagging])
    }
}

#[test]
fn a_member_with_an_older_disk_gets_its_entries_again() {
    let (mut group, [leader, restored, _]) = Group::after_a_lost_entry();
    group.run(&[leader, restored], |_| false);
    assert_eq!(group.member(restored).committed(), 3);
}

#[test]
fn a_member_with_an_older_disk_elects_no_leader_without_the_lost_entries() {
    let (mut group, [leader, restored, lagging]) = Group::after_a_lost_entry();
    group.run(&[leader, restored], |message| {
        message.get_msg_type() == MessageType::MsgAppend
    });
    group.run(&[restored, lagging], |_| false);
    assert_eq!(group.leader(&[restored, lagging]), None);
}

#[test]
fn a_member_does_not_campaign_before_its_snapshot_is_on_disk() {
    let from_leader = |kind| {
        let mut message = Message::default();
        message.set_msg_type(kind);
        (message.from, message.to, message.term) = (1, 2, 1);
        message
    };
    let mut message = from_leader(MessageType::MsgSnapshot);
    let meta = message.mut_snapshot().mut_metadata();
    (meta.index, meta.term) = (10, 1);
    meta.mut_conf_state().voters = vec![1, 2, 3];
    let mut raft = Group::from_old_disk(2);
    raft.step(message).unwrap();
    let unwritten = raft.drain();
    let campaigns = |raft: &mut Raft| {
        (0..MAX_ELECTION_TICKS).for_each(|_| raft.tick());
        raft.node.raft.state != StateRole::Follower
    };
    assert!(!campaigns(&mut raft));
    raft.step(from_leader(MessageType::MsgTimeoutNow)).unwrap();
    assert!(!campaigns(&mut raft));
    settle(&mut raft, unwritten);
    assert!(campaigns(&mut raft));
}
