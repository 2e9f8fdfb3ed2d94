package raftfsm

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/crashtest"
	"github.com/larder-db/larder/internal/test/long"
)

// setKey commits a SET on a node with a real engine.
func setKey(t *testing.T, n *node, key string) {
	t.Helper()
	b := &engine.Batch{Replies: discardReplies{}}
	b.AddWrite(command.Lookup([]byte("SET")), 0, [][]byte{[]byte("SET"), []byte(key), []byte("x")})
	result := make(chan error, 1)
	n.group.Propose(&Proposal{Batch: b, Done: func(_ *Proposal, err error) { result <- err }})
	if err := <-result; err != nil {
		t.Fatal(err)
	}
}

// TestCrashDuringFirstStartIsRecoverable crashes before each file operation of a first start. The next start must
// succeed and keep the acknowledged write.
func TestCrashDuringFirstStartIsRecoverable(t *testing.T) {
	type known struct {
		stored uint64 // the state's digest once a write was acknowledged
		stable map[string][]byte
	}
	disk, stable := vfs.NewCrashableMem(), NewMemoryStable()
	var stored atomic.Uint64
	fs, crashes := crashtest.Watch(disk, func() known {
		stable.mu.Lock()
		defer stable.mu.Unlock()
		return known{stored.Load(), maps.Clone(stable.mu.records)}
	})
	start := func(fs vfs.FS, stable *MemoryStable) (*replicaStorage, *node) {
		f, err := openStorage(fs, func(err error) { t.Error(err) })
		if err != nil {
			t.Fatal(err)
		}
		n := newNode(t, "a")
		f.attach(n)
		n.opts.Stable = stable.Group(7)
		return f, n.open().ready()
	}
	f, n := start(fs, stable)
	setKey(t, n, "first")
	stored.Store(digest(t, f.engine))
	n.close()
	f.close(t)

	all := crashes.All()
	if len(all) < 100 {
		t.Fatalf("only %d crashes", len(all))
	}
	for i := 0; i < len(all); i += long.Shrink(1, 11) * long.RaceFactor {
		c := all[i]
		left := NewMemoryStable()
		left.mu.records = c.Before.stable
		f, n := start(c.FS, left)
		if sum := digest(t, f.engine); c.Before.stored != 0 && sum != c.Before.stored {
			t.Errorf("%s: the acknowledged write is lost", c.What)
		}
		setKey(t, n, "next")
		n.close()
		f.close(t)
	}
	t.Logf("%d crashes", len(all))
}

// TestStableFileCreationIsAtomic checks that OpenStable replaces a partially written temporary file left by a crash.
func TestStableFileCreationIsAtomic(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "stable")
	f, err := OpenStable(path)
	must(t, err)
	must(t, f.Close())
	whole, err := os.ReadFile(path)
	must(t, err)
	const block = 1024
	for at := 0; at <= len(whole); at += block {
		for i, rest := range [][]byte{nil, make([]byte, len(whole)-at)} {
			path := filepath.Join(dir, fmt.Sprintf("%d-%d", at, i))
			must(t, os.WriteFile(path+".new", append(bytes.Clone(whole[:at]), rest...), 0o600))
			f, err := OpenStable(path)
			must(t, err)
			must(t, f.Group(1).SetUint64(keyCurrentTerm, 5))
			must(t, f.Close())
			if _, err := os.Stat(path + ".new"); !errors.Is(err, os.ErrNotExist) {
				t.Fatalf("%d: %v", at, err)
			}
		}
	}
}
