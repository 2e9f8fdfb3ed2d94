package store

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/internal/sys/diskwatch"
)

// Defaults of Options.
const (
	DefaultTableSize = 16 << 20
	DefaultCacheSize = 8 << 20
	DefaultTables    = 512

	DefaultMinValueSize  = 256
	DefaultValueFileSize = 64 << 20
)

const defaultBaseLevelSize = 4 << 20

// Options configures a store.
type Options struct {
	// FS is the file system; default: the operating system's.
	FS vfs.FS
	// Disk, if set, times the direct reads, which bypass FS.
	Disk *diskwatch.Monitor
	// Dir is the store's directory. It is created if it does not exist.
	Dir string
	// Cache is the node's block cache. Without one, the store has DefaultCacheSize and DefaultTables of its own.
	Cache *Cache
	// Logger receives background errors, such as failed compactions. The default is slog.Default().
	Logger *slog.Logger
	// Fatal is called when the state on disk becomes unknown, for example after a failed write of the MANIFEST. The process should
	// exit, because a failed sync is never retried. If Fatal returns, every later call on the store fails. By default the error is
	// only logged. Fatal is called with Pebble's locks held, so it must not call the store.
	Fatal func(error)
	// Damaged, if set, is called with every error about damage, also from background work. It must not block or call the
	// store. With it, Open succeeds although tables or value files are missing or truncated; only reads of those fail.
	Damaged func(error)
	// TableSize is the length at which a checkpoint starts its next table, bytes.
	TableSize int64
	// BaseLevelSize is the size of the level into which level 0 is compacted, in bytes. It should be that of several
	// checkpoints. The default is 4 MiB, or TableSize if that is less.
	BaseLevelSize int64
	// MinValueSize is the length from which a value is stored in a value file instead of a table, in bytes. For the nodes
	// of collections, that length is four times as large.
	MinValueSize int
	// ValueFileSize is the length at which a large store starts its next value file, in bytes. Small stores use as little as 1/32 of it.
	ValueFileSize int64
	// ShareDictionaries reports whether value files may get shared dictionaries, which releases up to 0.14.0 cannot read. It is
	// called when a change of the store begins, and must not call the store. By default, only a store that has some writes more.
	ShareDictionaries func() bool
	// CopyAll keeps all tables and value files twice, and makes Open verify them. It is for small stores that others depend on.
	CopyAll bool
	// MaxSublevels is how many sublevels of level 0 make the store Busy.
	MaxSublevels int
	// HoldCompactions delays compactions and garbage collection until AllowCompactions is called, which leaves the CPU to log replay
	// at startup.
	HoldCompactions bool
	// Yield is called every few dozen microseconds by compactions and checkpoints, to let other goroutines run. Default:
	// runtime.Gosched.
	Yield func()
	// CheckpointYield replaces Yield for checkpoints. Default: Yield.
	CheckpointYield func()
	// Steps replaces Yield and CheckpointYield. Either all of its functions are set, or none.
	Steps Steps
}

// settings is what a Store keeps of its Options: all but the Cache, which would expose Pebble's types. See package kv.
type settings struct {
	FS            vfs.FS
	Disk          *diskwatch.Monitor
	Dir           string
	Logger        *slog.Logger
	Fatal         func(error)
	Damaged       func(error)
	TableSize     int64
	BaseLevelSize int64
	MinValueSize  int
	ValueFileSize int64
	CopyAll       bool
	MaxSublevels  int
	Steps         Steps

	ShareDictionaries func() bool
}

func newSettings(o Options) settings {
	return settings{
		FS:            o.FS,
		Disk:          o.Disk,
		Dir:           o.Dir,
		Logger:        o.Logger,
		Fatal:         o.Fatal,
		Damaged:       o.Damaged,
		TableSize:     o.TableSize,
		BaseLevelSize: o.BaseLevelSize,
		MinValueSize:  o.MinValueSize,
		ValueFileSize: o.ValueFileSize,
		CopyAll:       o.CopyAll,
		MaxSublevels:  o.MaxSublevels,
		Steps:         o.steps(),

		ShareDictionaries: o.ShareDictionaries,
	}
}

// EnsureDefaults sets unset options to their defaults.
func (o *Options) EnsureDefaults() {
	if o.FS == nil {
		o.FS = vfs.Default
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.Fatal == nil {
		o.Fatal = func(error) {}
	}
	if o.ShareDictionaries == nil {
		o.ShareDictionaries = func() bool { return false }
	}
	if o.Yield == nil {
		o.Yield = runtime.Gosched
	}
	if o.CheckpointYield == nil {
		o.CheckpointYield = o.Yield
	}
	if o.TableSize == 0 {
		o.TableSize = DefaultTableSize
	}
	if o.BaseLevelSize <= 0 {
		o.BaseLevelSize = min(o.TableSize, defaultBaseLevelSize)
	}
	if o.MinValueSize == 0 {
		o.MinValueSize = DefaultMinValueSize
	}
	if o.ValueFileSize == 0 {
		o.ValueFileSize = DefaultValueFileSize
	}
	if o.MaxSublevels == 0 {
		o.MaxSublevels = 20
	}
}

// Validate returns an error that lists all invalid options, or nil.
func (o *Options) Validate() error {
	var errs []error
	if o.Dir == "" {
		errs = append(errs, errors.New("store: Dir is empty"))
	}
	if o.TableSize < 4<<10 {
		errs = append(errs, fmt.Errorf("store: TableSize is %d bytes, at least 4096 are needed", o.TableSize))
	}
	if o.MinValueSize < 0 {
		errs = append(errs, fmt.Errorf("store: MinValueSize is %d bytes, it must not be negative", o.MinValueSize))
	}
	if o.ValueFileSize != 0 && o.ValueFileSize < 4<<10 {
		errs = append(errs, fmt.Errorf("store: ValueFileSize is %d bytes, at least 4096 are needed", o.ValueFileSize))
	}
	if o.MaxSublevels < 1 {
		errs = append(errs, fmt.Errorf("store: MaxSublevels is %d, at least 1 is needed", o.MaxSublevels))
	}
	return errors.Join(errs...)
}

// Cache holds the blocks and open files that the stores of a node share. The blocks are on the Go heap in builds without cgo,
// such as releases (CacheOnHeap).
type Cache struct{ sharedCache }

// sharedCache is a Cache without the method Pebble, whose results a Store must not expose: see package kv.
type sharedCache struct {
	pebble  kv.Caches
	values  *handleCache
	modes   *readModes
	size    atomic.Int64 // capacity of the block cache, in bytes
	shards  int64        // number of shards of the block cache
	filters filterSizes  // of all its stores
	lookups lookupCounters

	limitedSweeps atomic.Int32 // see maxLimitedSweeps
	hasSweepFiles bool

	releaseUnused *func() // ends the reservation by which SetSize limits the blocks; a pointer keeps Cache comparable
}

// blockCacheShards returns the number of shards that Pebble divides a block cache into.
func blockCacheShards(bytes int64) int64 {
	shards := int64(4 * runtime.GOMAXPROCS(0))
	if bytes/shards < 4<<20 {
		return 4
	}
	return shards
}

// NewCache creates a cache for the given number of bytes of blocks. The optional second argument limits the number of open files,
// half for tables and half for value files; the default is DefaultTables. Files that are in use may exceed the limit. Close the
// cache after the stores that use it.
func NewCache(bytes int64, tables ...int) *Cache {
	open := DefaultTables
	if len(tables) > 0 {
		open = tables[0]
	}
	hasSweepFiles := open >= minFilesForSweeps
	if hasSweepFiles {
		open -= sweepFiles
	}
	c := &Cache{sharedCache{
		shards: blockCacheShards(bytes),
		pebble: kv.WrapCaches(pebble.NewCache(bytes), pebble.NewFileCache(tableShards, max(open-open/2, tableShards))),
		values: newHandleCache(max(open/2, 1)),
		modes:  new(readModes),

		hasSweepFiles: hasSweepFiles,
	}}
	c.size.Store(bytes)
	return c
}

// Close releases the caller's reference to the cache.
func (c *sharedCache) Close() {
	blocks, tables := kv.UnwrapCaches(c.pebble)
	tables.Unref()
	blocks.Unref()
}
