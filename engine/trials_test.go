package engine

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

const coldElements = 3000

func coldElement(i int) string { return fmt.Sprintf("%s%06d", strings.Repeat("e", 100), i) }

// openColdCollections returns an engine with a large collection of each kind, of which only the roots are in memory.
func openColdCollections(t *testing.T) *testEngine {
	e := openTest(t, vfs.NewMem())
	t.Cleanup(e.close)
	hash, set, zset, list := []string{"HSET", "hash"}, []string{"SADD", "set"}, []string{"ZADD", "zset"}, []string{"RPUSH", "list"}
	for i := range coldElements {
		element := coldElement(i)
		hash, set, zset, list = append(hash, element, "1"), append(set, element), append(zset, fmt.Sprint(i), element), append(list, element)
		e.do("XADD", "stream", "*", "field", element)
	}
	for _, args := range [][]string{hash, set, zset, list} {
		e.want(fmt.Sprint(":", coldElements), args...)
	}
	e.commit()
	e.chill()
	e.Keys().PauseSlotFills(true)
	e.want(":5", "EXISTS", "hash", "set", "zset", "list", "stream")
	for _, key := range []string{"hash", "set", "zset", "list", "stream"} {
		if err := e.Keys().Warm([]keyspace.Key{{Key: []byte(key)}}); err != nil {
			t.Fatal(err)
		}
	}
	return e
}

// coldCommand parses a command in which each @ stands for another existing element.
func coldCommand(text string, next *int) queuedCommand {
	var c queuedCommand
	for word := range strings.FieldsSeq(text) {
		if word == "@" {
			*next += 397
			word = coldElement(*next % coldElements)
		}
		c.args = append(c.args, []byte(word))
	}
	c.cmd = command.Lookup(c.args[0])
	return c
}

// TestTrialsFetchTogether checks that the dry runs that prefetch cold collection nodes for a group of commands make no disk reads of
// their own, so that all misses are fetched together. The commands then find all their nodes in memory.
func TestTrialsFetchTogether(t *testing.T) {
	e := openColdCollections(t)
	w := &nodeWarmer{keyspace: e.Keys(), stamp: e.clock, scripts: &e.coldScripts}
	var commands []queuedCommand
	next := 0
	for _, text := range []string{
		"HSET hash @ 2 @ 3 @ 4", "HINCRBY hash @ 1", "HDEL hash @ @", "HGETDEL hash FIELDS 1 @", "SREM set @ @ @", "SADD set @ @",
		"ZADD zset 1500.5 @ 2500.5 @", "ZINCRBY zset 300.5 @", "ZREM zset @ @", "LPOP list", "LPUSH list x", "RPUSH list x",
		"LSET list 1500 x", "XADD stream * field x", "XADD stream MAXLEN 3000 * field x",
	} {
		commands = append(commands, coldCommand(text, &next))
	}
	before := e.Keys().ColdReads().Reads
	for _, c := range commands {
		if err := w.add(c); err != nil {
			t.Fatal(err)
		}
	}
	if reads := e.Keys().ColdReads().Reads - before; reads != 0 || len(w.pending) != len(commands) {
		t.Fatalf("the first trials made %d reads and left %d commands pending, want 0 and %d", reads, len(w.pending), len(commands))
	}
	if err := w.finishPending(); err != nil {
		t.Fatal(err)
	}
	if dirty := e.Keys().Stats().DirtyKeys; dirty != 0 {
		t.Fatalf("the trials made %d entries dirty", dirty)
	}
	for _, c := range commands {
		before := e.Keys().ColdReads().Reads
		got := e.do(strings.Fields(string(bytes.Join(c.args, []byte(" "))))...)
		if reads := e.Keys().ColdReads().Reads - before; reads != 0 || strings.HasPrefix(got, "-") {
			t.Errorf("%s returned %.40q after %d more reads, want none", c.args[0], got, reads)
		}
	}
}

// TestTrialsOfWarmNodesDoNotAllocate checks that a prefetching dry run does not allocate if the command's nodes are already in memory.
func TestTrialsOfWarmNodesDoNotAllocate(t *testing.T) {
	e := openColdCollections(t)
	w := &nodeWarmer{keyspace: e.Keys(), stamp: e.clock, scripts: &e.coldScripts}
	next := 0
	for _, text := range []string{"HSET hash @ 2", "SADD set @", "ZADD zset 1 @", "RPUSH list x", "LPOP list"} {
		c := coldCommand(text, &next)
		warm := func() {
			w.listEnds = w.listEnds[:0]
			if err := errors.Join(w.add(c), w.finishPending()); err != nil {
				t.Fatal(err)
			}
		}
		// The count includes the store's background work, which ends after a while.
		allocations := testing.AllocsPerRun(100, warm)
		for try := 0; allocations > 0 && try < 50; try++ {
			allocations = testing.AllocsPerRun(100, warm)
		}
		if allocations > 0 {
			t.Errorf("a trial of %s allocates %v times", text, allocations)
		}
	}
}
