package transfer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/psync"
	"github.com/larder-db/larder/server/datadir"
)

// Existing is the policy for keys that already exist on the target.
type Existing string

// The policies for existing keys.
const (
	Refuse  Existing = "refuse"  // import nothing if any key of the file exists
	Keep    Existing = "keep"    // keep the target's value
	Replace Existing = "replace" // overwrite the target's value
)

// Import holds the options for importing a file. Follow and Scan embed it.
type Import struct {
	// an RDB file, an append-only file, or a directory with a manifest; for Follow and Scan, the source's name
	Path            string
	To              string // HOST:PORT
	Dialer          Dialer
	Existing        Existing
	SkipUnsupported bool
	Databases       DatabaseMap // selects and renumbers the source's databases; nil for all
	Match           string      // if set, only keys that match this glob pattern are imported from a file, and no functions, indexes or feeds
	Scratch         string      // directory for a log's replay, and for sorting large collections; empty means the temporary directory
	MaxMemory       int64       // the maxmemory within which a log is replayed; 0 for a fixed limit
	Identity        string      // file with the age private keys for an encrypted RDB file; empty means that of LARDER_BACKUP_IDENTITY
	// Progress, if set, is called about once per second.
	Progress func(step string, read, size uint64, keys int64)
	// Warn, if set, receives each warning about search indexes when a Follow or a Scan first detects its cause. It may be
	// called concurrently. The result lists the warnings that still apply at the end.
	Warn func(text string)
}

// Imported is the result of an Import.
type Imported struct {
	Keys      int64 // keys written to the target
	Libraries int
	Due       int // keys skipped because they had expired
	Empty     int // empty collections skipped; old Redis versions sometimes wrote them
	// keys and libraries skipped because they already existed
	Existed  int64
	Foreign  string // skipped unsupported data, one line per kind
	Unsealed bool   // the file has no checksum
	CutOff   bool   // the log's last command was truncated, as after a crash
	Took     time.Duration
	// Evictions describes each database that has not kept all keys of a file, with the remedy.
	Evictions []string
	// Databases has those that a Scan had claimed. It is empty if that had the whole server.
	Databases keyspace.DatabaseSet

	Indexes int // search indexes created on the target
	// IndexWarnings describes the search indexes that were not carried over, with the remedy. They do not affect Whole.
	IndexWarnings []string

	Feeds int // change feeds created on the target
	// FeedWarnings is like IndexWarnings, for change feeds.
	FeedWarnings []string
}

// Whole reports whether everything in the file that had not expired was imported.
func (r *Imported) Whole() bool { return r.Existed == 0 && r.Foreign == "" && len(r.Evictions) == 0 }

// ErrRefused is wrapped by the error of an import that failed before it changed any data.
var ErrRefused = errors.New("nothing has been changed")

// PartialError is the error of an import that has failed while it was writing.
type PartialError struct {
	Cause error
	Keys  int64 // written until then
}

func (e *PartialError) Error() string {
	return fmt.Sprintf("%v; %d keys had been imported: fix the cause, then import again with --existing replace", e.Cause, e.Keys)
}

func (e *PartialError) Unwrap() error { return e.Cause }

// importer is the state of a running Import.
type importer struct {
	*Import
	ctx    context.Context // cancels the import
	now    func() int64    // Unix time in milliseconds; keys that have expired by then are skipped
	source *source
	survey *survey
	target *Target
	result Imported

	isEncrypted      bool
	keepsLibraries   bool             // other libraries are a conflict even with the Replace policy
	sharedLibraries  map[string]bool  // the target had them already, with the same code
	keptStreams      map[keyName]bool // see checkFeeds
	written, existed atomic.Int64
	lastReport       time.Time
	mu               struct {
		lock.Leaf
		names []string // the first few keys that already exist, for the error message
	}
}

// Run imports the file. An error that wraps ErrRefused occurred before anything was changed.
func (o Import) Run() (*Imported, error) { return o.RunContext(context.Background()) }

// RunContext is like Run, but stops sending keys when ctx ends.
func (o Import) RunContext(ctx context.Context) (*Imported, error) {
	begun := time.Now()
	m := &importer{Import: &o, ctx: ctx, now: func() int64 { return time.Now().UnixMilli() }, lastReport: begun}
	indexes := newIndexTracker(nil)
	indexes.isRenumbered = !o.Databases.keepsIndexes()
	var logs []string
	encrypted, err := openEncrypted(o.Path, o.Identity)
	if err == nil && encrypted == nil {
		logs, err = findLogs(o.Path)
	}
	if err != nil {
		return nil, fmt.Errorf("%w; %w", err, ErrRefused)
	}
	skipped := map[string]*unsupported{}
	path := o.Path
	if logs != nil {
		scratch, err := os.MkdirTemp(cmp.Or(o.Scratch, psync.ScratchFolder()), datadir.ImportPrefix)
		if err != nil {
			return nil, fmt.Errorf("cannot create a temporary directory to replay the log: %w; choose another location with --spool; %w", err, ErrRefused)
		}
		defer os.RemoveAll(scratch)
		path = filepath.Join(scratch, "state.rdb")
		if skipped, m.result.CutOff, err = replayToRDB(logs, scratch, path, replayBudget(o.MaxMemory), indexes, m.reportProgress); err != nil {
			return nil, fmt.Errorf("%w; %w", err, ErrRefused)
		}
	}
	if encrypted != nil {
		m.source, m.isEncrypted = encrypted, true
	} else if m.source, err = openSource(path); err != nil {
		return nil, fmt.Errorf("%w; %w", err, ErrRefused)
	}
	if o.Match != "" {
		m.source.match = []byte(o.Match)
	}
	m.source.databases = o.Databases
	if err = m.checkFile("checking", skipped); err != nil {
		return nil, err
	}
	if m.source.omitted && m.survey.keys == 0 && m.result.Foreign == "" {
		return nil, fmt.Errorf("%s has keys, but none in the databases that --db %s selects; %w", o.Path, o.Databases, ErrRefused)
	}
	if m.target, err = Connect(&o.Dialer, o.To); err != nil {
		return nil, fmt.Errorf("%w; %w", err, ErrRefused)
	}
	defer m.target.Close()
	if err = m.checkUnclaimed(); err != nil {
		return nil, err
	}
	if err = m.checkTarget(); err != nil {
		return nil, err
	}
	if err = m.load(); err != nil {
		return nil, &PartialError{Cause: err, Keys: m.result.Keys}
	}
	if o.Match == "" {
		indexes.addFile(&m.survey.search)
		indexes.createPending(m.target)
		indexes.addTo(&m.result)
		m.target.createFeeds(m.survey.feeds, &m.result)
	}
	if err = m.checkEvictions(); err != nil {
		return nil, &PartialError{Cause: err, Keys: m.result.Keys}
	}
	m.result.Took = time.Since(begun)
	return &m.result, nil
}

// checkFile reads and validates the whole file. It fails on unsupported data unless SkipUnsupported is set. step is the
// name for progress reports, and skipped is the unsupported data that an earlier log replay found.
func (m *importer) checkFile(step string, skipped map[string]*unsupported) (err error) {
	if m.survey, err = m.source.survey(func(read uint64) { m.reportProgress(step, read) }); err != nil {
		return fmt.Errorf("%w; %w", err, ErrRefused)
	}
	maps.Copy(m.survey.skipped, skipped)
	if m.result.Foreign = m.survey.unsupportedList(); m.result.Foreign != "" && !m.SkipUnsupported {
		return fmt.Errorf("%w: %s contains data that Larder does not support:%s\nuse --skip-unsupported to import the other %d keys",
			ErrRefused, m.Path, m.result.Foreign, m.survey.keys)
	}
	m.result.Unsealed = !m.survey.hasChecksum
	return nil
}

// load sends the file's function libraries and keys to the target.
func (m *importer) load() error {
	err := m.loadLibraries()
	if err == nil && m.Existing == Replace {
		err = m.target.dropFeeds(m.survey.feeds)
	}
	if err == nil {
		err = m.loadKeys()
	}
	m.result.Keys, m.result.Existed = m.written.Load(), m.existed.Load()
	return err
}

// reportProgress calls m.Progress, at most once per second.
func (m *importer) reportProgress(step string, read uint64) {
	if m.Progress == nil || time.Since(m.lastReport) < time.Second {
		return
	}
	m.lastReport = time.Now()
	size := uint64(0)
	if m.source != nil {
		size = uint64(m.source.size)
	}
	m.Progress(step, read, size, m.written.Load())
}

// checkUnclaimed fails if an import from a running server has a database of the file. A user who may not ask gets READONLY later.
func (m *importer) checkUnclaimed() error {
	if m.target.isCluster() {
		return nil
	}
	for _, db := range slices.Sorted(maps.Keys(m.survey.databases)) {
		if text, err := m.target.claimOf(db); err == nil && text != "" {
			return fmt.Errorf("%w: database %d of %s is being imported: see larder import status", ErrRefused, db, m.To)
		}
	}
	return nil
}

// checkTarget verifies that the target has all databases of the file. With the Refuse policy it also verifies that none
// of the file's feeds and keys exist, and no other library of the same name.
func (m *importer) checkTarget() error {
	if err := m.checkFirstDatabase(); err != nil {
		return err
	}
	nonEmpty := map[int]bool{}
	for _, db := range slices.Sorted(maps.Keys(m.survey.databases)) {
		for _, n := range m.target.masters() {
			r, err := m.target.callNode(n, db, []byte("DBSIZE"))
			if err != nil {
				return fmt.Errorf("%w: database %d of %s: %w", ErrRefused, db, n.address, err)
			}
			nonEmpty[db] = nonEmpty[db] || r.n > 0
		}
	}
	if err := m.checkFeeds(); err != nil {
		return err
	}
	if err := m.checkLibraries(); err != nil || m.Existing != Refuse {
		return err
	}
	return m.checkExistingKeys(nonEmpty)
}

// checkLibraries sets m.sharedLibraries, and fails if the target has a library of the file with other code that must stay.
func (m *importer) checkLibraries() error {
	if m.Existing != Refuse && !m.keepsLibraries {
		return nil
	}
	m.sharedLibraries = map[string]bool{}
	for _, l := range m.survey.libraries {
		for _, n := range m.target.masters() {
			r, err := m.target.callNode(n, 0, []byte("FUNCTION"), []byte("LIST"), []byte("LIBRARYNAME"), []byte(l.name), []byte("WITHCODE"))
			if err != nil {
				return fmt.Errorf("%w: %s: %w", ErrRefused, n.address, err)
			}
			if code, exists := libraryCodes(r)[l.name]; exists && !bytes.Equal(code, l.source) {
				return fmt.Errorf("%w: %w (for a file, also --existing keep)", ErrRefused, libraryConflict(n.address, l.name))
			} else if exists {
				m.sharedLibraries[l.name] = true
			}
		}
	}
	return nil
}

// checkFirstDatabase fails if the file has keys for database 0, but the user may not use it. New connections ignore that
// refusal, so the keys would end up in the one in which the user starts.
func (m *importer) checkFirstDatabase() error {
	if m.survey.databases[0] == 0 {
		return nil
	}
	_, err := m.target.callNode(m.target.nodeAt(m.target.seed), 0, []byte("SELECT"), []byte("0"))
	if refused, ok := errors.AsType[ServerError](err); ok && strings.Contains(string(refused), "to access database") {
		return fmt.Errorf("%w: database 0 of %s: %w; choose another with --db 0:N", ErrRefused, m.To, err)
	}
	return nil
}

// checkExistingKeys returns an error if a key of the file exists on the target. It checks only the databases marked in
// nonEmpty.
func (m *importer) checkExistingKeys(nonEmpty map[int]bool) error {
	if !slices.Contains(slices.Collect(maps.Values(nonEmpty)), true) {
		return nil
	}
	m.target.onReply = func(key []byte, r reply, refused ServerError, _ bool) {
		if refused != "" {
			m.target.fail(refused)
			return
		}
		if r.n > 0 {
			m.recordExisting(key)
		}
	}
	_, err := m.source.forEachItem(func(f *rdb.File, it *rdb.Item) error {
		m.reportProgress("checking for existing keys", f.Offset())
		if it.Key == nil || it.Foreign != "" || it.Further || !nonEmpty[it.DB] {
			return nil
		}
		return m.target.Send(it.DB, []byte("EXISTS"), it.Key)
	})
	if err == nil {
		err = m.target.Settle()
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	if n := m.existed.Load(); n > 0 {
		return fmt.Errorf("%w: %d keys of the file already exist, including %s; use --existing keep or --existing replace", ErrRefused, n, m.mu.names)
	}
	return nil
}

// recordExisting counts a key that already exists on the target, and keeps the names of the first few.
func (m *importer) recordExisting(key []byte) {
	const some = 5
	m.existed.Add(1)
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.mu.names) < some {
		m.mu.names = append(m.mu.names, fmt.Sprintf("%.100q", key))
	}
}

// loadLibraries loads the function libraries on every master, since each has its own copy. With the Keep policy, an
// existing library is counted and left unchanged.
func (m *importer) loadLibraries() error {
	for _, l := range m.survey.libraries {
		args := [][]byte{[]byte("FUNCTION"), []byte("LOAD"), l.source}
		if m.Existing == Replace || m.sharedLibraries[l.name] {
			args = [][]byte{[]byte("FUNCTION"), []byte("LOAD"), []byte("REPLACE"), l.source}
		}
		for _, n := range m.target.masters() {
			_, err := m.target.callNode(n, 0, args...)
			if err != nil && m.Existing == Keep && m.hasLibrary(n, l.name) {
				m.existed.Add(1)
				continue
			}
			if err != nil {
				return fmt.Errorf("function library %q on %s: %w", l.name, n.address, err)
			}
		}
		m.result.Libraries++
	}
	return nil
}

// ownLibraries returns the file's libraries, except those that the target had already.
func (m *importer) ownLibraries() []library {
	return slices.DeleteFunc(slices.Clone(m.survey.libraries), func(l library) bool { return m.sharedLibraries[l.name] })
}

// hasLibrary reports whether a node has the named function library. It returns false if the query fails.
func (m *importer) hasLibrary(n *node, name string) bool {
	r, err := m.target.callNode(n, 0, []byte("FUNCTION"), []byte("LIST"), []byte("LIBRARYNAME"), []byte(name))
	return err == nil && len(r.list) > 0
}

// loadKeys sends all keys and waits until the target has written them.
func (m *importer) loadKeys() error {
	m.target.onReply = func(key []byte, r reply, refused ServerError, unsure bool) {
		switch {
		case refused == "" && !r.null:
			m.written.Add(1)
		case refused != "" && refused.code() != "BUSYKEY":
			m.target.fail(fmt.Errorf("key %.100q: %w", key, refused))
		case unsure && m.Existing != Keep: // the key did not exist before, so an earlier attempt created it
			m.written.Add(1)
		default:
			m.recordExisting(key)
		}
	}
	l := &loader{sink: m.target, existing: m.Existing, now: m.now, onExists: m.recordExisting, onWritten: func() { m.written.Add(1) }}
	l.order, l.interrupted = newElementOrder(m.target, m.Scratch, m.isEncrypted), m.ctx.Err
	defer l.order.discard()
	_, err := m.source.forEachItem(func(f *rdb.File, it *rdb.Item) error {
		m.reportProgress("importing", f.Offset())
		if err := m.ctx.Err(); err != nil {
			return err
		}
		if len(m.keptStreams) > 0 && m.keptStreams[keyName{it.DB, string(it.Key)}] {
			m.recordExisting(it.Key)
			return nil
		}
		return l.sendItem(it)
	})
	m.result.Due, m.result.Empty = l.expired, l.empty
	if err != nil {
		return err
	}
	return m.target.Settle()
}
