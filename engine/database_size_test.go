package engine

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value/collection"
)

// countedSizes returns the sizes of the databases, after counting those that have not been counted since e was opened.
func (e *testEngine) countedSizes() (bytes []int64) {
	e.t.Helper()
	for db, s := range e.Keys().DatabaseSizes() {
		if s.Accuracy != front.Counted {
			if err := e.Keys().MeasureDatabase(db, front.Counted, func() bool { return true }); err != nil {
				e.t.Fatal(err)
			}
		}
		bytes = append(bytes, e.Keys().DatabaseSize(db).Bytes)
	}
	return bytes
}

// TestSizesStayExactWhenNodesAreRemovedUnread checks that the tracked size of a database equals a fresh count after cold collections are
// trimmed, copied, moved and deleted without reading their nodes. It covers the current feature level, and an earlier one that stores
// estimated sizes. shard.crash makes the comparison.
func TestSizesStayExactWhenNodesAreRemovedUnread(t *testing.T) {
	const elements, estimatingLevel = 400, 5
	for _, c := range []struct {
		add        func(i int, element string) []string
		trim, more []string
	}{
		{func(_ int, e string) []string { return []string{"RPUSH", "k", e} }, []string{"LTRIM", "k", "100", "-1"}, []string{"LPOP", "k", "10"}},
		{func(i int, e string) []string { return []string{"XADD", "k", fmt.Sprint(i + 1), "f", e} }, []string{"XTRIM", "k", "MAXLEN", "300"}, []string{"XTRIM", "k", "MAXLEN", "200"}},
		{func(i int, e string) []string { return []string{"ZADD", "k", fmt.Sprint(i), e} }, []string{"ZREMRANGEBYRANK", "k", "0", "380"}, []string{"ZPOPMIN", "k", "10"}},
	} {
		for _, level := range []uint8{estimatingLevel, FeatureLevel} {
			s, r := newShard(t, fmt.Sprint(c.trim[0], " at level ", level)), rand.New(rand.NewPCG(1, 2))
			step := func(level uint8, db int, words ...string) {
				if got := s.atLevel(level, 1, db, words...); got[0] == '-' {
					t.Fatalf("%q: %s", words, got)
				}
				s.commit()
				s.crash(r)
			}
			for db := range 2 { // an empty database has size 0, whatever has been tracked
				s.atLevel(level, 1, db, "SET", "other", "1")
			}
			for i := range elements {
				s.atLevel(level, 1, 0, c.add(i, fmt.Sprint(i, strings.Repeat("e", max(20000-200*i, 1100))))...)
			}
			step(level, 0, "PERSIST", "k")
			step(level, 0, c.trim...)
			step(level, 0, "COPY", "k", "copy")
			step(level, 0, "MOVE", "k", "1")
			step(FeatureLevel, 1, c.more...)
			err := s.Keys().Each(func(_ *keyspace.Tx, db int, key []byte, x keyspace.Entry) error {
				if db == 1 && string(key) == "k" && collection.SizeIsEstimate(x.Value) {
					t.Errorf("%s: the size in the root is still an estimate", s.name)
				}
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
			step(FeatureLevel, 0, "DEL", "copy")
			step(FeatureLevel, 1, "DEL", "k")
			if got, want := s.countedSizes(), front.DataBytes(len("other"), 1, 0); !slices.Equal(got, []int64{want, want}) {
				t.Errorf("%s: the sizes are %v, want %d", s.name, got, want)
			}
			s.close()
		}
	}
}

// TestHugeCollectionWithEstimatedSizeIsCountedInTheBackground checks that changing a huge collection whose stored size is an estimate
// does not read all its nodes. Its database's size becomes an estimate, and is exact again after the next checkpoint and count.
func TestHugeCollectionWithEstimatedSizeIsCountedInTheBackground(t *testing.T) {
	const estimatingLevel = 5
	s := newShard(t, "shard")
	defer func() { s.close() }()
	s.atLevel(estimatingLevel, 1, 0, "SET", "other", "1")
	for i := range collection.MaxCountedNodes + 300 {
		s.atLevel(estimatingLevel, 1, 0, "RPUSH", "k", strings.Repeat("e", max(20000-200*i, 4000)))
	}
	s.atLevel(estimatingLevel, 1, 0, "LTRIM", "k", "100", "-1")
	s.commit()
	s.atLevel(FeatureLevel, 1, 0, "LPOP", "k", "10")
	s.atLevel(FeatureLevel, 1, 0, "DEL", "k")
	s.countedSizes()
	if got := s.Keys().DatabaseSize(0); got.Accuracy != front.Extrapolated {
		t.Errorf("before the next checkpoint, the size is %+v, want an estimate", got)
	}
	s.commit()
	s.countedSizes()
	if got, want := s.Keys().DatabaseSize(0), front.DataBytes(len("other"), 1, 0); got.Accuracy != front.Counted || got.Bytes != want {
		t.Errorf("the size is %+v, want a count of %d bytes", got, want)
	}
}

// TestEvictionIsOrderedWithSettings checks that an eviction that was chosen under outdated database settings deletes nothing, that a
// delayed older revision of the settings is ignored, and that the settings survive a restart.
func TestEvictionIsOrderedWithSettings(t *testing.T) {
	s := newShard(t, "shard")
	defer func() { s.close() }()
	revision := func(n uint64, maxBytes int64) keyspace.DatabaseSettings {
		return keyspace.DatabaseSettings{List: []keyspace.DatabaseSetting{{Revision: n, MaxBytes: maxBytes}}, DefaultEvicts: true}
	}
	s.atLevel(0, 1, 0, "SET", "k", "v")
	s.at(1, 0, command.DatabaseSettingsArgs(revision(2, 1000)))
	s.at(1, 0, command.DatabaseSettingsArgs(revision(1, 10))) // delayed
	s.commit()
	s.crash(rand.New(rand.NewPCG(1, 2)))
	if got, want := s.Keys().DatabaseLimit(0), (keyspace.DatabaseLimit{Whole: 1000, Bytes: 1000, Evicts: true}); got != want {
		t.Errorf("the limit is %+v, want %+v", got, want)
	}
	for _, c := range []struct {
		chosenUnder keyspace.DatabaseSettings
		want        string
	}{{keyspace.DatabaseSettings{}, ":0"}, {revision(1, 10), ":0"}, {revision(2, 1000), ":1"}} {
		if got := s.at(1, 0, append(command.FencedEvictArgs(false, c.chosenUnder), []byte("k"))); got != c.want {
			t.Errorf("chosen under %v: got %s, want %s", c.chosenUnder, got, c.want)
		}
	}
}
