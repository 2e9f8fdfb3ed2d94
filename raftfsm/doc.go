// Package raftfsm replicates one shard as a Raft group, using an unmodified hashicorp/raft. Its files are grouped by
// prefix:
//
//	group     opening, membership changes and recovery of the group, and the replica's condition
//	batch     proposing, tracking, applying and completing batches
//	direct    committing batches without Raft, in a group with one member
//	script    the verdicts that end long scripts, by the rules of package verdict
//	log       Raft's view of the log, and log retention
//	leader    leadership confirmation for reads, leadership transfer and timeouts
//	election  noticing the loss of a leader, and electing its successor without delay
//	follower  the leader's side of replication: what each follower is sent, and when its acknowledgement counts
//	link      the messages on a follower's stream, and the follower's end of the pipeline
//	lease     read leases, an optional substitute for the confirmation
//	read      reads on followers: read indexes and leases, by the rules of package reads
//	vote      persistent terms and votes, and voting after possible log loss
//	net       connections, checks of incoming messages, and Larder's additions to Raft's messages
//	snapshot  checkpoints, and sending them to followers as snapshots
//	repair    replacing damaged records and log entries with those of other replicas
//
// A batch takes this path:
//
//	event loop      Propose: stamp the entry, register the batch under its number, raft.Apply
//	raft, main      logStore.StoreLogs: start prefetching the entry's keys, write, start the sync
//	raft, follower  pipeline.AppendEntries: queue the entry on the follower's stream
//	link's reader   streamRequests.receive: pass the acknowledgement to Raft, which counts it after that sync
//	raft, FSM       fsm.ApplyBatch: take the batch from the registry; Engine.Apply writes the replies
//	raft, FSM       Proposal.Done: return the batch to the event loop
//
// Invariants:
//
//   - A batch stays in the inFlight registry from Propose until either the FSM takes it, before applying its entry, or
//     the reaper takes it to fail it. Only the taker calls Done, so Done is called once. An entry that commits after
//     the reaper has failed its batch is applied without replies.
//   - Propose never waits for Raft. A batch that may still be in Raft's queue counts as in flight, and the limit on
//     batches in flight is below the capacity of that queue.
//   - The store is the state. Raft's snapshot store only lists the store's last checkpoint, whose index is called A,
//     and Raft never restores from it. Entries at or below A are never applied again, and the log keeps the entry at A.
//   - A follower that needs entries which the log no longer has is sent that checkpoint on a separate connection
//     (snapshot_send.go). The follower stops its Raft instance, replaces its store, empties its log and starts a new
//     instance (snapshot_install.go, snapshot_instance.go); the Group, its registry and its transport persist. The
//     leader retains the entries that the follower needs next (log_retain.go). Usually the follower gets the
//     store's files instead, and is then reopened by its owner (snapshot_files.go).
//   - A checkpoint records exactly the index, term and configuration that Raft passed to SnapshotStore.Create. The log
//     is synced up to that index before the checkpoint is committed.
//
// Raft's transport is a Network, unless the node is alone. Its pipelines use the followers' streams instead (link_codec.go).
// Incoming messages pass the sentry (net_sentry.go) and the inbox (net_inbox.go), and outgoing entries and
// heartbeats pass a follower (follower.go). Reads wait for a leadership confirmation (leader_proof.go), which is derived
// from the followers' acknowledgements.
//
// A group runs these goroutines in addition to those of Raft and its transport:
//
//	leader.go             watchLeadership; commitBarrier, for each term as leader; electSelfNow
//	leader_proof.go       probe, for each voter that is being probed
//	leader_timeout.go     stepDown
//	election_watch.go     watchLeader
//	batch_reaper.go       runReaper, awaitFutures
//	repair.go             runRepairs, runHandovers
//	repair_log.go         runLogRepairs
//	direct.go             run and its workers, for each session
//	script_verdict.go     commitVerdict, for each proposed verdict
//	read_client.go        run; one for the current leader
//	read_server.go        run and its worker; awaitEnd, for each stream
//	link_appender.go      run, for the stream to the leader
//	log_sync.go           run
//	net_sentry.go         receiveLoop; one for each response that is amended
//
// Close waits for all of them, and for the goroutines that receive snapshots and keep the sources of repairs open.
package raftfsm
