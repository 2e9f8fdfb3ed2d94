package index

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/sys/fsutil"
	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/search/vector"
)

// ErrClosed is returned for a Store that has been closed.
var ErrClosed = errors.New("the search index has been closed")

var errUnwritable = errors.New("its tables cannot be written; the disk may be full")

// Options configures a Store.
type Options struct {
	FS  vfs.FS
	Dir string
	// Caches are those of the node, and are optional. Memtables take their memory from the block cache.
	Caches          kv.Caches
	Vectors         *vector.Cache
	MemTableSize    uint64
	RecordCacheSize uint64 // MemTableSize by default
	Logger          *slog.Logger
	Yield           func() // called between the blocks of a flush or compaction
}

// Progress relates the contents of a Store to a shard's log.
type Progress struct {
	// Complete is a log index. The indexes reflect all changes of entries up to it.
	Complete uint64
	// Checkpoint is the index of the last checkpoint, before which all changes are reflected as well. It exceeds Complete
	// if the entries in between are Raft's own.
	Checkpoint uint64
	// Newest is the last entry of which the indexes may reflect a change.
	Newest uint64
	// Term is at least the term of all entries that the indexes reflect.
	Term uint64
	// Work is the time spent on indexing changes since Checkpoint.
	Work time.Duration
}

// Store is the database of one replica. Begin, Flush, Throttle, Maintain and Close must not be called concurrently.
type Store struct {
	options      Options
	db           kv.DB
	progress     Progress
	nextNumber   uint32
	upgradable   bool   // it has upgradableVersion
	placeholders uint64 // their version, as of its last writer
	hasLongKeys  bool   // it has longKeysVersion
	stems        stemCache
	records      *recordCache
	published    uint64 // the sequence of the current view
	unchecked    int    // bytes written since Throttle last examined the database
	liveBytes    int64  // the last estimate of Maintain

	opened            time.Time
	lastWrite         atomic.Int64 // relative to opened
	unflushedRemovals atomic.Int64 // of documents
	reclaimWake       chan struct{}
	stopReclaimer     context.CancelFunc
	reclaimer         sync.WaitGroup

	closing     chan struct{}
	abandoned   atomic.Bool  // tables are not written any more
	writeErrors atomic.Int64 // failed writes of tables
	failed      chan struct{}
	failure     atomic.Pointer[error]
	readers     sync.WaitGroup // calls between View.Enter and View.Leave

	mu struct {
		lock.Leaf
		current *View // nil once the store is closing
		views   map[*View]struct{}
	}
}

const (
	blockSize    = 8 << 10
	filterBits   = 10
	maxMemTables = 3  // Throttle waits while all memtables exceed this many full ones
	maxSublevels = 16 // or while level 0 has more
	// A small base level and small tables keep each compaction short, and the space that it needs small.
	baseLevelBytes  = 8 << 20
	firstTableBytes = 1 << 20 // doubles with each level
)

// Open opens the database in o.Dir, or creates an empty one. If it fails, the caller should Remove the directory.
func Open(o Options) (_ *Store, err error) {
	s := &Store{options: o, nextNumber: 1, placeholders: currentPlaceholders, closing: make(chan struct{}), failed: make(chan struct{})}
	s.records, s.mu.views = newRecordCache(cmp.Or(o.RecordCacheSize, o.MemTableSize)), map[*View]struct{}{}
	if s.db, err = kv.Open(o.Dir, pebbleOptions(s)); err != nil {
		return nil, err
	}
	var indexes []*Index
	err = get(s.db, metaKey(kindProgress, 0), s.decodeProgress)
	if err == nil {
		indexes, err = s.openIndexes()
	}
	if err = errors.Join(err, s.Err()); err != nil {
		return nil, errors.Join(err, s.db.Close())
	}
	s.publish(indexes)
	ctx, cancel := context.WithCancel(context.Background())
	s.opened, s.reclaimWake, s.stopReclaimer = time.Now(), make(chan struct{}, 1), cancel
	s.reclaimer.Go(func() { s.reclaim(ctx) })
	return s, nil
}

func pebbleOptions(s *Store) *pebble.Options {
	blocks, tables := kv.UnwrapCaches(s.options.Caches)
	log := s.options.Logger.With("directory", s.options.Dir)
	o := &pebble.Options{
		FS:                 files{s.options.FS, s},
		Cache:              blocks,
		FileCache:          tables,
		Logger:             pebbleLogger{s, log},
		FormatMajorVersion: pebble.FormatValueSeparation,
		Merger:             vector.Merger,
		DisableWAL:         true,
		MemTableSize:       s.options.MemTableSize,
		// Pebble's write stalls cannot be cancelled, so Throttle takes their place.
		MemTableStopWritesThreshold: math.MaxInt16,
		L0StopWritesThreshold:       math.MaxInt32,
		L0CompactionThreshold:       8,
		LBaseMaxBytes:               baseLevelBytes,
		MaxManifestFileSize:         1 << 20,
		FlushDelayDeleteRange:       time.Second, // frees the space of a dropped index
		EventListener: &pebble.EventListener{
			BackgroundError: func(err error) {
				if !s.abandoned.Load() {
					log.Warn("cannot write the search index; retrying", "error", err)
				}
			},
			FlushBegin: func(pebble.FlushInfo) { s.unflushedRemovals.Store(0) },
			DataCorruption: func(info pebble.DataCorruptionInfo) {
				if s.Err() != nil { // until the owner closes the Store, Pebble retries its background work without a pause
					time.Sleep(pollInterval)
				}
				s.fail(fmt.Errorf("%s is damaged: %w", info.Path, info.Details))
			},
		},
	}
	o.TargetFileSizes[0] = firstTableBytes
	for i := range o.Levels { // with the threshold, a large value such as a partition of vectors starts its own block
		o.Levels[i] = pebble.LevelOptions{BlockSize: blockSize, BlockSizeThreshold: 1, FilterPolicy: bloom.FilterPolicy(filterBits), Compression: noCompression}
	}
	return o
}

// noCompression keeps cold searches fast: decompressing vectors would take a third of their time. Pebble still removes
// the common prefixes of keys, which make up most of the postings.
func noCompression() *sstable.CompressionProfile { return sstable.NoCompression }

// pebbleLogger drops Pebble's informational messages.
type pebbleLogger struct {
	store *Store
	log   *slog.Logger
}

func (l pebbleLogger) Infof(string, ...any) {}

func (l pebbleLogger) Errorf(format string, args ...any) { l.log.Error(fmt.Sprintf(format, args...)) }

// Fatalf reports a violated invariant of Pebble; files hides the I/O errors that would lead here. The directory is
// removed, so that the next start succeeds.
func (l pebbleLogger) Fatalf(format string, args ...any) {
	_ = Remove(l.store.options.FS, l.store.options.Dir)
	panic("search index: " + fmt.Sprintf(format, args...))
}

func (s *Store) appendProgress(b []byte) []byte {
	version := uint64(formatVersion)
	if s.hasLongKeys {
		version = longKeysVersion
	}
	b = varint.Append(b, version, s.progress.Complete, s.progress.Checkpoint, s.progress.Newest, s.progress.Term, uint64(s.progress.Work), uint64(s.nextNumber))
	return varint.Append(b, currentPlaceholders)
}

func (s *Store) decodeProgress(value []byte) error {
	d := varint.Decoder{Rest: value}
	version := d.Uvarint()
	s.upgradable, s.hasLongKeys = version == upgradableVersion, version == longKeysVersion
	if version != formatVersion && !s.upgradable && !s.hasLongKeys {
		return fmt.Errorf("the index has format %d, and this release uses format %d", version, formatVersion)
	}
	s.progress = Progress{Complete: d.Uvarint(), Checkpoint: d.Uvarint(), Newest: d.Uvarint(), Term: d.Uvarint(), Work: time.Duration(d.Uvarint())}
	s.nextNumber = uint32(d.Uvarint())
	s.placeholders = noPlaceholders
	if d.More() {
		s.placeholders = d.Uvarint()
	}
	return decodeError(&d)
}

func (s *Store) openIndexes() (indexes []*Index, err error) {
	err = each(s.db, appendKey(nil, 0, []byte{kindDefinition}), func(key, value []byte) error {
		_, number := splitPostingKey(key)
		d := varint.Decoder{Rest: value}
		x, err := openIndex(s.db, number, string(d.Bytes()), string(d.Bytes()), s.options.Vectors)
		indexes = append(indexes, x)
		return err
	})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(indexes, func(a, b *Index) int { return strings.Compare(a.Name, b.Name) })
	return indexes, nil
}

// Remove durably deletes the directory of a Store that is not open.
func Remove(on vfs.FS, dir string) error {
	if _, err := on.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := on.RemoveAll(dir); err != nil {
		return err
	}
	return fsutil.SyncDir(on.OpenDir, on.PathDir(dir))
}

// Progress returns the progress of the last Batch.
func (s *Store) Progress() Progress { return s.progress }

// fail records that the contents cannot be trusted, unless err is nil.
func (s *Store) fail(err error) {
	if err != nil && s.failure.CompareAndSwap(nil, &err) {
		close(s.failed)
	}
}

// Failed returns a channel that is closed when the Store turns out to be damaged. The owner must then close and remove it.
func (s *Store) Failed() <-chan struct{} { return s.failed }

// Err returns the reason why the Store has failed, or nil.
func (s *Store) Err() error {
	if err := s.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// CacheBytes returns the size of the cache of records.
func (s *Store) CacheBytes() int64 { return int64(len(s.records.slots)) * recordSlotBytes }

// DiskBytes returns the size of the current tables.
func (s *Store) DiskBytes() int64 { return int64(s.db.Metrics().Table.Local.LiveSize) }

// pollInterval is how often Flush and Throttle check the database while they wait.
const pollInterval = 5 * time.Millisecond

// StartFlush begins to make all batches durable.
func (s *Store) StartFlush() error {
	s.unflushedRemovals.Store(0)
	_, err := s.db.AsyncFlush()
	return err
}

// Flush makes all batches durable. It gives up if ctx ends or a table cannot be written.
func (s *Store) Flush(ctx context.Context) error {
	errorsBefore := s.writeErrors.Load()
	done, err := s.db.AsyncFlush()
	for err == nil {
		select {
		case <-done:
			return s.Err()
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pollInterval):
		}
		if s.writeErrors.Load() > errorsBefore {
			err = errUnwritable
		}
	}
	return err
}

// maxWriteErrors is the number of failed writes of tables after which Throttle gives up.
const maxWriteErrors = 8

// Throttle waits while flushes or compactions are far behind. It fails if they cannot write.
func (s *Store) Throttle(ctx context.Context) error {
	if s.unchecked < int(s.options.MemTableSize/4) {
		return s.Err()
	}
	s.unchecked = 0
	s.wakeReclaimer()
	for errorsBefore := s.writeErrors.Load(); ; {
		if s.writeErrors.Load()-errorsBefore >= maxWriteErrors {
			return errUnwritable
		}
		if m := s.db.Metrics(); m.MemTable.Size <= maxMemTables*s.options.MemTableSize && m.Levels[0].Sublevels <= maxSublevels {
			return s.Err()
		}
		select {
		case <-s.failed:
			return s.Err()
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pollInterval):
		}
	}
}

// Close ends all queries and closes the database. Batches since the last flush are lost.
func (s *Store) Close() error {
	s.mu.Lock()
	last, views := s.mu.current, s.mu.views
	s.mu.current, s.mu.views = nil, nil
	s.mu.Unlock()
	close(s.closing)
	s.readers.Wait()
	var err error
	for v := range views {
		err = errors.Join(err, v.snapshot.Close())
	}
	for _, x := range last.indexes {
		x.forget()
	}
	s.abandoned.Store(true)
	s.stopReclaimer()
	s.reclaimer.Wait()
	return errors.Join(err, s.db.Close())
}
