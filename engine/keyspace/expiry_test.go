package keyspace

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
)

// setMany sets the keys k<from> to k<to-1>.
func (h *testKeyspace) setMany(db, from, to int, expire func(i int) int64) {
	h.t.Helper()
	h.write(func(tx *Tx) {
		for i := from; i < to; i++ {
			tx.Put(db, fmt.Append(nil, "k", i), Entry{Kind: value.String, Value: make([]byte, 20), Expire: expire(i)})
		}
	})
}

func noTTL(int) int64 { return 0 }

// expireBatch deletes the keys that one search finds, and returns their number.
func (h *testKeyspace) expireBatch(limit int) (n int, more bool) {
	h.t.Helper()
	keys, more, err := h.FindExpired(h.now, limit, 1<<16, func() {})
	if err != nil {
		h.t.Fatal(err)
	}
	h.write(func(tx *Tx) {
		for _, k := range keys {
			tx.Expire(k.DB, k.Key)
		}
	})
	return len(keys), more
}

func (h *testKeyspace) indexRecords() int {
	h.t.Helper()
	records, err := h.store.Due(1<<60, store.DueKey{}, 1<<20)
	if err != nil {
		h.t.Fatal(err)
	}
	return len(records)
}

// Every search makes full progress, however often checkpoints come between them.
func TestExpiryContinuesAcrossCheckpoints(t *testing.T) {
	const keys, limit = 2000, 100
	h := open(t, vfs.NewMem())
	defer h.close()
	h.setMany(0, 0, keys, func(i int) int64 { return int64(2000 + i/7) })
	h.checkpoint()
	h.evictAll()
	h.now = 5000
	for batch := range keys / limit {
		if n, more := h.expireBatch(limit); n != limit || !more {
			t.Fatalf("search %d found %d keys (more: %t), want %d", batch, n, more, limit)
		}
		if b := h.ExpiryBacklog(h.now); b.Lag.Milliseconds() != h.now-int64(2000+((batch+1)*limit-1)/7) {
			t.Fatalf("the backlog after search %d is %+v", batch, b)
		}
		h.set(fmt.Sprint("later", batch), "v", 9000)
		h.checkpoint()
	}
	if n, more := h.expireBatch(limit); n != 0 || more || h.ExpiryBacklog(h.now) != (ExpiryBacklog{}) {
		t.Errorf("the last search found %d keys (more: %t)", n, more)
	}
	if got := h.indexRecords(); got != keys/limit {
		t.Errorf("the index has %d records, want %d", got, keys/limit)
	}
}

// A checkpoint can add a record behind the cursor, and a deletion can fail. The key is found in both cases.
func TestExpiryFindsKeysBehindItsCursor(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.set("dirty", "v", 2000)
	h.now = 5000
	if _, _, err := h.FindExpired(h.now, 10, 0, func() {}); err != nil { // without a search of the front
		t.Fatal(err)
	}
	for range 3 {
		h.checkpoint()
		h.evictAll()
		if keys, err := h.Due(h.now, 10, 0); len(keys) != 1 || err != nil {
			t.Fatalf("found %v (%v), want the expired key", keys, err)
		}
	}
	h.Survey(h.now+2*surveyDelay, 1) // as a follower, which deletes nothing
	h.checkpoint()
	if n, _ := h.expireBatch(10); n != 1 {
		t.Errorf("found %d keys after a survey, want 1", n)
	}
}

// The index has one record per key, although no deadline passes.
func TestExpiryIndexFollowsTheKeys(t *testing.T) {
	const keys = 600
	h := open(t, vfs.NewMem())
	defer h.close()
	for round := range int64(4) {
		h.setMany(0, 0, keys, func(i int) int64 { return 1e9 + round*int64(i%2) }) // half of the deadlines stay
		h.checkpoint()
		if round%2 == 0 {
			h.evictAll()
		}
		if got := h.indexRecords(); got != keys {
			t.Fatalf("round %d: the index has %d records, want %d", round, got, keys)
		}
	}
	h.setMany(0, 0, keys/3, noTTL)
	h.setMany(0, 0, keys/6, func(i int) int64 { return 1e9 + 3*int64(i%2) }) // back to the stored deadline
	for i := keys / 3; i < keys/2; i++ {
		h.del(fmt.Sprint("k", i))
	}
	h.checkpoint()
	if got, want := h.indexRecords(), int(h.Stats().Timed[0]); got != want {
		t.Errorf("the index has %d records for %d keys with a TTL", got, want)
	}
}

// A follower trims the records that no deletion of a key removes.
func TestSurveyTrimsTheIndex(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.setMany(0, 0, 50, func(int) int64 { return 2000 })
	h.checkpoint()
	h.write(func(tx *Tx) { tx.Flush(0) })
	h.Survey(3000+surveyDelay, 1)
	h.checkpoint()
	if got := h.indexRecords(); got != 0 {
		t.Errorf("the index has %d records, want none", got)
	}
}

func TestExpirySkipsPagesWithoutDueKeys(t *testing.T) {
	const first, later = 1 << 50, 1 << 51
	h := open(t, vfs.NewMem())
	defer h.close()
	put := func(n int, expire int64) {
		h.write(func(tx *Tx) {
			for i := range n {
				tx.Put(0, fmt.Append(nil, "k", i), Entry{Kind: value.String, Value: []byte("v"), Expire: expire})
			}
		})
	}
	pass := func() (keys []Key, steps int) {
		for more := true; more; steps++ {
			keys, more = h.findDueResident(0, first+1, keys)
		}
		return keys, steps
	}
	put(20_000, first)
	put(20_000, later)
	pass() // renews the bounds of the segments
	pass() // and those of the pages
	if keys, steps := pass(); len(keys) != 0 || steps != 1 {
		t.Errorf("found %d keys in %d steps, want none in one step", len(keys), steps)
	}
	put(100, first)
	if keys, _ := pass(); len(keys) != 100 {
		t.Errorf("found %d keys, want the 100 with an earlier deadline", len(keys))
	}
}
