package batchreads

import (
	"bytes"
	"testing"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
)

// fakeShard has one key with the given properties, and a number of free views.
type fakeShard struct {
	bytes     int64
	isCold    bool
	rehearsal engine.Rehearsal
	freeViews int
}

func (x *fakeShard) AllWarm() bool                                    { return !x.isCold }
func (x *fakeShard) HasCold(*command.Command, int, [][]byte) bool     { return x.isCold }
func (x *fakeShard) Bytes(*command.Command, int, [][]byte) int        { return int(x.bytes) }
func (x *fakeShard) TotalBytes(*command.Command, int, [][]byte) int64 { return x.bytes }
func (x *fakeShard) Len(int) int64                                    { return 1 }
func (x *fakeShard) ReleaseView()                                     { x.freeViews++ }

func (x *fakeShard) Rehearse(*command.Command, int, [][]byte) engine.Rehearsal { return x.rehearsal }

func (x *fakeShard) ReserveView() bool {
	if x.freeViews == 0 {
		return false
	}
	x.freeViews--
	return true
}

func judge(b *Budget, x *fakeShard, line string, unfinished uint64) Cost {
	args := bytes.Fields([]byte(line))
	return b.Judge(x, command.Lookup(args[0]), 0, args, unfinished)
}

func TestJudge(t *testing.T) {
	const large = 2 * smallKeyBytes
	for _, c := range []struct {
		line       string
		shard      fakeShard
		unfinished uint64
		want       Cost
	}{
		{"GET k", fakeShard{bytes: large}, 1, Cost{0, Quick}},
		{"GET k", fakeShard{bytes: large}, minCallsToMeasure, Cost{large, Quick}},
		{"GET k", fakeShard{isCold: true}, 1, Cost{smallKeyBytes, Cold}},
		{"LRANGE k 0 9", fakeShard{bytes: 100}, 1, Cost{100, Quick}},
		{"LRANGE k 0 9", fakeShard{bytes: large, rehearsal: engine.Rehearsal{Answered: true, Effort: 7}}, 1, Cost{7, Quick}},
		{"LRANGE k 0 -1", fakeShard{bytes: large}, 1, Cost{large, Long}},
		{"LCS k k", fakeShard{bytes: 100}, 1, Cost{100, Long}},
		{"KEYS *", fakeShard{}, 1, Cost{listedKeyBytes, Long}},
		{"EVAL_RO return 0", fakeShard{}, 1, Cost{smallKeyBytes, Unnamed}},
		{"CACHE.FETCH k WAIT 10", fakeShard{rehearsal: engine.Rehearsal{Answered: true, Missing: true}}, 1, Cost{0, Waiting}},
	} {
		if got := judge(new(Budget), &c.shard, c.line, c.unfinished); got != c.want {
			t.Errorf("%s on %+v costs %+v, want %+v", c.line, c.shard, got, c.want)
		}
	}
}

func TestLimits(t *testing.T) {
	for _, c := range []struct {
		cost Cost
		want int
	}{
		{Cost{maxQuickBytes / 4, Quick}, 4},
		{Cost{2 * maxQuickBytes, Quick}, 1},
		{Cost{maxViewBytes/3 + 1, Long}, 3},
		{Cost{1, Cold}, 10},
	} {
		var b Budget
		var tickets []Ticket
		shard := &fakeShard{freeViews: 10}
		for ticket, ok := b.Take(shard, c.cost); ok; ticket, ok = b.Take(shard, c.cost) {
			tickets = append(tickets, ticket)
		}
		for i := range tickets {
			b.Settle(shard, &tickets[i], false)
		}
		if len(tickets) != c.want || !b.IsEmpty() || shard.freeViews != 10 {
			t.Errorf("%d reads of %+v fit, and leave %+v and %d views; want %d, nothing and 10", len(tickets), c.cost, b, shard.freeViews, c.want)
		}
	}
}

func TestCapturedReadKeepsItsShareAndItsView(t *testing.T) {
	var b Budget
	shard := &fakeShard{freeViews: 1}
	ticket, _ := b.Take(shard, Cost{100, Long})
	if b.Settle(shard, &ticket, true); b.IsEmpty() {
		t.Error("a captured read holds no share")
	}
	if b.End(&ticket); !b.IsEmpty() || shard.freeViews != 0 {
		t.Errorf("the read leaves %+v and %d free views, want nothing and 0, because closing the view frees it", b, shard.freeViews)
	}
}

func TestScriptsReserveViewsWhileTheyNeedThem(t *testing.T) {
	var b Budget
	shard := &fakeShard{freeViews: 10}
	for i, c := range []struct {
		want       engine.ViewUse
		isCaptured bool
	}{{engine.ViewIfCold, false}, {engine.NoView, true}, {engine.ViewIfCold, true}, {engine.ViewIfCold, false}, {engine.NoView, false}} {
		ticket, _ := b.Take(shard, judge(&b, shard, "EVAL_RO return 0", 1))
		if ticket.View() != c.want {
			t.Errorf("call %d has the view use %d, want %d", i, ticket.View(), c.want)
		}
		if b.Settle(shard, &ticket, c.isCaptured); c.isCaptured {
			b.End(&ticket)
		}
	}
}
