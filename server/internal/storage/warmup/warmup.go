// Package warmup loads a shard's hot keys after a restart, and on followers before a failover.
//
// A restart preserves the data, but empties the front. A node therefore periodically saves a list of each shard's most
// used entries, and loads them in the background after a start. Correctness does not depend on the file: it is ignored
// if it is missing, corrupt or from another shard.
//
//	dir/hot-<n>       for shard n: hotMagic, a keyspace.HotList, and the CRC-32C of both (4 bytes, little-endian)
//	dir/hot-<n>-ages  likewise with agesMagic and the order in which all keys were used, if a policy evicts by it (ages.go)
package warmup

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/work"
)

const (
	hotPrefix        = "hot-"
	hotMagic         = "larder hot keys 1\n"
	hotChecksumLen   = 4
	SaveInterval     = time.Minute
	StopTimeout      = 2 * time.Second // time limit for saving the lists at shutdown
	hotShare         = 0.25            // share of a front's entries that is listed
	maxHotEntries    = 4 << 20         // for all shards together: 32 MB
	maxHotFileBytes  = 1 << 30         // sanity limit when a file is read
	hotPrefixEntries = 1 << 16         // entries loaded individually if all data fits in memory; the rest loads faster by slot
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Node is what a Shard needs of its node.
type Node interface {
	// NewTask returns a task of the node's scheduler.
	NewTask(work.Kind) *work.Task
	// LoadWhile loads a shard's cold data while more returns true.
	LoadWhile(ctx context.Context, shard uint32, more func() bool)
	// FetchHotFile calls control.Client.Hot on another node.
	FetchHotFile(ctx context.Context, from metadata.NodeID, shard uint32, q control.HotQuery, to io.Writer) error
}

// Shard tracks the loading of a shard's hot keys, from its own list or from the leader's.
type Shard struct {
	*local.Shard
	node Node
	log  *slog.Logger
	path string

	loadJob, saveJob local.Job
	loading          atomic.Bool    // the warm-up has not finished, so the front does not reflect which keys are hot
	lastSaved        hotListVersion // used only by saveOwnHotList
	leaderList       leaderHotList  // used only by saveJob, and at shutdown
	ages             agesState
	total, loaded    atomic.Int64
}

// New returns the state of a shard that has just opened in the data directory dir.
func New(node Node, shard *local.Shard, dir string, log *slog.Logger) *Shard {
	sh := &Shard{Shard: shard, node: node, log: log, path: filepath.Join(dir, hotPrefix+strconv.FormatUint(uint64(shard.ID), 10))}
	sh.loading.Store(true)
	return sh
}

// IsFile reports whether the named entry of a data directory is a hot key list.
func IsFile(name string) bool {
	shard, ok := strings.CutPrefix(name, hotPrefix)
	return ok && strings.Trim(strings.TrimSuffix(shard, agesSuffix), "0123456789") == ""
}

// RemoveFile deletes the list and the ages of a closed shard.
func (sh *Shard) RemoveFile() error {
	return errors.Join(os.RemoveAll(sh.path), os.RemoveAll(sh.path+agesSuffix))
}

// Progress reports whether the warm-up is unfinished, and how many of the listed entries have been processed.
func (sh *Shard) Progress() (running bool, loaded, total int64) {
	return sh.loading.Load(), sh.loaded.Load(), sh.total.Load()
}

// Poll starts the warm-up once the shard has replayed its log. It does nothing on a nil Shard.
func (sh *Shard) Poll() {
	if sh == nil || sh.Engine.Behind() {
		return
	}
	sh.pollAges()
	if sh.loading.Load() && !sh.Search.Recovering() {
		sh.Engine.Keys().PauseSlotFills(false)
		sh.Start(&sh.loadJob, sh.warmUp)
	}
}

// StartSave saves the list in the background. A leader lists its own hot keys. A follower fetches and loads the leader's
// list, and falls back to its own. shards is the number of the node's shards, which share a limit.
func (sh *Shard) StartSave(shards int) {
	sh.Start(&sh.saveJob, func(ctx context.Context) {
		pace := sh.node.NewTask(work.Warmup).Step
		more := func() bool {
			pace()
			return ctx.Err() == nil
		}
		if sh.loading.Load() || sh.Engine.Behind() {
			return // the front does not reflect the hot keys yet
		}
		if sh.Group.CanRead() || !sh.loadLeaderHotList(ctx, more) {
			sh.saveOwnHotList(shards, more)
		}
		sh.saveAges(shards, more)
	})
}

// SaveAtStop saves the list after all jobs have ended, unless the deadline passes. A follower keeps the leader's list.
func (sh *Shard) SaveAtStop(shards int, deadline time.Time) {
	if sh.loading.Load() || sh.Engine.Behind() {
		return
	}
	more := func() bool { return time.Now().Before(deadline) }
	if sh.leaderList.loadedID == "" || sh.Group.CanRead() {
		sh.saveOwnHotList(shards, more)
	}
	sh.saveAges(shards, more)
}

// hotListVersion identifies the state from which a hot key list was made: the time of the last key access and the
// applied index. If neither has changed, the list need not be saved again.
type hotListVersion struct {
	listed bool
	used   uint32
	index  uint64
}

func (sh *Shard) currentVersion() hotListVersion {
	return hotListVersion{true, sh.Engine.Keys().LastUse(), sh.Engine.AppliedIndex()}
}

// saveOwnHotList saves a list of the hot keys in the shard's front, unless nothing has changed. It gives up if more
// returns false.
func (sh *Shard) saveOwnHotList(shards int, more func() bool) {
	now := sh.currentVersion()
	if now == sh.lastSaved {
		return
	}
	list := sh.Engine.Keys().HotKeys(hotShare, maxHotEntries/max(shards, 1), more)
	if list == nil {
		return
	}
	if sh.writeHotFile(sealFile(hotMagic, list)) {
		sh.lastSaved, sh.leaderList = now, leaderHotList{}
	}
}

// writeHotFile replaces the shard's hot key file, and reports whether it succeeded. It logs a failure.
func (sh *Shard) writeHotFile(file []byte) bool {
	err := config.ReplaceFile(sh.path, string(file))
	if err != nil {
		sh.log.Warn("cannot save the hot key list: the cache would be cold after a restart", "shard", sh.ID, "error", err)
	}
	return err == nil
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

// sealFile returns a file with the given content, between magic and the checksum.
func sealFile(magic string, content []byte) []byte {
	b := append(make([]byte, 0, len(magic)+len(content)+hotChecksumLen), magic...)
	b = append(b, content...)
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// unsealFile verifies a result of sealFile and returns its content. It returns nil for a nil file.
func unsealFile(magic string, file []byte) ([]byte, error) {
	if file == nil {
		return nil, nil
	}
	end := len(file) - hotChecksumLen
	if end < len(magic) || !bytes.HasPrefix(file, []byte(magic)) || crc32.Checksum(file[:end], castagnoli) != binary.LittleEndian.Uint32(file[end:]) {
		return nil, errBadHotList
	}
	return file[len(magic):end], nil
}

// warmUp loads the keys that were hot before the restart, and then all other data if it fits in memory.
func (sh *Shard) warmUp(ctx context.Context) {
	defer func() { sh.loading.Store(ctx.Err() != nil) }()
	begun := time.Now()
	var list keyspace.HotList
	file, err := readHotFile(sh.path)
	if err == nil {
		list, err = unsealFile(hotMagic, file)
	}
	keys, pace := sh.Engine.Keys(), sh.node.NewTask(work.HotKeys).Step // clients are waiting for these keys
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
		sh.total.Store(most)
		err = keys.LoadHot(list, func() bool { return sh.loaded.Load() < most && more() }, func(n int) { sh.loaded.Add(int64(n)) })
	}
	sh.node.LoadWhile(ctx, sh.ID, func() bool { return keys.Fits(list.Whole()) })
	if err == nil && some {
		err = keys.UseHot(list, more)
	}
	switch {
	case err != nil:
		sh.log.Warn("cannot load the hot keys from before the restart", "shard", sh.ID, "file", sh.path, "error", err)
	case list != nil:
		sh.log.Info("hot keys loaded", "shard", sh.ID, "entries", sh.loaded.Load(), "took", time.Since(begun).Round(time.Millisecond))
	}
}
