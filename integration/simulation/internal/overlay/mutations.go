package main

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"
)

// mutations are bugs that the simulator should find. In a replacement, MUTATED is true if LARDER_MUTATION names the mutation,
// so one build has them all. When the code changes, move a mutation along; do not drop one for being hard to find.
// A mutation has consecutive rows if the server has several paths or safeguards.
var mutations = []struct{ name, file, old, replacement string }{
	// Durability.
	{"log-not-synced", "aof/append.go", "\t\terr := s.file.SyncData()", "var err error; if !MUTATED { err = s.file.SyncData() }"},
	{"log-tail-not-rewritten", "aof/rewrite.go", "tail := ld.segments[len(ld.segments)-1]", "@; if MUTATED { return tail.file.Sync() }"},
	{"value-file-not-synced", "engine/store/value_write.go", "return w.store.valueFileClosed(f, errors.Join(file.Sync(), ",
		"if MUTATED { return w.store.valueFileClosed(f, file.Close()) };@"},
	{"value-file-not-synced", "engine/store/value_write_behind.go", "err = file.Sync()", "if !MUTATED { @ }"},
	{"value-file-not-synced", "engine/store/value_write.go", "vfs.SyncingFileOptions{", "@NoSyncOnClose: MUTATED, "},
	{"votes-not-synced", "raftfsm/vote_stable_file.go", "f.bolt = bolt", "@; bolt.NoSync = MUTATED"},
	{"identity-not-synced", "server/config/rewrite.go", "return f.Sync()", "if MUTATED { return nil };@"},
	{"backup-not-synced", "backup/folder.go", "return errors.Join(to.Sync(), ", "if MUTATED { return to.Close() };@"},
	{"backup-not-synced", "backup/folder.go", "vfs.SyncingFileOptions{", "@NoSyncOnClose: MUTATED, "},

	// Consistency.
	{"read-without-quorum", "raftfsm/leader_proof.go", "return sent[(len(sent)-1)/2]", "if MUTATED { return p.now() };@"},
	{"read-before-barrier", "raftfsm/leader.go", "return term, ok && g.barrierTerm.Load() == term", "return term, ok && (MUTATED || g.barrierTerm.Load() == term)"},
	{"unknown-outcome-rejected", "raftfsm/errors.go", "case errors.Is(err, raft.ErrNotLeader),", "@MUTATED && errors.Is(err, raft.ErrLeadershipLost),"},
	{"fence-ignored", "server/internal/clustering/shardrecovery/fences.go", "if known == 0 {", "if known == 0 || MUTATED {"},

	// Features.
	{"lock-evicted", "engine/keyspace/evict_spared.go", "n.Kept || n.Kind == Locked", "@ && !MUTATED"},
	{"lock-evicted", "engine/keyspace/evict_spared.go", "return tx.Note(db, key).Kind == Locked", "@ && !MUTATED"},
	{"feed-misses-expiry", "engine/keyspace/feeds_changes.go", "func (t *feedTracker) record(c *change) {", "@if MUTATED && c.expired { return }"},
	{"shard-removed-before-archive", "cluster/sizes.go", "return archives && s.Born", "@ && !MUTATED"},
}

// addMutations adds all mutations to the repository in the working directory, and prints their names.
func (o overlay) addMutations(names io.Writer) error {
	for i, m := range mutations {
		dir := filepath.Dir(m.file)
		o[filepath.Join(dir, "enabled_mutation.go")] = fmt.Sprintf(`package %s; import "os"; var enabledMutation = os.Getenv("LARDER_MUTATION")`, filepath.Base(dir))
		replacement := strings.ReplaceAll(m.replacement, "MUTATED", fmt.Sprintf("(enabledMutation == %q)", m.name))
		if err := o.apply(".", edit{m.file, m.old, replacement, 1}); err != nil {
			return fmt.Errorf("the mutation %s is outdated: %w", m.name, err)
		}
		if i == 0 || m.name != mutations[i-1].name {
			fmt.Fprintln(names, m.name)
		}
	}
	return nil
}
