package raftfsm

import (
	"errors"
	"sync"
	"testing"

	"github.com/hashicorp/raft"
)

// TestReplayPrefetcherReturnsCurrentEntries checks that a sequential reader gets a large share of its entries from the
// prefetcher, and never a damaged entry or one from before invalidate.
func TestReplayPrefetcherReturnsCurrentEntries(t *testing.T) {
	var running sync.WaitGroup
	term, ahead := uint64(1), 0
	r := replayPrefetcher{lastAtOpen: 1000, spawn: running.Go, read: func(index uint64, l *raft.Log) error {
		if index == 700 {
			return errors.New("damaged")
		}
		*l = raft.Log{Index: index, Term: term, Data: make([]byte, index)}
		return nil
	}}
	for i := uint64(1); i <= 1000; i++ {
		if i == 500 {
			running.Wait()
			term = 2
			r.invalidate()
		}
		var l raft.Log
		switch found := r.get(i, &l); {
		case !found:
			continue
		case l.Index != i || l.Term != term || len(l.Data) != int(i) || i == 700:
			t.Fatalf("entry %d of term %d is read as entry %d of term %d with %d bytes", i, term, l.Index, l.Term, len(l.Data))
		}
		ahead++
	}
	running.Wait()
	if ahead < 400 {
		t.Errorf("%d of 1000 entries were prefetched, want at least 400", ahead)
	}
}

// TestReplayPrefetcherSupportsConcurrentReaders reads the same entries from several goroutines, as for lagging
// followers. No reader may get a partial entry.
func TestReplayPrefetcherSupportsConcurrentReaders(t *testing.T) {
	const last = 2000
	var reading, asking sync.WaitGroup
	r := &replayPrefetcher{lastAtOpen: last, spawn: reading.Go, read: func(index uint64, l *raft.Log) error {
		*l = raft.Log{Index: index, Term: index, Data: []byte("entry")}
		return nil
	}}
	for range 4 {
		asking.Go(func() {
			for index := uint64(1); index <= last; index++ {
				var l raft.Log
				if r.get(index, &l) && (l.Index != index || l.Term != index || string(l.Data) != "entry") {
					t.Errorf("entry %d is %+v", index, l)
				}
			}
		})
	}
	asking.Wait()
	reading.Wait()
}
