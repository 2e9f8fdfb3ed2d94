package warmup

import (
	"bytes"
	"context"
	"encoding/hex"
	"io"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// A follower's front holds the keys that are written, and only those that its own clients read. A
// failover would then start with a cold front. Each follower therefore fetches the leader's hot key list, saves it in
// place of its own, and loads the listed keys, which are then the last to be dropped. It fetches the list once a
// minute, or less often if the list is long. If the leader has no list, the follower uses its own.

const (
	hotFetchRate       = 64 << 10 // average bytes per second that fetching lists may use
	maxFetchedHotBytes = 64 << 20 // a list of maxHotEntries is smaller
)

// leaderHotList is the state of a follower's copy of the leader's list.
type leaderHotList struct {
	loadedID    string        // hotFileID of the list that was loaded, or ""
	nextFetch   time.Duration // uptime of the next fetch
	frontResets uint64        // Keyspace.Anew at the time; it changes when a snapshot or a reload empties the front
}

// hotFileID identifies the content of a hot key file by its checksum.
func hotFileID(file []byte) string {
	return hex.EncodeToString(file[max(0, len(file)-hotChecksumLen):])
}

// loadLeaderHotList fetches, loads and saves the leader's hot key list if a fetch is due. It returns false if the
// leader's list is unavailable. Loading stops when more returns false.
func (sh *Shard) loadLeaderHotList(ctx context.Context, more func() bool) bool {
	l, keys := &sh.leaderList, sh.Engine.Keys()
	if resets := keys.Anew(); resets != l.frontResets {
		*l = leaderHotList{frontResets: resets}
	}
	if l.loadedID != "" && process.Uptime() < l.nextFetch {
		return true
	}
	file, err := sh.fetchHotFile(ctx, control.HotQuery{Known: l.loadedID})
	if err != nil {
		sh.log.Debug("cannot fetch the leader's hot key list", "shard", sh.ID, "error", err)
		return false
	}
	if len(file) == 0 {
		return l.loadedID != ""
	}
	done := false
	var list keyspace.HotList
	list, err = unsealFile(hotMagic, file)
	if err == nil {
		sh.loaded.Store(0)
		sh.total.Store(int64(list.Len()))
		done, err = keys.FollowHot(list, more, func(n int) { sh.loaded.Add(int64(n)) })
	}
	if err != nil {
		sh.log.Warn("cannot load the leader's hot keys", "shard", sh.ID, "error", err)
		return false
	}
	sh.writeHotFile(file)
	if l.loadedID = ""; done { // an incompletely loaded list is fetched again
		l.loadedID, l.nextFetch = hotFileID(file), process.Uptime()+time.Duration(len(file)/hotFetchRate)*time.Second
	}
	return true
}

// fetchHotFile fetches the leader's hot key file. The result is empty if the leader has none, or if its hotFileID
// equals q.Known.
func (sh *Shard) fetchHotFile(ctx context.Context, q control.HotQuery) ([]byte, error) {
	_, leader := sh.Group.Leader()
	if leader == "" {
		return nil, raftfsm.ErrNotLeader
	}
	ctx, cancel := context.WithTimeout(ctx, SaveInterval)
	defer cancel()
	var file hotFileBuffer
	err := sh.node.FetchHotFile(ctx, metadata.NodeID(leader), sh.ID, q, &file)
	return file.bytes, err
}

// hotFileBuffer is a buffer that rejects more than maxFetchedHotBytes.
type hotFileBuffer struct{ bytes []byte }

// Write implements io.Writer.
func (b *hotFileBuffer) Write(p []byte) (int, error) {
	if len(b.bytes)+len(p) > maxFetchedHotBytes {
		return 0, errBadHotList
	}
	b.bytes = append(b.bytes, p...)
	return len(p), nil
}

// OpenFile returns the shard's hot key file for a follower, or an empty one if the follower already has it. It fails
// unless this node leads the shard.
func (sh *Shard) OpenFile(ctx context.Context, q *control.HotQuery, shards int) (control.Snapshot, error) {
	if !sh.Group.CanRead() {
		return nil, raftfsm.ErrNotLeader
	}
	if q.Ages {
		return sh.openAges(ctx, shards)
	}
	file, err := readHotFile(sh.path)
	if err != nil {
		return nil, err
	}
	if hotFileID(file) == q.Known {
		file = nil
	}
	return hotFileSnapshot{file}, nil
}

// hotFileSnapshot implements control.Snapshot for sending a hot key file to a follower.
type hotFileSnapshot struct{ file []byte }

// Write implements control.Snapshot.
func (s hotFileSnapshot) Write(_ context.Context, to io.Writer) error {
	_, err := io.Copy(to, bytes.NewReader(s.file))
	return err
}

// WhenOver implements control.Snapshot. The file is in memory, so it never becomes invalid.
func (hotFileSnapshot) WhenOver(func()) (stop func()) { return func() {} }

// Close implements control.Snapshot.
func (hotFileSnapshot) Close() error { return nil }
