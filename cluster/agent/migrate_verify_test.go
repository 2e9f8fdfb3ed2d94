package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// editedLog is a shard whose commands a test may replace.
type editedLog struct {
	*fixtureShard
	edit func(args [][]byte) [][]byte
}

func (l editedLog) Propose(ctx context.Context, commands [][][]byte) ([]control.LogReply, error) {
	commands = slices.Clone(commands)
	for i, args := range commands {
		commands[i] = l.edit(slices.Clone(args))
	}
	return l.fixtureShard.Propose(ctx, commands)
}

// runEdited runs one attempt that compares digests, and passes each command for the target through edit.
func (m *migrationFixture) runEdited(edit func(args [][]byte) [][]byte) error {
	source := m.shards[0]
	return NewMigrator(MigratorOptions{
		Metadata: m, Source: source, ExportIn: source.e.SlotExportIn, Seed: source.e.Keys().Seed, Part: 1, ComparesDigests: true,
		Target: func(uint32) control.ShardLog { return editedLog{m.shards[1], edit} },
		Clock:  func() time.Time { return time.Time{} }, // no limit on the time of a digest
	}).Run(m.t.Context(), m.d.Migrations[0].ID)
}

// editRecords returns an edit that replaces each part with the text. A part has one record, unless that is short.
func editRecords(text string, replace func(part []byte) []byte) func([][]byte) [][]byte {
	return func(args [][]byte) [][]byte {
		if command.Imports(args) && bytes.Contains(args[5], []byte(text)) {
			args[5] = replace(args[5])
		}
		return args
	}
}

func loseRecord([]byte) []byte { return nil }

// largeSet returns the command that creates a set with several nodes.
func largeSet(key string) [][]byte {
	args := clustertest.Args("SADD", key)
	for i := range 300 {
		args = append(args, fmt.Appendf(nil, "member-%03d-%s", i, strings.Repeat("x", 100)))
	}
	return args
}

func TestMigrationKeepsTheSourceIfTheCopyDiffers(t *testing.T) {
	changeValue := func(part []byte) []byte { return bytes.Replace(part, []byte("precious"), []byte("spurious"), 1) }
	for name, edit := range map[string]func([][]byte) [][]byte{
		"a key is lost":      editRecords("precious", loseRecord),
		"a node is lost":     editRecords("member-150", loseRecord),
		"a value is changed": editRecords("precious", changeValue),
	} {
		t.Run(name, func(t *testing.T) {
			m := newMigrationFixture(t)
			m.shards[0].apply(clustertest.Args("SET", "{counter1}key", "precious"), largeSet("{counter1}large"))
			err := m.runEdited(edit)
			state, slot := m.d.Migrations[0].State, m.shards[0].e.SlotState(0)
			if !errors.Is(err, ErrDifferent) || state != metadata.MigrationCopying || slot != keyspace.Owned {
				t.Fatalf("got the error %v in the state %v, and the source's slots are %v; want a difference, and no change", err, state, slot)
			}
			m.runToCompletion()
			m.check()
		})
	}
}

// A flush of the target after the commit makes the migration copy again. No later attempt may own a copy that was found to differ.
func TestCommittedMigrationDoesNotOwnACopyThatDiffers(t *testing.T) {
	m := newMigrationFixture(t)
	m.shards[0].apply(clustertest.Args("SET", "{counter1}key", "precious"))
	err := m.runEdited(func(args [][]byte) [][]byte {
		if _, owns := command.SlotStepOf(args, command.SlotsOwn); owns {
			m.flushTarget()
		}
		return args
	})
	if state := m.d.Migrations[0].State; err == nil || state != metadata.MigrationOwned {
		t.Fatalf("the first attempt has returned %v in the state %v, want an error after the commit", err, state)
	}
	if err := m.runEdited(editRecords("precious", loseRecord)); !errors.Is(err, ErrDifferent) {
		t.Fatalf("got the error %v, want %v", err, ErrDifferent)
	}
	m.runToCompletion()
	m.check()
	if r := m.shards[1].apply(clustertest.Args("EXISTS", "{counter1}key"))[0]; r.FirstNumber() != 1 {
		t.Errorf("EXISTS on the target has returned %+v, want 1", r)
	}
}

func TestMigrationToALeaderOfThePreviousRelease(t *testing.T) {
	m := newMigrationFixture(t)
	unknown := 0
	err := m.runEdited(func(args [][]byte) [][]byte {
		if step := string(args[1]); step == command.SlotsCount || step == command.SlotsDigest {
			args[1] = []byte("UNKNOWN")
			unknown++
		}
		return args
	})
	if err != nil || unknown != 2 {
		t.Fatalf("got the error %v after %d unknown steps, want none after 2", err, unknown)
	}
	m.check()
}

// Keys that have expired still count, and neither shard removes keys of the slots during the comparison.
func TestExpiryAndEvictionCauseNoDifference(t *testing.T) {
	m := newMigrationFixture(t)
	const keys = 400
	for i := range keys {
		m.shards[0].apply(clustertest.Args("SET", fmt.Sprint("{counter1}", i), "v", "PX", "1"))
	}
	m.elapsed = time.Second
	next := 0
	err := m.runEdited(func(args [][]byte) [][]byte {
		for _, s := range m.shards {
			s.apply(clustertest.Args("LARDER.EXPIRE", fmt.Sprint("{counter1}", next%keys)),
				clustertest.Args("LARDER.EVICT", "ALLKEYS", fmt.Sprint("{counter1}", (next+keys/2)%keys)))
		}
		if !command.Imports(args) || next%keys < keys/8 {
			next++
		}
		return args
	})
	if err != nil {
		t.Fatal(err)
	}
	m.check()
}

// A migration of an earlier release could bring back a deleted collection without its nodes. Deleting that leaves the slot's counter
// of nodes wrong.
func TestMigrationRecountsASlotWithAWrongCounter(t *testing.T) {
	const key, earlierMigration = "{b}large", 100
	m, other := newMigrationFixture(t), newMigrationFixture(t).shards[0]
	source, slot := m.shards[0], keyspace.Slot([]byte(key))
	ranges := []keyspace.SlotRange{{From: slot, To: slot}}
	other.apply(largeSet(key))
	x := other.e.SlotExportIn(keyspace.AllDatabases(), ranges)
	defer x.Close()
	root, _, err := x.Next(1 << 20)
	if err != nil {
		t.Fatal(err)
	}
	step := func(name string) [][]byte { return command.SlotsArgs(name, earlierMigration, 1, ranges) }
	head := keyspace.ImportHead{Migration: earlierMigration, Attempt: 1, Entry: 1, Seed: source.e.Keys().Seed()}
	for _, r := range source.apply(command.SlotsArgs(command.SlotsDisown, 0, 0, ranges), step(command.SlotsBeginImport),
		command.ImportArgs(head, root[0]), step(command.SlotsSeal), step(command.SlotsOwn), clustertest.Args("DEL", key)) {
		if err := r.Err(); err != nil {
			t.Fatal(err)
		}
	}
	counted := source.e.SlotExportIn(keyspace.AllDatabases(), ranges)
	defer counted.Close()
	if got := counted.Tallies(ranges)[0]; got.Nodes == 0 {
		t.Fatalf("the slot has the counters %+v, want a wrong number of nodes", got)
	}

	err = NewMigrator(MigratorOptions{
		Metadata: m, Source: source, ExportIn: source.e.SlotExportIn, Seed: source.e.Keys().Seed,
		Target: func(uint32) control.ShardLog { return lateCounts{m.shards[1]} },
	}).Run(t.Context(), m.d.Migrations[0].ID)
	if err != nil {
		t.Fatal(err)
	}
	m.check()
}

// lateCounts is a shard that returns its counts only when the freeze is over, which leaves a recount no time.
type lateCounts struct{ *fixtureShard }

func (l lateCounts) Propose(ctx context.Context, commands [][][]byte) ([]control.LogReply, error) {
	replies, err := l.fixtureShard.Propose(ctx, commands)
	if slices.ContainsFunc(commands, func(args [][]byte) bool { return string(args[1]) == command.SlotsCount }) {
		<-ctx.Done()
	}
	return replies, err
}
