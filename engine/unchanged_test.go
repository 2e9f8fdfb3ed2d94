package engine

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/panics"
	"github.com/larder-db/larder/internal/test/long"
)

// try runs a write through Reader.Try, at the time and with the seed of the next entry, which has the header h.
func (e *testEngine) try(h Header, db int, args [][]byte) (Outcome, string) {
	e.t.Helper()
	r := e.NewReader()
	r.Begin(h.Clock, mixSeed(h.Seed, e.index+1))
	defer r.End()
	desc := command.Lookup(args[0])
	outcome, err := r.Try(desc, db, desc.Logged(args), &e.out)
	if err != nil {
		e.t.Fatal(err)
	}
	return outcome, e.out.take()
}

// applyOne applies an entry with one command, or with none if args is nil, and returns the reply.
func (e *testEngine) applyOne(h Header, db int, args [][]byte) string {
	e.t.Helper()
	b := Batch{Replies: &e.out}
	if args != nil {
		addTo(&b, db, args)
	}
	e.index++
	if err := e.Apply(e.index, 1, b.Seal(h), &b); err != nil {
		e.t.Fatal(err)
	}
	return e.out.take()
}

// One twin applies every write. The other tries each as a read first, and applies only those that Try does not answer. With a
// running clock it applies all of them, because a logged write also removes the expired fields that a read only skips.
func TestTriedWritesMatchLoggedOnes(t *testing.T) {
	for seed, clockRuns := range []bool{false, false, true} {
		w := newTwins(t, uint64(seed), []int{8, 100, 8}[seed])
		w.g.latest = seed > 0
		answered := map[string]bool{}
		for i := range long.Shrink(long.Or(100_000, 4_000), 1_500) {
			args, db := byteArgs(w.g.command()...), w.g.db()
			desc := command.Lookup(args[0]).Resolve(args)
			if desc == command.Exec() { // a session tries no transaction with watched keys
				_, n, rest, _ := command.OpenExec(args)
				args = append(command.BeginExec(command.Guard{}, n), rest...)
			}
			if desc.Flags&command.Write == 0 {
				continue
			}
			if clockRuns {
				w.g.clock += int64(w.g.r.IntN(5))
			}
			h := Header{Clock: w.g.clock, Seed: w.g.r.Uint64(), Level: keyspace.NewestLevel}
			outcome, got := w.troubled.try(h, db, args)
			want := w.plain.applyOne(h, db, args)
			switch {
			case outcome != Answered:
				got = w.troubled.applyOne(h, db, args)
			case clockRuns:
				w.troubled.applyOne(h, db, args)
			default:
				w.troubled.applyOne(h, db, nil)
			}
			if outcome == Answered {
				answered[desc.Name] = true
			}
			if got != want {
				t.Fatalf("%.200q with outcome %d: got %.200q, want %.200q", args, outcome, got, want)
			}
			if i%2000 == 0 {
				w.compare("tried writes")
			}
		}
		w.compare("all tried writes")
		if len(answered) < 25 {
			t.Errorf("Try has answered %d kinds of commands, want at least 25", len(answered))
		}
		w.plain.close()
		w.troubled.close()
	}
}

// A script that reaches a limit within the reply of a tried write is not taken for a bug.
func TestScriptIsStoppedInATriedWrite(t *testing.T) {
	defer panics.Tolerate()() // otherwise the panic is passed on, and the script recovers it
	var log strings.Builder
	o := testOptions(vfs.NewMem())
	o.Logger = slog.New(slog.NewTextHandler(&log, nil))
	opened, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	e := &testEngine{Engine: opened, t: t, clock: 1_000_000}
	defer e.close()
	e.do("PFADD", "sketch", "a")
	e.do("PFDEBUG", "TODENSE", "sketch")
	e.do("SET", "long", strings.Repeat("v", 30_000))
	for _, call := range []string{"'PFDEBUG', 'GETREG', 'sketch'", "'GETEX', 'long'"} {
		args := limitedScript("local kept = {} for i = 1, 1000 do kept[i] = redis.call(" + call + ") end")
		r := e.NewReader()
		r.Begin(e.clock, 1)
		outcome, err := r.Try(command.Lookup(args[0]), 0, args, &e.out)
		r.End()
		if err != nil || outcome == Answered {
			t.Errorf("%s: got the outcome %v, the reply %.80q and the error %v, want a rerun", call, outcome, e.out.take(), err)
		}
		if strings.Contains(log.String(), "panic") {
			t.Errorf("%s: the log has %.200s", call, log.String())
		}
		log.Reset()
	}
}
