// Package mutation lists deliberate bugs that the simulator must find. Command overlay adds all of them to one build, in which
// LARDER_MUTATION enables one.
package mutation

// Mutation is a deliberate bug. When the code changes, move it along; do not drop one for being hard to find.
type Mutation struct {
	Name string
	// Features are those of the seeds that look for it.
	Features string
	// Edits has several elements if the server has several paths or safeguards.
	Edits []Edit
}

// Edit replaces the only occurrence of Old in a file. In the replacement, @ stands for Old, and MUTATED is true if the mutation
// is enabled.
type Edit struct{ File, Old, Replacement string }

// All lists the mutations.
var All = []Mutation{
	// Durability.
	{"log-not-synced", "blackout", []Edit{
		{"aof/append.go", "\t\terr := s.file.SyncData()", "var err error; if !MUTATED { err = s.file.SyncData() }"},
	}},
	{"follower-sync-not-awaited", "sync-outage", []Edit{
		{"raftfsm/net_sentry.go", "await(lastIndex, s.stop); err != nil", "await(map[bool]uint64{false: lastIndex}[MUTATED], s.stop); err != nil"},
	}},
	{"leader-sync-not-awaited", "sync-outage", []Edit{
		{"raftfsm/follower.go", "await(lastIndexOf(q), stop); err != nil", "await(map[bool]uint64{false: lastIndexOf(q)}[MUTATED], stop); err != nil"},
	}},
	{"release-applied-before-sync", "sync-outage", []Edit{
		{"raftfsm/reads/log.go", "min(l.storedPartLocked(l.mu.released), l.mu.synced)", "min(l.storedPartLocked(l.mu.released), map[bool]uint64{false: l.mu.synced, true: l.mu.last.Index}[MUTATED])"},
	}},
	{"log-tail-not-rewritten", "single-node failed-sync", []Edit{
		{"aof/rewrite.go", "tail := ld.segments[len(ld.segments)-1]", "@; if MUTATED { return tail.file.Sync() }"},
	}},
	{"value-file-not-synced", "save blackout", []Edit{
		{"engine/store/value_write.go", "return w.store.valueFileClosed(f, errors.Join(file.Sync(), ", "if MUTATED { return w.store.valueFileClosed(f, file.Close()) };@"},
		{"engine/store/value_write_behind.go", "err = file.Sync()", "if !MUTATED { @ }"},
		{"engine/store/value_write.go", "vfs.SyncingFileOptions{", "@NoSyncOnClose: MUTATED, "},
	}},
	{"votes-not-synced", "power election-power", []Edit{
		{"raftfsm/vote_stable_file.go", "f.bolt = bolt", "@; bolt.NoSync = MUTATED"},
	}},
	{"identity-not-synced", "join-power", []Edit{
		{"server/config/rewrite.go", "return f.Sync()", "if MUTATED { return nil };@"},
	}},
	{"backup-not-synced", "single-node archive", []Edit{
		{"backup/folder.go", "return errors.Join(to.Sync(), ", "if MUTATED { return to.Close() };@"},
		{"backup/folder.go", "vfs.SyncingFileOptions{", "@NoSyncOnClose: MUTATED, "},
	}},

	// Consistency.
	{"read-without-quorum", "replica-reads suspend", []Edit{
		{"raftfsm/leader_proof.go", "return sent[(len(sent)-1)/2]", "if MUTATED { return p.now() };@"},
	}},
	{"read-before-barrier", "replica-reads outage", []Edit{
		{"raftfsm/leader.go", "return term, ok && g.barrierTerm.Load() == term", "return term, ok && (MUTATED || g.barrierTerm.Load() == term)"},
	}},
	{"unknown-outcome-rejected", "one-way", []Edit{
		{"raftfsm/errors.go", "case errors.Is(err, raft.ErrNotLeader),", "@MUTATED && errors.Is(err, raft.ErrLeadershipLost),"},
		{"raftfsm/batch_term.go", "if !errors.Is(err, raft.ErrLeadershipLost)", "@ || MUTATED"},
	}},

	// Pops.
	{"unsent-pop-stays", "single-node histories kill", []Edit{
		{"server/internal/forwarding/redelivery/round.go", "case isDelivered.has(n.Number())", "@ || MUTATED && isWithheld.has(n.Number())"},
	}},
	{"sent-pop-returns", "single-node histories kill", []Edit{
		{"server/internal/forwarding/redelivery/trail.go", "state ticketState) {\n\tt.access(", "state ticketState) { if MUTATED { return }\n\tt.access("},
	}},
	{"doubtful-pop-returns", "single-node histories power", []Edit{
		{"server/session/redelivery.go", "t.AtMostOnce = !yes", "@ && !MUTATED"},
	}},
	{"doubtful-job-stays", "single-node histories power", []Edit{
		{"server/session/redelivery.go", "return logged.Redeliver", "@ && !MUTATED"},
	}},
	{"write-confirms-no-pop", "single-node histories power", []Edit{
		{"server/session/redelivery_confirm.go", "func (b *batch) addConfirmations(s *session) {", "@if MUTATED { return };"},
	}},

	// Features.
	{"lock-evicted", "db-limit locks", []Edit{
		{"engine/keyspace/evict_spared.go", "n.Kept || n.Kind == Locked", "@ && !MUTATED"},
		{"engine/keyspace/evict_spared.go", "return tx.Note(db, key).Kind == Locked", "@ && !MUTATED"},
	}},
	{"file-edit-applied-again", "shared-settings kill", []Edit{
		{"server/internal/clustering/settings/edits.go", "\tif hasPeers {", "\tif hasPeers && !MUTATED {"},
	}},
	{"feed-misses-expiry", "single-node feeds expiry", []Edit{
		{"engine/keyspace/feeds_changes.go", "func (t *feedTracker) record(c *change) {", "@if MUTATED && c.expired { return }"},
	}},
	{"deletion-not-migrated", "database-short-lived", []Edit{
		{"engine/keyspace/export.go", "if c.position.compare(p) >= 0", "@ && !MUTATED"},
		{"cluster/agent/migrate_verify.go", "replies []control.LogReply) error {", "@if MUTATED { return nil };"},
	}},
	{"shard-removed-before-archive", "archive ledger", []Edit{
		{"cluster/plan/sizes.go", "return archives && s.Born", "@ && !MUTATED"},
	}},
	{"branch-ignored", "single-node branches", []Edit{
		{"backup/chain.go", "func (t trunk) lastIndexOf(term uint64) uint64 {", "@if MUTATED { return math.MaxUint64 };"},
	}},
	{"fence-not-asked", "recover-shard", []Edit{
		{"server/internal/clustering/shardrecovery/fences.go", "visitMembers(ctx, func(address string) {", "if MUTATED { return };@"},
	}},
}

// Features returns the features of a mutation, or "" if there is none with that name.
func Features(name string) string {
	for _, m := range All {
		if m.Name == name {
			return m.Features
		}
	}
	return ""
}
