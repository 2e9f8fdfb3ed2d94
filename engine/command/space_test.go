package command

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
)

// space is our side's keyspace in a differential test: a real keyspace over an in-memory store, used by one goroutine.
type space struct {
	t    testing.TB
	keys *keyspace.Keyspace
	tx   keyspace.Tx
	seed uint64
	at   uint64 // index of the last checkpoint

	level uint8 // the entries' feature level (keyspace.Tx.Level), or 0 for the newest
}

func newSpace(t testing.TB) *space {
	t.Helper()
	st, err := store.Open(store.Options{FS: vfs.NewMem(), Dir: "store"})
	if err != nil {
		t.Fatal(err)
	}
	s := &space{t: t}
	s.keys, err = keyspace.Open(keyspace.Options{Store: st, Random: s.random})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.keys.Close(); err != nil {
			t.Error(err)
		}
		if err := st.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// random returns a hashed counter, because transactions with adjacent seeds would draw similar numbers.
func (s *space) random() uint64 {
	s.seed++
	return xxh3.HashSeed(nil, s.seed)
}

// write runs do in a writing transaction.
func (s *space) write(now int64, db int, do func(tx *keyspace.Tx)) {
	s.run(keyspace.Writing, now, db, do)
}

// read runs do in a reading transaction. If that finds a cold or expired key, do runs again like a read in a batch.
func (s *space) read(now int64, db int, do func(tx *keyspace.Tx)) {
	s.run(keyspace.Reading, now, db, do)
	if s.tx.Cold() || s.tx.Due() {
		s.run(keyspace.Riding, now, db, do)
	}
}

// detached runs do as a long read of the given keys, or of all keys.
func (s *space) detached(now int64, db int, keys []keyspace.Key, all bool, do func(tx *keyspace.Tx)) {
	due, err := s.keys.DetachWith(keyspace.DetachOptions{Keys: keys, ListsKeys: all, DB: db, Now: now, Seed: s.random()}, do)
	if err != nil {
		s.t.Fatal(err)
	}
	if due {
		s.run(keyspace.Riding, now, db, do)
	}
}

// makeCold makes every key cold, by taking a checkpoint and dropping the front.
func (s *space) makeCold() {
	c, err := s.keys.BeginCheckpoint()
	if err == nil {
		s.at++
		err = c.Commit(s.at, 1, nil, 0)
	}
	if err == nil {
		err = s.keys.Reload(func() error { return nil })
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *space) run(mode keyspace.Mode, now int64, db int, do func(tx *keyspace.Tx)) {
	if mode == keyspace.Reading { // fills may be in flight, as in the engine
		s.keys.RLock()
		defer s.keys.RUnlock()
	} else {
		s.keys.Lock()
		defer s.keys.Unlock()
	}
	s.tx.Begin(s.keys, mode, db, now, s.random())
	if s.level > 0 {
		s.tx.SetLevel(s.level)
	}
	do(&s.tx)
	if err := s.tx.Err(); err != nil {
		s.t.Fatal(err)
	}
}
