package engine

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
)

var (
	hollowSlot  = keyspace.Slot([]byte("h"))
	hollowNames = []string{"{h}hash", "{h}json", "{h}list", "{h}set", "{h}stream", "{h}string", "{h}zset"}
)

// addLarge stores a large collection, whose name ends in its type.
func (s *shard) addLarge(key string) {
	for i := range 40 {
		member := fmt.Sprint(i, strings.Repeat("m", 900))
		switch {
		case strings.HasSuffix(key, "hash"):
			s.write("HSET", key, member, "v")
		case strings.HasSuffix(key, "list"):
			s.write("RPUSH", key, member)
		case strings.HasSuffix(key, "zset"):
			s.write("ZADD", key, fmt.Sprint(i), member)
		case strings.HasSuffix(key, "set"):
			s.write("SADD", key, member)
		case strings.HasSuffix(key, "stream"):
			s.write("XADD", key, "*", "f", member)
		case strings.HasSuffix(key, "string"):
			s.write("SETRANGE", key, fmt.Sprint(2<<20+i), "v")
		case i == 0:
			s.write("JSON.SET", key, "$", `["`+strings.Repeat("j", 1200<<10)+`"]`)
		}
	}
}

func (s *shard) write(words ...string) string {
	s.t.Helper()
	args := byteArgs(words...)
	return s.at(1_000_000, 0, command.Lookup(args[0]).Logged(args))
}

// keepLog lets the shard undo commands.
func (s *shard) keepLog() {
	s.SetHistory(func(from, to uint64, apply func(index, term uint64, entry []byte) error) (err error) {
		for index := from + 1; index <= to && err == nil; index++ {
			err = apply(index, 1, s.log[index-1])
		}
		return err
	})
}

// reopen returns to the last checkpoint.
func (s *shard) reopen() {
	s.close()
	s.testEngine = openTest(s.t, s.fs)
	s.keepLog()
}

// hollowRoots returns the records of hollowNames, without those of their nodes.
func hollowRoots(t *testing.T) []byte {
	source := newShard(t, "source")
	defer source.close()
	for _, key := range hollowNames {
		source.addLarge(key)
	}
	x := source.SlotExport([]keyspace.SlotRange{{From: hollowSlot, To: hollowSlot}})
	defer x.Close()
	parts, _, err := x.Next(1 << 20)
	if err != nil || len(parts) != 1 {
		t.Fatalf("got %d parts and the error %v, want one part", len(parts), err)
	}
	return parts[0]
}

// newImportedShard returns a shard that has imported some records, and then stored the intact {h}intact-list and {h}intact-set.
func newImportedShard(t *testing.T, records []byte) *shard {
	s, ranges := newShard(t, "target"), []keyspace.SlotRange{{From: hollowSlot, To: hollowSlot}}
	t.Cleanup(func() { s.close() })
	s.keepLog()
	replies := []string{
		s.slots(command.SlotsDisown, 0, 0, ranges),
		s.slots(command.SlotsBeginImport, 1, 1, ranges),
		s.at(0, 0, command.ImportArgs(keyspace.ImportHead{Migration: 1, Attempt: 1, Entry: 1, Seed: 42}, records)),
		s.slots(command.SlotsSeal, 1, 1, ranges),
		s.slots(command.SlotsOwn, 1, 1, ranges),
	}
	if want := []string{"+OK", "+OK", ":0", "+OK", "+OK"}; !slices.Equal(replies, want) {
		t.Fatalf("the import has the replies %q, want %q", replies, want)
	}
	s.addLarge("{h}intact-list")
	s.addLarge("{h}intact-set")
	return s
}

// runUntilAccepted repeats a refused command, as the client's node does.
func (s *shard) runUntilAccepted(args [][]byte) (reply string, refusals int) {
	s.t.Helper()
	for ; refusals <= len(hollowNames); refusals++ {
		b := Batch{Replies: &s.out}
		b.AddWrite(command.Lookup(args[0]), 0, args)
		s.log = append(s.log, slices.Clone(b.Seal(Header{Clock: 1_000_000, Seed: 7})))
		s.index = uint64(len(s.log))
		if err := s.Apply(s.index, 1, s.log[s.index-1], &b); err != nil {
			s.t.Fatal(err)
		}
		reply = s.out.take()
		if _, refused := b.Refused(0); !refused {
			break
		}
	}
	return reply, refusals
}

func (s *shard) sweep() {
	s.t.Helper()
	err := s.Keys().FindHollow(func() error { return nil }, func(x keyspace.Suspects) error {
		s.at(0, x.DB, command.MendArgs(x))
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *shard) tally() keyspace.SlotTally {
	ranges := []keyspace.SlotRange{{From: hollowSlot, To: hollowSlot}}
	x := s.SlotExport(ranges)
	defer x.Close()
	return x.Tallies(ranges)[0]
}

func wantSameSlot(t *testing.T, got, want *shard) {
	t.Helper()
	if a, b := got.tally(), want.tally(); a != b {
		t.Errorf("the slot has the counters %+v, want %+v", a, b)
	}
	wantSameData(t, "compared with a shard without hollow keys", got.testEngine, want.testEngine)
}

// A write to a hollow key has the reply and the effect that it would have if the key did not exist, wherever its entry is applied.
func TestWritesTreatHollowKeysAsDeleted(t *testing.T) {
	words := func(line string) [][]byte {
		args := byteArgs(strings.Fields(line)...)
		return command.Lookup(args[0]).Logged(args)
	}
	exec := func(lines ...string) [][]byte {
		args := command.BeginExec(command.Guard{}, len(lines))
		for _, line := range lines {
			args = command.AppendNested(args, 0, words(line))
		}
		return args
	}
	writes := [][][]byte{
		exec("INCR {h}n", "RPUSH {h}list x", "SADD {h}set x"),
		exec("RENAME {h}list {h}other", "RPUSH {h}list x", "LPOP {h}other", "DEL {h}other"),
		limitedCall("redis.call('INCR', KEYS[1]) return redis.call('HGETALL', KEYS[2])", "2", "{h}n", "{h}hash"),
	}
	for line := range strings.SplitSeq("HSET {h}hash f v;HDEL {h}hash f;HINCRBY {h}hash f 1;LPUSH {h}list x;RPOP {h}list 100;LTRIM {h}list 30 31;"+
		"LMOVE {h}intact-list {h}list LEFT LEFT;SADD {h}set x;SPOP {h}set;SMOVE {h}set {h}intact-set x;SUNIONSTORE {h}to {h}set {h}intact-set;"+
		"ZADD {h}zset 1 x;ZPOPMIN {h}zset;ZREMRANGEBYRANK {h}zset 1 30;XADD {h}stream 2000000-1 f v;XTRIM {h}stream MAXLEN 1;"+
		"COPY {h}hash {h}to;SORT {h}list ALPHA STORE {h}to", ";") {
		writes = append(writes, words(line))
	}
	roots := hollowRoots(t)
	for i, args := range writes {
		t.Run(fmt.Sprintf("%d %s", i, args[0]), func(t *testing.T) {
			s, model := newImportedShard(t, roots), newImportedShard(t, nil)
			if i%2 == 0 {
				s.commit()
				s.chill()
			}
			got, refusals := s.runUntilAccepted(args)
			if want, _ := model.runUntilAccepted(args); got != want || refusals == 0 {
				t.Errorf("got %.100q after %d refusals, want %.100q after at least one", got, refusals, want)
			}
			s.sweep()
			wantSameSlot(t, s, model)

			replica := newShard(t, "replica")
			defer replica.close()
			replica.log = s.log
			replica.keepLog()
			replica.PutOff(uint64(len(s.log)), 1)
			for at, entry := range s.log {
				if err := replica.Apply(uint64(at+1), 1, entry, nil); err != nil {
					t.Fatal(err)
				}
			}
			wantSameSlot(t, replica, model)
		})
	}
}

// A redo for a hollow key includes the commands that a restart has deferred, exactly once.
func TestMendingDuringDeferredReplay(t *testing.T) {
	s := newImportedShard(t, hollowRoots(t))
	s.commit()
	s.write("INCR", "n")
	s.write("APPEND", "text", "x")
	s.write("SET", "plain", "v")
	s.write("RPUSH", "{h}list", "x")
	s.reopen()
	s.PutOff(uint64(len(s.log)), 1)
	for i := s.AppliedIndex() + 1; i <= uint64(len(s.log)); i++ {
		if i == uint64(len(s.log)) && !s.Behind() {
			t.Fatal("no command is deferred")
		}
		if err := s.Apply(i, 1, s.log[i-1], nil); err != nil {
			t.Fatal(err)
		}
	}
	s.index = uint64(len(s.log))
	s.want("*3\n$1\n$x\n$v", "MGET", "n", "text", "plain")
	s.want(":0", "EXISTS", "{h}list")
}

// Deleting hollow keys makes the counter of nodes too low. At 0, it hides the nodes of intact keys after a restart.
func TestSweepCorrectsCounters(t *testing.T) {
	roots := hollowRoots(t)
	for deleted := range len(hollowNames) + 1 {
		s, model := newImportedShard(t, roots), newImportedShard(t, nil)
		for _, key := range hollowNames[:deleted] {
			s.write("DEL", key)
		}
		s.commit()
		s.reopen()
		s.sweep()
		wantSameSlot(t, s, model)
	}

	s, model := newImportedShard(t, roots), newImportedShard(t, nil)
	for _, x := range []*shard{s, model} {
		x.write("DEL", "{h}intact-set")
	}
	s.write("DEL", "{h}list") // as large as the intact one
	s.commit()
	s.reopen()
	if got := s.tally().Nodes; got != 0 {
		t.Fatalf("the counter is %d, want 0", got)
	}
	s.sweep()
	wantSameSlot(t, s, model)
}

// Whether a counter of 0 hides the nodes of an intact key differs between replicas, so it must not affect a write.
func TestWritesIgnoreALowCounter(t *testing.T) {
	roots := hollowRoots(t)
	for _, line := range []string{"RPUSH {h}intact-list x", "LTRIM {h}intact-list 30 31", "COPY {h}intact-list {h}to"} {
		t.Run(line, func(t *testing.T) {
			model := newImportedShard(t, nil)
			model.write("DEL", "{h}intact-set")
			args := byteArgs(strings.Fields(line)...)
			want, _ := model.runUntilAccepted(args)
			for _, restarts := range []bool{false, true} {
				s := newImportedShard(t, roots)
				s.write("DEL", "{h}intact-set")
				s.write("DEL", "{h}list") // as large as the intact one
				s.commit()
				if restarts {
					s.reopen()
				}
				if got := s.tally().Nodes; got != 0 {
					t.Fatalf("the counter is %d, want 0", got)
				}
				if got, refusals := s.runUntilAccepted(args); got != want || refusals > 0 {
					t.Errorf("restart %t: got %q after %d refusals, want %q at once", restarts, got, refusals, want)
				}
				s.runUntilAccepted(byteArgs("SADD", "{h}set", "x")) // a redo repeats the write
				s.write("DEL", "{h}set")
				s.sweep()
				wantSameSlot(t, s, model)
			}
		})
	}
}

// A string would read its hidden pieces as zeros.
func TestLowCounterHidesNoPieces(t *testing.T) {
	s := newImportedShard(t, hollowRoots(t))
	s.addLarge("{h}intact-string")
	for _, key := range []string{"{h}intact-set", "{h}intact-list", "{h}string"} {
		s.write("DEL", key)
	}
	s.commit()
	s.reopen()
	if got := s.tally().Nodes; got != 0 {
		t.Fatalf("the counter is %d, want 0", got)
	}
	s.write("SETRANGE", "{h}intact-string", fmt.Sprint(2<<20+1), "x")
	s.sweep()
	s.want("$vxv", "GETRANGE", "{h}intact-string", fmt.Sprint(2<<20), fmt.Sprint(2<<20+2))
}

func TestStandbyRemovesHollowKeys(t *testing.T) {
	source, standby := newImportedShard(t, hollowRoots(t)), newShard(t, "standby")
	defer func() { standby.close() }()
	standby.keepLog()
	apply := func(b *Batch) {
		t.Helper()
		standby.log = append(standby.log, slices.Clone(b.Seal(Header{Clock: 1_000_000})))
		standby.index = uint64(len(standby.log))
		if err := standby.Apply(standby.index, 1, standby.log[standby.index-1], nil); err != nil {
			t.Fatal(err)
		}
	}
	var position uint64
	catchUp := func() {
		t.Helper()
		for ; position < uint64(len(source.log)); position++ {
			entries := []Foreign{{position + 1, 1, source.log[position]}}
			apply(Follow(position, entries, &keyspace.Followed{Cluster: "source", Index: position + 1, Term: 1}))
		}
	}
	apply(Follow(0, nil, &keyspace.Followed{Cluster: "source"}))
	catchUp()
	for _, line := range []string{"HDEL {h}hash f", "SORT {h}list BY {h}weight* STORE {h}to", "SMOVE {h}set {h}intact-set x", "ZADD {h}zset 1 x", "XTRIM {h}stream MAXLEN 1"} {
		standby.commit()
		standby.chill()
		source.runUntilAccepted(byteArgs(strings.Fields(line)...))
		catchUp()
	}
	if got, want := standby.tally(), source.tally(); got != want {
		t.Errorf("the standby has the counters %+v, want %+v", got, want)
	}
}

func TestReadOfHollowKeyFailsAlone(t *testing.T) {
	s := newImportedShard(t, hollowRoots(t))
	args := byteArgs("HGETALL", "{h}hash")
	_, err := s.Detached(command.Lookup(args[0]), 0, args, 1_000_000, 1, &s.out)
	if k := s.Keys().TakeSuspect(); !keyspace.MayBeHollow(err) || k == nil || string(k.Key) != "{h}hash" {
		t.Errorf("got the error %v and the suspect %v, want both for {h}hash", err, k)
	}
	for _, line := range []string{"JSON.ARRAPPEND {h}json $ 1", "JSON.SET {h}json $[0] 1", "APPEND {h}string x"} {
		s.write(strings.Fields(line)...) // their missing pieces read as zeros, and stop nothing
	}
}

// Nodes that the counter includes have existed, so their loss is damage.
func TestLostNodesAreNotMended(t *testing.T) {
	s := newImportedShard(t, nil)
	s.write("DEL", "{h}intact-set")
	s.commit()
	salvage := func() *keyspace.Salvage {
		x, err := s.Keys().NewSalvage()
		if err == nil {
			err = x.Close()
		}
		if err != nil {
			t.Fatal(err)
		}
		return x
	}
	if salvage().LacksNodes() {
		t.Fatal("the intact store lacks nodes")
	}
	dropStoredNodes(t, s)
	if x := salvage(); !x.LacksNodes() || x.Hollow() != 0 || len(x.Lost()) != 1 {
		t.Errorf("the salvage has lost %v, and found %d hollow keys; want one lost key", x.Lost(), x.Hollow())
	}
	s.sweep()
	if got := s.tally().Keys; got != 1 {
		t.Errorf("the sweep has left %d keys, want 1", got)
	}

	b := Batch{Replies: &s.out}
	addTo(&b, 0, byteArgs("RPUSH", "{h}intact-list", "x"))
	if err := s.Apply(s.index+1, 1, b.Seal(Header{Clock: 1_000_000}), &b); !keyspace.MayBeHollow(err) || strings.Contains(err.Error(), "undone") {
		t.Errorf("got the error %v, want that of a missing node", err)
	}
}

// dropStoredNodes reopens a shard without the nodes of its checkpoint, and with the same state.
func dropStoredNodes(t *testing.T, s *shard) {
	view, err := s.Store().View()
	if err != nil {
		t.Fatal(err)
	}
	other := newShard(t, "damaged")
	to, err := other.Store().NewReplacement()
	if err != nil {
		t.Fatal(err)
	}
	meta, _ := view.Meta()
	err = view.Salvage(func(stored, record []byte) error {
		if p, _, ok := store.SplitKey(stored); ok && p.Namespace&store.Nodes != 0 {
			return nil
		}
		return to.Add(stored, record)
	}, func(l store.Loss) error { return l.Cause })
	if err = errors.Join(err, to.Finish(meta), view.Close(), other.Install(t.Context(), to)); err != nil {
		t.Fatal(err)
	}
	s.close()
	s.testEngine, s.fs = other.testEngine, other.fs
	s.index = uint64(len(s.log))
	s.keepLog()
}

func TestSalvageCountsHollowKeys(t *testing.T) {
	s := newImportedShard(t, hollowRoots(t))
	s.commit()
	x, err := s.Keys().NewSalvage()
	if err != nil {
		t.Fatal(err)
	}
	defer x.Close()
	if x.Hollow() != len(hollowNames) || x.LacksNodes() {
		t.Errorf("got %d hollow keys and the lost keys %v, want %d and none", x.Hollow(), x.Lost(), len(hollowNames))
	}
}
