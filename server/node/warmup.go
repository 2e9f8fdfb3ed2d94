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
)

// Data survives a restart, but not what of it was in memory. So a node writes now and then which entries are used most, and loads them
// after a start, behind the clients. Nothing depends on that file: one that is missing, damaged or another shard's is ignored.
//
//	dir/hot-<n>  of shard n: hotMagic, a keyspace.HotList, and the CRC-32C of both, 4 bytes, little-endian

const (
	hotPrefix = "hot-"
	hotMagic  = "larder hot keys 1\n"
	hotSum    = 4
	hotEvery  = time.Minute
	hotLast   = 2 * time.Second // what lists may take at the end
	hotPart   = 0.25            // of a front's entries
	hotMost   = 4 << 20         // entries of all shards together: 32 MB
	hotBytes  = 1 << 30         // of a file that is read: no list is nearly as long
	hotFirst  = 1 << 16         // entries that are loaded by name where all data fits into memory: the rest comes sooner with its slots
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// warmup is how far the loading of what was hot has got, or of what the leader's clients use.
type warmup struct {
	loading  atomic.Bool   // the warm-up runs: the front does not show yet which keys are hot
	lastList hotAsOf       // the last list; only for noteHot
	leaders  leaderHotList // only for followHot, and at the end
	total    atomic.Int64
	loaded   atomic.Int64
}

// hotAsOf tells whether a list would be the same again: when a key was used last, and what was applied.
type hotAsOf struct {
	listed bool
	used   uint32
	index  uint64
}

// Warmup says whether some shard is still loading what was hot before the start, and how many entries of how many have been looked at.
// Later these are those of the leaders' lists.
func (n *Node) Warmup() (under bool, loaded, total int64) {
	for _, sh := range n.Local() {
		under = under || sh.warmup.loading.Load()
		loaded += sh.warmup.loaded.Load()
		total += sh.warmup.total.Load()
	}
	return under, loaded, total
}

func (n *Node) hotFile(id uint32) string {
	return filepath.Join(n.config.Load().Dir, hotPrefix+strconv.FormatUint(uint64(id), 10))
}

// keepHot notes what is hot.
func (n *Node) keepHot(ctx context.Context) {
	for range Every(ctx, hotEvery, nil) {
		n.NoteHot()
	}
}

// NoteHot has each shard's list written: where this node leads by what its clients use, else by what the leader's do.
func (n *Node) NoteHot() {
	for _, sh := range n.Local() {
		sh.start(jobHot, func(ctx context.Context) {
			pace := n.newPace(spareCost)
			more := func() bool {
				pace()
				return ctx.Err() == nil
			}
			if sh.warmup.loading.Load() || sh.Engine.Behind() {
				return // nobody can know yet what is hot
			}
			if sh.Group.CanRead() || !sh.followHot(ctx, more) {
				sh.noteHot(more)
			}
		})
	}
}

// noteHot writes the shard's own list.
func (sh *Shard) noteHot(pace func() bool) {
	now := hotAsOf{true, sh.Engine.Keys().LastUse(), sh.Engine.AppliedIndex()}
	if now == sh.warmup.lastList {
		return
	}
	list := sh.Engine.Keys().HotKeys(hotPart, hotMost/max(len(sh.Node.Local()), 1), pace)
	if list == nil {
		return
	}
	b := append([]byte(hotMagic), list...)
	if sh.writeHot(binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))) {
		sh.warmup.lastList, sh.warmup.leaders = now, leaderHotList{}
	}
}

// writeHot makes it the file of what is hot.
func (sh *Shard) writeHot(file []byte) bool {
	err := config.ReplaceFile(sh.Node.hotFile(sh.ID), string(file))
	if err != nil {
		sh.Node.log.Warn("what is hot cannot be noted: after a restart, the cache would be cold", "shard", sh.ID, "error", err)
	}
	return err == nil
}

// noteHotNow has each shard's list written by a node that is about to stop, unless that takes long. Leaders' lists stay.
func (n *Node) noteHotNow() {
	until := time.Now().Add(hotLast)
	n.Each(func(sh *Shard) {
		if sh.warmup.loading.Load() || sh.Engine.Behind() || sh.warmup.leaders.known != "" && !sh.Group.CanRead() {
			return
		}
		sh.noteHot(func() bool { return time.Now().Before(until) })
	})
}

var errNoHotList = errors.New("it is damaged, or of another release")

// readHot reads the file of what is hot; nil: there is none.
func readHot(path string) (file []byte, err error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil && (!info.Mode().IsRegular() || info.Size() > hotBytes) {
		err = errNoHotList
	}
	if err != nil {
		return nil, err
	}
	return os.ReadFile(path)
}

// hotListIn is the list that a file of what is hot has; nil: there is no file.
func hotListIn(file []byte) (keyspace.HotList, error) {
	if file == nil {
		return nil, nil
	}
	end := len(file) - hotSum
	if end < len(hotMagic) || !bytes.HasPrefix(file, []byte(hotMagic)) || crc32.Checksum(file[:end], castagnoli) != binary.LittleEndian.Uint32(file[end:]) {
		return nil, errNoHotList
	}
	return file[len(hotMagic):end], nil
}

// warmUp loads what was hot before the start, and then all the rest if that fits into memory.
func (sh *Shard) warmUp(ctx context.Context) {
	defer func() { sh.warmup.loading.Store(ctx.Err() != nil) }()
	begun := time.Now()
	var list keyspace.HotList
	file, err := readHot(sh.Node.hotFile(sh.ID))
	if err == nil {
		list, err = hotListIn(file)
	}
	keys, pace := sh.Engine.Keys(), sh.Node.newPace(usualCost)
	more := func() bool {
		pace()
		return ctx.Err() == nil
	}
	if err == nil && list != nil {
		err = list.Check(keys)
	}
	some := false // of the list is loaded by name
	if err == nil && list != nil {
		most := int64(list.Len())
		if some = most > hotFirst && keys.Fits(list.Whole()); some {
			most = hotFirst
		}
		sh.warmup.total.Store(most)
		err = keys.LoadHot(list, func() bool { return sh.warmup.loaded.Load() < most && more() }, func(n int) { sh.warmup.loaded.Add(int64(n)) })
	}
	sh.loadWhile(ctx, sh.Node.newSparePace, func() bool { return keys.Fits(list.Whole()) })
	if err == nil && some {
		err = keys.UseHot(list, more)
	}
	switch {
	case err != nil:
		sh.Node.log.Warn("what was hot before the start is not loaded", "shard", sh.ID, "file", sh.Node.hotFile(sh.ID), "error", err)
	case list != nil:
		sh.Node.log.Info("what was hot is loaded", "shard", sh.ID, "entries", sh.warmup.loaded.Load(), "took", time.Since(begun).Round(time.Millisecond))
	}
}
