package coldkeys

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
)

// setTest is a Set whose fetches the test ends, and a keyspace in which one key is cold.
type setTest struct {
	Set[string]
	keys    *keyspace.Keyspace
	started []startedFetch
	resumed []string
}

type startedFetch struct {
	keys    int
	options keyspace.FetchOptions
	done    func(error)
}

var coldKey = []byte("k")

func newSetTest(t *testing.T) *setTest {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	e, err := engine.Open(engine.Options{Store: store.Options{Dir: t.TempDir()}, Random: func() uint64 { return 1 }})
	must(err)
	t.Cleanup(func() { must(e.Close()) })
	var b engine.Batch
	b.AddWrite(command.Lookup([]byte("SET")), 0, [][]byte{[]byte("SET"), coldKey, []byte("v")})
	must(e.Apply(1, 1, b.Seal(engine.Header{Clock: 1}), nil))
	checkpoint, err := e.BeginCheckpoint()
	must(err)
	must(checkpoint.Commit(1, 1, nil, 0))
	must(e.Reload(func(_, _ uint64, _ func(uint64, uint64, []byte) error) error { return nil }))
	x := &setTest{keys: e.Keys()}
	x.Set = NewSet(x, func(waiters []string, unreadable int) { x.resumed = append(x.resumed, fmt.Sprint(waiters, unreadable)) })
	return x
}

func (x *setTest) FetchWindow() int { return 100 }

func (x *setTest) StartFetch(set *keyspace.ColdSet, done func(error)) {
	x.StartFetchWith(set, keyspace.FetchOptions{}, done)
}

func (x *setTest) StartFetchWith(set *keyspace.ColdSet, o keyspace.FetchOptions, done func(error)) {
	x.started = append(x.started, startedFetch{set.Len(), o, done})
	*set = keyspace.ColdSet{}
}

// collect collects n keys.
func (x *setTest) collect(n int) *setTest {
	x.keys.RLock()
	defer x.keys.RUnlock()
	x.keys.CollectCold(x.Collect(), slices.Repeat([]keyspace.Key{{Key: coldKey}}, n))
	return x
}

// finish ends all fetches, and returns their sizes and priorities, and the waiters that they have resumed.
func (x *setTest) finish(err error) string {
	x.Start()
	text := ""
	for _, f := range x.started {
		text += fmt.Sprintf("%d:%t ", f.keys, f.options.Bulk)
		if f.done != nil {
			f.done(err)
		}
	}
	text += fmt.Sprint(x.resumed)
	x.started, x.resumed = nil, nil
	return text
}

func TestReadsShareFetches(t *testing.T) {
	x := newSetTest(t)
	for _, c := range []struct {
		name string
		run  func()
		err  error
		want string
	}{
		{"nothing", func() { x.collect(3).Drop(0) }, nil, "[]"},
		{"only later reads", func() { x.collect(3).Drop(2) }, nil, "2:false []"},
		{"small reads", func() { x.collect(1).Await("a"); x.collect(2).Share(); x.collect(3).Await("b") }, nil, "6:false [[a b] 0]"},
		{"a failure", func() { x.collect(2).Await("a") }, errors.New("damage"), "2:false [[a] 2]"},
		{"many batched keys", func() { x.collect(1).Await("a"); x.collect(40).Share(); x.collect(2).Await("b") }, nil, "1:false 40:true 2:false [[a] 0 [b] 0]"},
		{"a long pipeline", func() {
			x.collect(1).Await("a")
			f := x.collect(1).Await("b")
			x.collect(40).EndLookAhead(f)
		}, nil, "41:true 1:false [[b] 0 [a] 0]"},
		{"short pipelines", func() {
			for _, client := range []string{"a", "b", "c", "d"} {
				f := x.collect(1).Await(client)
				x.collect(29).EndLookAhead(f)
			}
		}, nil, "90:false 30:false [[a b c] 0 [d] 0]"},
	} {
		c.run()
		if got := x.finish(c.err); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestFetchIsAbandonedWithItsLastRead(t *testing.T) {
	x := newSetTest(t)
	var c Client
	c.Wait(x.collect(1).Await("a"))
	batched := x.collect(1).Share()
	x.Start()
	abandoned := x.started[0].options.Abandoned
	c.TimeOut()
	if c.Leave(); abandoned() {
		t.Error("the fetch is abandoned while a read in a batch waits for it")
	}
	if batched.Leave(); !abandoned() {
		t.Error("the fetch is not abandoned")
	}
	x.finish(nil)
	<-batched.Done()
}

func TestCloseEndsAllWaits(t *testing.T) {
	x := newSetTest(t)
	f := x.collect(1).Await("a")
	if got := x.Close(); !slices.Equal(got, []string{"a"}) || x.finish(nil) != "[]" {
		t.Errorf("got the waiters %q, want a, and no fetch", got)
	}
	<-f.Done()
}

func TestOnlyReadsBehindAllWritesAreRefused(t *testing.T) {
	var c Client
	c.NoteWrite(3)
	if c.Refuse(2) || c.RefusesWrites() || c.HasTimedOut() {
		t.Error("a read before a write is refused")
	}
	if !c.Refuse(3) || !c.RefusesWrites() || !c.HasTimedOut() {
		t.Error("a read behind all writes is not refused")
	}
}

func TestFailedFetchSuspendsLookingAhead(t *testing.T) {
	var c Client
	c.NoteUnreadable(2)
	if got := []bool{c.MayLookAhead(), c.MayLookAhead(), c.MayLookAhead()}; !slices.Equal(got, []bool{false, false, true}) {
		t.Errorf("got %v, want false, false and true", got)
	}
}
