package node

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/governor"
)

// A restart preserves the data, but empties the front. A node therefore periodically saves a list of each shard's most
// used entries, and loads them in the background after a start. Correctness does not depend on the file: it is ignored
// if it is missing, corrupt or from another shard.
//
//	dir/hot-<n>  for shard n: hotMagic, a keyspace.HotList, and the CRC-32C of both (4 bytes, little-endian)

const (
	hotPrefix        = "hot-"
	hotMagic         = "larder hot keys 1\n"
	hotChecksumLen   = 4
	hotSaveInterval  = time.Minute
	hotStopTimeout   = 2 * time.Second // time limit for saving the lists at shutdown
	hotShare         = 0.25            // share of a front's entries that is listed
	maxHotEntries    = 4 << 20         // for all shards together: 32 MB
	maxHotFileBytes  = 1 << 30         // sanity limit when a file is read
	hotPrefixEntries = 1 << 16         // entries loaded individually if all data fits in memory; the rest loads faster by slot
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// warmup tracks the loading of a shard's hot keys, from its own list or from the leader's.
type warmup struct {
	loading    atomic.Bool    // the warm-up has not finished, so the front does not reflect which keys are hot
	lastSaved  hotListVersion // used only by saveOwnHotList
	leaderList leaderHotList  // used only by the jobHot job, and at shutdown
	total      atomic.Int64
	loaded     atomic.Int64
}

// hotListVersion identifies the state from which a hot key list was made: the time of the last key access and the
// applied index. If neither has changed, the list need not be saved again.
type hotListVersion struct {
	listed bool
	used   uint32
	index  uint64
}

// Warmup reports whether any shard is still warming up after the start, and how many of the total listed entries have
// been processed. On followers the counts later refer to the leaders' lists.
func (n *Node) Warmup() (running bool, loaded, total int64) {
	for _, sh := range n.Local() {
		running = running || sh.warmup.loading.Load()
		loaded += sh.warmup.loaded.Load()
		total += sh.warmup.total.Load()
	}
	return running, loaded, total
}

// hotFilePath returns the path of a shard's hot key list.
func (n *Node) hotFilePath(id uint32) string {
	return filepath.Join(n.config.Load().Dir, hotPrefix+strconv.FormatUint(uint64(id), 10))
}

// saveHotListsPeriodically calls NoteHot every hotSaveInterval until ctx ends.
func (n *Node) saveHotListsPeriodically(ctx context.Context) {
	for range Every(ctx, hotSaveInterval, nil) {
		n.NoteHot()
	}
}

// NoteHot starts a job for each shard that saves its hot key list. A leader lists its own hot keys. A follower fetches
// and loads the leader's list, and falls back to its own.
func (n *Node) NoteHot() {
	for _, sh := range n.Local() {
		sh.startJob(jobHot, func(ctx context.Context) {
			pace := n.newPace(governor.Warming)
			more := func() bool {
				pace()
				return ctx.Err() == nil
			}
			if sh.warmup.loading.Load() || sh.Engine.Behind() {
				return // the front does not reflect the hot keys yet
			}
			if sh.Group.CanRead() || !sh.loadLeaderHotList(ctx, more) {
				sh.saveOwnHotList(more)
			}
		})
	}
}

// saveOwnHotList saves a list of the hot keys in the shard's front, unless nothing has changed. It gives up if more
// returns false.
func (sh *Shard) saveOwnHotList(more func() bool) {
	now := hotListVersion{true, sh.Engine.Keys().LastUse(), sh.Engine.AppliedIndex()}
	if now == sh.warmup.lastSaved {
		return
	}
	list := sh.Engine.Keys().HotKeys(hotShare, maxHotEntries/max(len(sh.Node.Local()), 1), more)
	if list == nil {
		return
	}
	b := append([]byte(hotMagic), list...)
	if sh.writeHotFile(binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))) {
		sh.warmup.lastSaved, sh.warmup.leaderList = now, leaderHotList{}
	}
}

// writeHotFile replaces the shard's hot key file, and reports whether it succeeded. It logs a failure.
func (sh *Shard) writeHotFile(file []byte) bool {
	err := config.ReplaceFile(sh.Node.hotFilePath(sh.ID), string(file))
	if err != nil {
		sh.Node.log.Warn("cannot save the hot key list: the cache would be cold after a restart", "shard", sh.ID, "error", err)
	}
	return err == nil
}

// saveHotListsAtStop saves the shards' hot key lists at shutdown, within hotStopTimeout. A follower keeps the leader's
// list.
func (n *Node) saveHotListsAtStop() {
	until := time.Now().Add(hotStopTimeout)
	n.Each(func(sh *Shard) {
		if sh.warmup.loading.Load() || sh.Engine.Behind() || sh.warmup.leaderList.loadedID != "" && !sh.Group.CanRead() {
			return
		}
		sh.saveOwnHotList(func() bool { return time.Now().Before(until) })
	})
}

var errBadHotList = errors.New("the hot key list is damaged or from another release")

// readHotFile returns the content of a hot key file, or nil if it does not exist.
func readHotFile(path string) (file []byte, err error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil && (!info.Mode().IsRegular() || info.Size() > maxHotFileBytes) {
		err = errBadHotList
	}
	if err != nil {
		return nil, err
	}
	return os.ReadFile(path)
}

// parseHotFile verifies the content of a hot key file and returns its list. It returns nil for a nil file.
func parseHotFile(file []byte) (keyspace.HotList, error) {
	if file == nil {
		return nil, nil
	}
	end := len(file) - hotChecksumLen
	if end < len(hotMagic) || !bytes.HasPrefix(file, []byte(hotMagic)) || crc32.Checksum(file[:end], castagnoli) != binary.LittleEndian.Uint32(file[end:]) {
		return nil, errBadHotList
	}
	return file[len(hotMagic):end], nil
}

// warmUp loads the keys that were hot before the restart, and then all other data if it fits in memory.
func (sh *Shard) warmUp(ctx context.Context) {
	defer func() { sh.warmup.loading.Store(ctx.Err() != nil) }()
	begun := time.Now()
	var list keyspace.HotList
	file, err := readHotFile(sh.Node.hotFilePath(sh.ID))
	if err == nil {
		list, err = parseHotFile(file)
	}
	keys, pace := sh.Engine.Keys(), sh.Node.newPace(governor.Upkeep) // clients are waiting for these keys
	more := func() bool {
		pace()
		return ctx.Err() == nil
	}
	if err == nil && list != nil {
		err = list.Check(keys)
	}
	some := false // only a prefix of the list is loaded individually
	if err == nil && list != nil {
		most := int64(list.Len())
		if some = most > hotPrefixEntries && keys.Fits(list.Whole()); some {
			most = hotPrefixEntries
		}
		sh.warmup.total.Store(most)
		err = keys.LoadHot(list, func() bool { return sh.warmup.loaded.Load() < most && more() }, func(n int) { sh.warmup.loaded.Add(int64(n)) })
	}
	sh.loadWhile(ctx, sh.Node.newIdleAwarePace, func() bool { return keys.Fits(list.Whole()) })
	if err == nil && some {
		err = keys.UseHot(list, more)
	}
	switch {
	case err != nil:
		sh.Node.log.Warn("cannot load the hot keys from before the restart", "shard", sh.ID, "file", sh.Node.hotFilePath(sh.ID), "error", err)
	case list != nil:
		sh.Node.log.Info("hot keys loaded", "shard", sh.ID, "entries", sh.warmup.loaded.Load(), "took", time.Since(begun).Round(time.Millisecond))
	}
}
