package raftfsm

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// openWithLargeEntries returns a node on a real log, which has applied the returned commands of 1 MiB each.
func openWithLargeEntries(t *testing.T) (n *node, commands []string) {
	files, err := openStorage(vfs.NewMem(), func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { files.close(t) })
	n = newNode(t, "a")
	n.opts.Log = files.aof.Shard(7)
	n.open().ready()
	t.Cleanup(func() { n.close() })
	for i := range 20 {
		commands = append(commands, fmt.Sprint(i, strings.Repeat("x", 1<<20))) // it is small on disk
		if err := n.propose(commands[i]).wait(t); err != nil {
			t.Fatal(err)
		}
	}
	return n, commands
}

// readRequest reads the whole log after its first entry, as Raft does for a follower that lags.
func readRequest(t *testing.T, s *logStore) *raft.AppendEntriesRequest {
	t.Helper()
	q := &raft.AppendEntriesRequest{PrevLogEntry: 1}
	for index := uint64(2); index <= s.lastAtOpen; index++ {
		l := new(raft.Log)
		if err := s.GetLog(index, l); err != nil {
			t.Fatal(err)
		}
		q.Entries = append(q.Entries, l)
	}
	return q
}

func runningLogStore(t *testing.T, o *Options) *logStore {
	t.Helper()
	s := newIdleInstance(t, *o).store
	s.readAhead.limit = 4 << 20
	s.readAhead.running.Store(true)
	return s
}

func TestEntriesForFollowersAreLoadedInParts(t *testing.T) {
	n, commands := openWithLargeEntries(t)
	s := runningLogStore(t, &n.group.opts)
	q := readRequest(t, s)
	if size := totalEntryBytes(q.Entries); size > maxEagerBytes {
		t.Fatalf("Raft's request holds %d bytes, want at most %d", size, maxEagerBytes)
	}
	loaded, sent, next := 0, 0, uint64(2)
	load := func(l *raft.Log) (*raft.Log, error) { loaded++; return s.load(l) }
	err := sendParts(q, new(raft.AppendEntriesResponse), load, func() bool { return true },
		func(part *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
			if loaded-sent > 4 || part.PrevLogEntry != next-1 {
				t.Errorf("a part follows entry %d with %d entries loaded, want entry %d and at most 4", part.PrevLogEntry, loaded-sent, next-1)
			}
			for _, l := range part.Entries {
				if next++; l.Type == raft.LogCommand {
					if !strings.Contains(string(l.Data), commands[sent]) || len(l.Extensions) > 0 {
						t.Errorf("entry %d does not hold command %d", l.Index, sent)
					}
					sent++
				}
			}
			a.Success = true
			return nil
		})
	if err != nil || sent != len(commands) {
		t.Errorf("sent %d commands, want %d: %v", sent, len(commands), err)
	}
}

func TestReplayLoadsEntriesBeyondTheReadAhead(t *testing.T) {
	n, commands := openWithLargeEntries(t)
	log := n.close().opts.Log
	n.resetProcess()
	n.opts.Log, n.opts.ReadAhead = log, 1
	n.open().ready()
	if got := n.engine.commands(); !slices.Equal(got, commands) {
		t.Errorf("the replay applied %d commands, which differ from the %d proposed ones", len(got), len(commands))
	}

	stalled := n.group.opts
	stalled.Engine = openFakeEngine(&fakeDisk{})
	const maxQueued = 2 << 20 // a quarter of the limit, and the entry that exceeds it
	if size := totalEntryBytes(readRequest(t, runningLogStore(t, &stalled)).Entries); size > maxQueued {
		t.Errorf("Raft queues %d bytes for an FSM that makes no progress, want at most %d", size, maxQueued)
	}
}

// damagedLog is a log whose entries have readable headers, but no readable data.
type damagedLog struct{ Log }

var errDamagedEntry = errors.New("damaged entry")

func (damagedLog) GetLog(uint64, *raft.Log) error { return errDamagedEntry }

func (l damagedLog) GetSmallLog(index uint64, maxSize int, to *raft.Log) (bool, error) {
	return l.Log.GetSmallLog(index, maxSize, to)
}

// TestUnreadablePlaceholderFailsTheNextRead checks that GetLog reports an entry that failed to load. Otherwise Raft
// would retry the entry forever instead of sending a snapshot.
func TestUnreadablePlaceholderFailsTheNextRead(t *testing.T) {
	n, _ := openWithLargeEntries(t)
	o := n.group.opts
	o.Log = damagedLog{o.Log}
	s := runningLogStore(t, &o)
	entries := readRequest(t, s).Entries
	last := entries[len(entries)-1]
	if _, err := s.load(last); !errors.Is(err, errDamagedEntry) {
		t.Fatalf("load returned %v, want %v", err, errDamagedEntry)
	}
	if err := s.GetLog(last.Index, new(raft.Log)); !errors.Is(err, errDamagedEntry) {
		t.Errorf("GetLog returned %v, want %v", err, errDamagedEntry)
	}
}
