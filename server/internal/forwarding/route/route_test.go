package route

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
)

// twoShards has databases 0 and 1 whole on different shards. The others are spread, with the key a on shard 2, and b and c on
// shard 1. Database 3 splits simple transactions, and 4 all.
type twoShards struct{ apart }

func (twoShards) IsWhole(db int) bool { return db < 2 }

func (t twoShards) ShardOf(db, slot int) uint32 {
	if t.IsWhole(db) {
		return uint32(db + 1)
	}
	return uint32(slot/8192 + 1)
}

func (twoShards) Splits(db int, class command.Dependency) bool {
	return class == command.SplitCommand || class == command.SimpleTransaction && db >= 3 || class == command.DivisibleTransaction && db == 4
}

func TestPlans(t *testing.T) {
	const clusterMode = -1
	for _, c := range []struct {
		db            int
		request, want string // several commands are a transaction
	}{
		{1, "rename a b", "shard 2"},
		{1, "dbsize", "shard 2"},
		{1, "flushall", "split"},
		{1, "move a 0", "refused cross-database"},
		{1, "get a; flushall", "refused all-databases"},
		{2, "get a", "shard 2"},
		{2, "dbsize", "split"},
		{2, "mget a b", "split"},
		{2, "mget b c", "shard 1"},
		{2, "rename b c", "refused cross-slot-command"},
		{2, "sort a by w*", "refused key-patterns"},
		{2, "set a 1; del b", "refused simple-transaction"},
		{3, "set a 1; del b", "split"},
		{3, "set a 1; get b", "refused divisible-transaction"},
		{4, "incr a; mget a b; eval x 1 c", "split"},
		{4, "incr a; eval x 2 b c", "refused cross-slot-transaction"},
		{4, "incr a; dbsize", "refused whole-database"},
		{clusterMode, "dbsize", "split"},
		{clusterMode, "mget b c", "refused "},
		{clusterMode, "get a; get {a}2", "shard 1"},
	} {
		var calls []Call
		for line := range strings.SplitSeq(c.request, ";") {
			args := bytes.Fields([]byte(line))
			calls = append(calls, Call{new(Describe(string(args[0]), command.Lookup(args[0]), OneSlot)), args, max(c.db, 0)})
		}
		var p Plan
		if r := (Router{twoShards{}, c.db == clusterMode, new(KeyCache)}); len(calls) == 1 {
			r.Command(&p, calls[0])
		} else {
			r.Transaction(&p, calls[0].DB, calls, false)
		}
		got := map[Action]string{Refuse: "refused " + string(p.Needs), Split: "split", Local: fmt.Sprint("shard ", twoShards{}.ShardOf(p.DB, p.FirstSlot))}
		if got := got[Decide(&p, State{Leads: true})]; got != c.want {
			t.Errorf("%s in database %d: got %q, want %q", c.request, c.db, got, c.want)
		}
	}
}

func TestCallsOnOneSlotStayInOneQueue(t *testing.T) {
	for _, c := range []struct {
		plan  Plan
		state State
		want  Action
	}{
		{Plan{}, State{}, Redirect},
		{Plan{Forbidden: "ERR"}, State{}, Redirect},
		{Plan{}, State{Forwards: true, Unfinished: true, Upstream: true}, Forward},
		{Plan{}, State{Forwards: true, Unfinished: true, Batched: true}, Wait},
		{Plan{}, State{Forwards: true, Leads: true, Unfinished: true, Upstream: true}, Wait},
		{Plan{Spread: true}, State{Forwards: true, Leads: true, Unfinished: true, Upstream: true}, Forward},
		{Plan{}, State{Forwards: true, Leads: true, Watching: true}, Forward},
		{Plan{}, State{Forwards: true, Replica: true}, Local},
		{Plan{}, State{Forwards: true, Replica: true, Unfinished: true}, Wait},
		{Plan{Split: true}, State{Forwards: true, Unfinished: true, Batched: true}, Wait},
	} {
		if got := Decide(&c.plan, c.state); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
