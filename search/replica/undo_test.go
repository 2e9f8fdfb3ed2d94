package replica

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/search/budget"
)

// An undo that waits for a checkpoint lets the indexer read the writes of the stopped script. No query may see them.
func TestQueriesSeeNoStoppedScript(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, 1)
		s.engine.SetHistory(func(from, to uint64, apply func(index, term uint64, entry []byte) error) (err error) {
			for index := from + 1; index <= to && err == nil; index++ {
				err = apply(index, 1, s.log[index-1])
			}
			return err
		})
		s.do("HSET", "doc", "t", "kept")
		s.create("i SCHEMA t TAG")
		s.wantTotal("i", "@t:{kept}", 1)

		checkpoint, err := s.engine.BeginCheckpoint()
		s.must(err)
		commit, index := make(chan struct{}), uint64(len(s.log))
		checkpoint.Pace = func() { <-commit }
		var others sync.WaitGroup
		others.Go(func() {
			if err := checkpoint.Commit(index, 1, nil, 0); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()

		call := toArgs("EVAL", "redis.call('HSET', 'doc', 't', 'undone') while true do end", "0")
		_, script := command.LoggedScriptWithBudget(command.Lookup(call[0]), call, nil, 0, "", 1e5, 1<<20)
		others.Go(func() {
			if got := s.apply(0, script); !strings.Contains(got, "its writes were undone") {
				t.Errorf("the script has returned %q", got)
			}
		})
		time.Sleep(time.Second) // for the indexer

		for text, want := range map[string]int{"@t:{kept}": 1, "@t:{undone}": 0} {
			others.Go(func() {
				if hits, _, err := s.search("i", Query{Text: text, Limit: -1}, nil); len(hits) != want || err != nil {
					t.Errorf("%s: got %d hits and the error %v, want %d hits", text, len(hits), err, want)
				}
			})
		}
		b := budget.New(nil, time.Now().Add(time.Second), nil)
		if _, err := s.replica.Search("i", &Query{Text: "*"}, nil, func() int64 { return s.clock }, b); !errors.Is(err, budget.ErrTimeout) {
			t.Errorf("a search with a timeout has returned %v, want %v", err, budget.ErrTimeout)
		}
		synctest.Wait()
		close(commit)
		others.Wait()
	})
}
