package store

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"

	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/internal/lock"
)

// ingestDirName is the subdirectory for the tables of the open checkpoint. It must be on the store's file system, because
// ingestion creates hard links.
const ingestDirName = "ingest"

// collectFolder is the subdirectory for the tables of the running garbage collection.
const collectFolder = "collect"

// floorMarker is the name of the marker file that records the floor: the index of the last completed checkpoint. The meta record
// is authoritative. The floor only detects a truncated MANIFEST, which would otherwise look like an older store.
const floorMarker = "checkpoint"

// Store is the on-disk state of one shard. Its methods are safe for concurrent use, except for Close, which must be the last
// call. Only one checkpoint can be open at a time.
type Store struct {
	options                  settings
	fs                       *files
	db                       kv.DB
	cache                    *sharedCache
	ownCache                 *sharedCache
	newTableWriter           newTableWriter
	ingestDir                string
	stagedKeys, expectedKeys atomic.Int64 // see Staged
	stagingDir               string
	floor                    *atomicfs.Marker
	compactions              compactions
	values                   valueFiles
	dictionaries             sharedDictionaries
	locations                locationCache
	collector                collector
	space                    spaceState
	direct                   directTables
	suspects                 suspects
	commitLock               chan struct{} // see lockCommits
	meta                     atomic.Pointer[Meta]
	failed                   atomic.Pointer[fatalError]
	failing                  chan struct{} // closed once failed is set
	closed                   atomic.Bool
	tableErrors              atomic.Int64  // see mayLogDamage
	openedDamaged            bool          // see tolerate
	clones                   atomic.Uint64 // number of the latest clone

	filters        filterSizes
	largestFilters filterSizes
	tablesChanged  atomic.Bool // since filters was measured
	expectHits     atomic.Bool // see SetExpectHits

	hasReplacedHeads atomic.Bool // a pointer may have another head than its record; never cleared
	hasStamps        atomic.Bool // a pointer may also have a stamp; never cleared

	checkpointedBytes atomic.Int64 // total size of the keys and values that checkpoints have set

	mu struct {
		lock.Leaf
		openHandles openHandles
	}
}

// openHandles tracks the open views, checkpoint and replacement, which prevent a store from being closed or replaced.
type openHandles struct {
	views       int
	checkpoint  bool
	replacement bool
	patch       bool          // the replacement is a patch
	shut        bool          // a replacement is about to be committed, so new views are refused
	viewsClosed chan struct{} // if not nil, closed when the last view is closed
}

// withHandles calls change with s.mu held, and returns its error.
func (s *Store) withHandles(change func(*openHandles) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return change(&s.mu.openHandles)
}

// Open opens the store in o.Dir, or creates an empty one. It removes the files left by an interrupted checkpoint or replacement.
func Open(o Options) (_ *Store, err error) {
	o.EnsureDefaults()
	if err := o.Validate(); err != nil {
		return nil, err
	}
	s := &Store{options: newSettings(o), failing: make(chan struct{}), commitLock: make(chan struct{}, 1)}
	s.trackSuspects()
	s.collector.passLock = make(chan struct{}, 1)
	s.collector.ctx, s.collector.cancel = context.WithCancel(context.Background())
	s.ingestDir, s.stagingDir = o.FS.PathJoin(o.Dir, ingestDirName), o.FS.PathJoin(o.Dir, stagingDirName)
	s.fs = newFiles(&s.options, s.fatal, s.failure)
	s.compactions.yield, s.fs.collectionYield = s.options.Steps.Compaction, s.yieldInCollection
	if o.Cache == nil {
		o.Cache = NewCache(DefaultCacheSize, DefaultTables)
		s.ownCache = &o.Cache.sharedCache
	}
	s.cache, s.values.handles = &o.Cache.sharedCache, o.Cache.values
	s.tablesChanged.Store(true)
	defer func() {
		if err != nil {
			s.abandon()
		}
	}()
	defer s.recovered("open", &err)
	if err := s.restoreManifest(); err != nil {
		return nil, s.explain("open", err)
	}
	options := pebbleOptions(s, s.cache)
	if err := openPebble(s, options); err != nil {
		return nil, err
	}
	s.newTableWriter = tableWriters(options)
	var files []*valueFile
	if err := s.loadMeta(&files); err != nil {
		return nil, err
	}
	leftovers, err := s.openValueFiles(files)
	if err != nil {
		return nil, err
	}
	if s.openedDamaged {
		leftovers = nil
		s.fs.cancelRemovals()
	} else if _, err := s.scrubManifest(true, unpaced); err != nil { // the mirror must not list tables that are removed next
		return nil, err
	}
	if err := s.fs.resolveRemovals(false); err != nil {
		return nil, s.explain("open", err)
	}
	for _, path := range append(leftovers, s.ingestDir, s.stagingDir, o.FS.PathJoin(o.Dir, collectFolder), o.FS.PathJoin(o.Dir, cloneDirName)) {
		if err := o.FS.RemoveAll(path); err != nil && !isNotExist(err) {
			return nil, fmt.Errorf("store: open: %w", err)
		}
	}
	if err := s.fs.listCopies(!s.openedDamaged); err != nil {
		return nil, fmt.Errorf("store: open: %w", err)
	}
	s.resumeSharing(files)
	s.collector.surveyCredit.Store(int64(len(files)))
	if !o.HoldCompactions {
		s.AllowCompactions()
	}
	return s, nil
}

// loadMeta loads the meta record, and stores its list of value files in *files. It returns ErrCorrupt if the record's index is
// below the floor.
func (s *Store) loadMeta(files *[]*valueFile) error {
	marker, value, err := atomicfs.LocateMarker(s.fs, s.options.Dir, floorMarker)
	if err != nil {
		return s.explain("open", err)
	}
	s.floor = marker
	meta, ok, err := s.readMeta(s.db, files)
	if errors.Is(err, ErrCorrupt) {
		s.ensureTablesIntact(func(t *pebble.SSTableInfo) bool { return t.Largest.UserKey[0] >= kindMeta })
		// Pebble's statistics collector may have begun to open a table before the restore. The next read then shares its error.
		if meta, ok, err = s.readMeta(s.db, files); errors.Is(err, ErrCorrupt) {
			meta, ok, err = s.readMeta(s.db, files)
		}
	}
	if err != nil {
		return err
	}
	if value != "" {
		floor, err := strconv.ParseUint(value, 16, 64)
		if err != nil {
			return fmt.Errorf("store: open: %w: %s: marker of index %q; %s", ErrCorrupt, s.options.Dir, value, advice)
		}
		if !ok || meta.Index < floor {
			return fmt.Errorf("store: open: %w: %s: the MANIFEST is truncated: it ends at index %d, but a checkpoint at %d was completed; %s",
				ErrCorrupt, s.options.Dir, meta.Index, floor, advice)
		}
	}
	if ok {
		s.meta.Store(&meta)
	}
	if err := marker.RemoveObsolete(); err != nil {
		return s.explain("open", err)
	}
	return nil
}

// abandon releases the store's resources after a failed Open. It removes no files.
func (s *Store) abandon() {
	s.stopCollector()
	_ = s.fs.resolveRemovals(true) // cannot fail, because it removes nothing
	if s.db != nil {
		_ = s.await("close", s.db.Close) // Open returns the original error
	}
	if s.failed.Load() != nil {
		return // Pebble's goroutines may still use the remaining resources
	}
	if s.floor != nil {
		_ = s.floor.Close()
	}
	if s.ownCache != nil {
		s.ownCache.Close()
	}
}

// readMeta reads the meta record from r; ok is false if there is none. Unless files is nil, it stores the record's list of value
// files in *files.
func (s *Store) readMeta(r kv.Reader, files *[]*valueFile) (m Meta, ok bool, err error) {
	b, closer, err := r.Get(metaKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return Meta{}, false, nil
	}
	if err != nil {
		return Meta{}, false, s.explain("read", err)
	}
	defer closer.Close()
	if m, err = decodeMeta(b); err == nil && files != nil {
		*files, err = decodeValueFiles(b)
		_, b = splitDictionaryIDs(b)
		s.hasReplacedHeads.Store(b[0] == metaVersionReplacedHeads)
		s.hasStamps.Store(b[0] == metaVersionStamps)
		_, lastNumber := splitVersionPrefix(b)
		s.values.raiseLastNumber(lastNumber)
	}
	if err != nil {
		return Meta{}, false, fmt.Errorf("store: %s: %w", s.options.Dir, err)
	}
	return m, true, nil
}

// Meta returns the meta record of the last completed checkpoint; ok is false if there is none. The caller must not modify its
// slices.
func (s *Store) Meta() (m Meta, ok bool) {
	if p := s.meta.Load(); p != nil {
		return *p, true
	}
	return Meta{}, false
}

// publishMeta makes m the result of Meta after an ingestion, and moves the floor to its index. A failure to move the floor is
// fatal: the disk is failing and, as with the MANIFEST, the write is not retried.
func (s *Store) publishMeta(m Meta) (err error) {
	m.Configuration = append([]byte(nil), m.Configuration...)
	m.State = append([]byte(nil), m.State...)
	s.meta.Store(&m)
	defer s.recovered("mark the checkpoint", &err)
	if err := s.floor.Move(strconv.FormatUint(m.Index, 16)); err != nil {
		return s.fail(fmt.Sprintf("mark index %d: %v", m.Index, err))
	}
	return nil
}

// Close closes the store. If a view, a checkpoint or a replacement is open, it returns an error and leaves the store open. It
// must not run concurrently with other calls. The memory of a failed store is not released until the process exits.
func (s *Store) Close() (err error) {
	if err := s.withHandles(func(h *openHandles) error {
		if h.views > 0 || h.checkpoint || h.replacement {
			return fmt.Errorf("store: close: %d views are open, a checkpoint: %t, a replacement: %t",
				h.views, h.checkpoint, h.replacement)
		}
		return nil
	}); err != nil {
		return err
	}
	s.StopBackground()
	s.stopCollector()
	if !s.closed.CompareAndSwap(false, true) {
		return nil
	}
	s.setFilterSizes(0, 0)
	_ = s.removeObsolete() // the next Open removes the files that are left
	s.closeValueFiles()
	s.installList(nil, nil)
	err = s.await("close", s.db.Close)
	if s.failed.Load() != nil {
		return err
	}
	if floorErr := s.floor.Close(); err == nil {
		err = s.explain("close", floorErr)
	}
	if s.ownCache != nil {
		s.ownCache.Close()
	}
	return err
}

// StopBackground permanently aborts compactions and garbage collection, without waiting for them. Reads and checkpoints still
// work. It frees the CPU and the disk for the last checkpoint before Close.
func (s *Store) StopBackground() {
	s.collector.cancel()
	s.compactions.stop()
	s.fs.abortCompactions.Store(true)
}

// AllowCompactions starts the compactions and garbage collection that Options.HoldCompactions has delayed.
func (s *Store) AllowCompactions() {
	s.compactions.allow()
	s.allowCollector()
}
