package engine

import (
	"fmt"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/long"
)

// run returns a random pipeline of reads.
func (g *generator) run() (run []Call) {
	for len(run) < 2+g.r.IntN(20) {
		key := g.key()
		words := [][]string{{"GET", key}, {"STRLEN", key}, {"EXISTS", key, g.key()}, {"MGET", key, g.key(), g.key()}, {"PTTL", key}}[g.r.IntN(5)]
		if i := g.number(4); g.r.IntN(2) == 0 {
			words = [][]string{
				{"HGET", "hash" + i, g.member()}, {"SISMEMBER", "set" + i, g.member()}, {"ZSCORE", "zset" + i, g.member()},
				{"LINDEX", "list" + i, g.number(900)}, {"HMGET", "hash" + i, g.member(), g.member()}, {"HGET", "set" + i, g.member()},
				{"ZRANK", "zset" + i, g.member()}, {"HLEN", "hash" + i}, {"SISMEMBER", "other" + i, g.number(200)},
			}[g.r.IntN(9)]
		}
		args := byteArgs(words...)
		run = append(run, Call{Descriptor: command.Lookup(args[0]), DB: g.r.IntN(2), Args: args})
		if n := len(run); n > 1 && g.r.IntN(4) == 0 { // repeat the previous key
			run[n-1].DB, run[n-1].Args[1] = run[n-2].DB, run[n-2].Args[1]
		}
	}
	return run
}

// readReplies returns the replies to a pipeline. The reply is empty if a read cannot be answered immediately.
func (w *twins) readReplies(r *Reader, run []Call, out *script) (replies []string) {
	for _, c := range run {
		outcome, err := r.Do(c.Descriptor, c.DB, c.Args, out)
		if err != nil {
			w.t.Fatal(err)
		}
		reply := out.take()
		if outcome != Answered {
			reply = ""
		}
		replies = append(replies, reply)
	}
	return replies
}

// TestLookaheadDoesNotChangeReplies checks that a reader that looks up a pipeline's keys in advance (Expect and Approach)
// gives the same replies as one that does not, while keys change, expire and migrate. Some announced reads never arrive,
// or their argument buffers are reused.
func TestLookaheadDoesNotChangeReplies(t *testing.T) {
	for seed := range long.Shrink[uint64](2, 1) {
		w := newTwins(t, seed+200, []int{3000, 800}[seed])
		if seed > 0 {
			w.trip = &roundTrip{}
		}
		for range 150 {
			w.apply()
		}
		ahead := w.plain.NewReader()
		answered, e := 0, w.plain
		for i := range long.Or(150, 60) / long.RaceFactor {
			for range w.g.r.IntN(8) {
				w.apply()
			}
			if i%20 == 19 {
				w.trouble()
				e = []*testEngine{w.plain, w.troubled}[i/20%2]
				ahead = e.NewReader()
			}
			run := w.g.run()
			ahead.Begin(w.g.clock, 1)
			for _, c := range run {
				ahead.Expect(c.Descriptor, c.DB, c.Args)
			}
			ahead.Approach()
			if w.g.r.IntN(3) == 0 { // the client's next requests overwrite the argument buffers
				for i, c := range w.g.run() {
					if i < len(run) && len(c.Args) > 1 {
						copy(run[i].Args[1], c.Args[1])
					}
				}
			}
			if w.g.r.IntN(3) == 0 {
				ahead.End()
				w.apply()
				ahead.Begin(w.g.clock, 1)
			}
			if w.g.r.IntN(3) == 0 {
				run = run[w.g.r.IntN(len(run)):]
			}
			got := w.readReplies(ahead, run, &e.out)
			ahead.End()
			plain := e.NewReader()
			plain.Begin(w.g.clock, 1)
			want := w.readReplies(plain, run, &e.out)
			plain.End()
			for i := range want {
				if got[i] != "" && want[i] != "" {
					answered++
					if got[i] != want[i] {
						t.Fatalf("%.200q: %.200q, want %.200q", fmt.Sprintf("%s", run[i].Args), got[i], want[i])
					}
				}
			}
		}
		if answered < long.Or(200, 80)/long.RaceFactor {
			t.Errorf("only %d reads were answered", answered)
		}
		w.plain.close()
		w.troubled.close()
	}
}
