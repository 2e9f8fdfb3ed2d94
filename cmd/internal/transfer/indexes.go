package transfer

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/search/schema"
)

// Search indexes never stop an import, because they hold no data of their own. An index is created on the target if its
// FT.CREATE command is known and the target accepts it. Everything else is reported. An index that the target already
// has is left unchanged.

// indexTracker records the source's search indexes, and the warnings about them. It is safe for concurrent use.
type indexTracker struct {
	// isRenumbered is set if the source's database 0 is not the target's, so that no index can be copied.
	isRenumbered bool

	warn func(text string) // receives each new warning; may be nil

	mu struct {
		lock.Leaf
		// pending has the indexes and aliases that createPending has not handled yet. A value is the encoded definition, or
		// nil if only the name is known.
		pending      map[string][]byte
		pendingBytes int
		created      map[string]bool
		warnings     []indexWarning
		// undeleted counts the drops of indexes whose documents remain on the target.
		undeleted unsupported
	}
}

// indexWarning describes a difference between the search indexes of the source and the target.
type indexWarning struct {
	index string // dropping this index makes the warning obsolete; empty if it is not about one index
	text  string
}

const (
	maxIndexWarnings = keyspace.MaxIndexes
	// maxPendingIndexes and maxPendingBytes limit indexTracker.mu.pending.
	maxPendingIndexes = rdb.MaxSearchIndexes
	maxPendingBytes   = 2 * keyspace.MaxIndexBytes

	warnUnnamed  = "the source has search indexes whose names are unknown: list them there with FT._LIST, and run FT.CREATE again for each"
	warnOverflow = "further warnings about search indexes are omitted: compare FT._LIST on the source and the target"
)

// The replies to FT.CREATE and FT.ALIASADD for a name that is taken.
const (
	indexExists ServerError = "Index already exists"
	aliasExists ServerError = "Alias already exists"
)

// newIndexTracker returns the tracker for an import from a running server.
func (o *Import) newIndexTracker() *indexTracker {
	x := newIndexTracker(o.Warn)
	x.isRenumbered = !o.Databases.keepsIndexes()
	return x
}

func newIndexTracker(warn func(text string)) *indexTracker {
	x := &indexTracker{warn: warn}
	x.mu.pending, x.mu.created = map[string][]byte{}, map[string]bool{}
	return x
}

// warnf records a warning about an index, unless it has been recorded before.
func (x *indexTracker) warnf(index, format string, args ...any) {
	w := indexWarning{index, fmt.Sprintf(format, args...)}
	x.mu.Lock()
	if len(x.mu.warnings) >= maxIndexWarnings {
		w = indexWarning{text: warnOverflow}
	}
	isNew := !slices.Contains(x.mu.warnings, w)
	if isNew {
		x.mu.warnings = append(x.mu.warnings, w)
	}
	x.mu.Unlock()
	if isNew && x.warn != nil {
		x.warn(w.text)
	}
}

// addPending records an index for createPending. spec is nil if the definition is unknown. As on a server, the first
// definition of a name wins.
func (x *indexTracker) addPending(name string, spec []byte) {
	x.mu.Lock()
	_, exists := x.mu.pending[name]
	size := x.mu.pendingBytes + len(name) + len(spec)
	fits := len(x.mu.pending) < maxPendingIndexes && size <= maxPendingBytes
	if !exists && fits {
		x.mu.pending[name], x.mu.pendingBytes = spec, size
	}
	x.mu.Unlock()
	if !exists && !fits {
		x.warnf("", warnOverflow)
	}
}

// addFile records the search indexes of an RDB file.
func (x *indexTracker) addFile(d *rdb.SearchData) {
	for _, spec := range d.Definitions {
		if commands, err := schema.Commands(spec); err == nil {
			x.addPending(string(commands[0][1]), spec)
		} else {
			x.warnf("", warnUnnamed)
		}
	}
	for _, index := range d.Named {
		x.addPending(index.Name, nil)
		for _, alias := range index.Aliases {
			x.addPending(alias, []byte(keyspace.AliasDefinition(alias, index.Name).Spec))
		}
	}
	if d.Unnamed {
		x.warnf("", warnUnnamed)
	}
	if d.Dictionaries {
		x.warnf("", "the source's spelling dictionaries (FT.DICTADD) were not imported: Larder does not support them")
	}
}

// dropped forgets an alias, or an index and its aliases, that the source has dropped.
func (x *indexTracker) dropped(name string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for other, spec := range x.mu.pending {
		if _, index, isAlias := keyspace.ParseAlias(string(spec)); other == name || isAlias && index == name {
			x.mu.pendingBytes -= len(other) + len(spec)
			delete(x.mu.pending, other)
		}
	}
	delete(x.mu.created, name)
	x.mu.warnings = slices.DeleteFunc(x.mu.warnings, func(w indexWarning) bool { return w.index == name })
}

// flushed forgets all indexes, after the source has flushed the database that they cover.
func (x *indexTracker) flushed() {
	x.mu.Lock()
	defer x.mu.Unlock()
	clear(x.mu.pending)
	clear(x.mu.created)
	x.mu.pendingBytes, x.mu.warnings, x.mu.undeleted = 0, nil, unsupported{}
}

// documentsRemain records that the source has deleted the documents of an index, and the target has not.
func (x *indexTracker) documentsRemain(name string) {
	x.mu.Lock()
	if x.mu.undeleted.count++; x.mu.undeleted.first == "" {
		x.mu.undeleted.first = fmt.Sprintf("%.100q", name)
	}
	x.mu.Unlock()
	x.warnf("", "the source dropped search index %.100q with its documents, which remain on the target: delete them there", name)
}

// alterPending adds fields to a pending index, and reports whether it knows the definition and the fields are valid.
func (x *indexTracker) alterPending(name string, fields [][]byte) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	old := x.mu.pending[name]
	if old == nil || schema.EndsWith(string(old), fields) {
		return old != nil
	}
	spec := schema.Alter(string(old), fields)
	if _, err := schema.Decode(spec); err != nil {
		return false
	}
	x.mu.pending[name], x.mu.pendingBytes = spec, x.mu.pendingBytes+len(spec)-len(old)
	return true
}

func isAlias(spec []byte) bool {
	_, _, ok := keyspace.ParseAlias(string(spec))
	return ok
}

// creationOrder returns the names of pending definitions in ascending order, those of aliases last.
func creationOrder(pending map[string][]byte) []string {
	var indexes, aliases []string
	for _, name := range slices.Sorted(maps.Keys(pending)) {
		if isAlias(pending[name]) {
			aliases = append(aliases, name)
		} else {
			indexes = append(indexes, name)
		}
	}
	return append(indexes, aliases...)
}

// finishCreate records the outcome of the commands for a definition.
func (x *indexTracker) finishCreate(name string, spec []byte, err error) {
	switch {
	case errors.Is(err, indexExists), errors.Is(err, aliasExists), err == nil && isAlias(spec):
	case err == nil:
		x.mu.Lock()
		defer x.mu.Unlock()
		x.mu.created[name] = true
	case isAlias(spec):
		x.warnf(name, "alias %.100q was not imported: %v; run this command once its index exists: %s", name, err, schema.CreateCommand(spec))
	default:
		x.warnf(name, "search index %.100q was not imported: %v; correct this command and run it again: %.*s",
			name, err, schema.MaxBytes, schema.CreateCommand(spec))
	}
}

// createPending creates the pending indexes that the target lacks, and warns of those that it cannot create.
func (x *indexTracker) createPending(t *Target) {
	x.mu.Lock()
	pending := x.mu.pending
	x.mu.pending, x.mu.pendingBytes = map[string][]byte{}, 0
	x.mu.Unlock()
	if len(pending) == 0 {
		return
	}
	existing, _ := t.indexNames() // after an error, all indexes count as missing
	var outage error
	for _, name := range creationOrder(pending) {
		spec := pending[name]
		switch {
		case x.isRenumbered:
			x.warnf(name, "search index %.100q was not imported, because Larder indexes only database 0", name)
		case slices.Contains(existing, name):
		case spec == nil:
			x.warnf(name, "search index %.100q was not imported: run its FT.CREATE command again", name)
		case outage != nil: // do not wait for the target once per index
			x.finishCreate(name, spec, outage)
		default:
			commands, err := schema.Commands(spec)
			for i := 0; i < len(commands) && err == nil; i++ {
				_, _, err = t.Ask(keyspace.IndexedDB, true, commands[i]...)
			}
			if err != nil && isRetryable(err) {
				outage = err
			}
			x.finishCreate(name, spec, err)
		}
	}
}

// addListed records the indexes of a running source from its reply to FT._LIST. Most errors mean that the source has no
// search module.
func (x *indexTracker) addListed(names []string, err error) {
	var refused ServerError
	if errors.As(err, &refused) && refused.code() == "NOPERM" {
		x.warnf("", "cannot check whether the source has search indexes, which would not be imported: %v", refused)
	}
	for _, name := range names {
		x.addPending(name, nil)
	}
}

// compare warns of the indexes of a running source that the target lacks. It does nothing if the source is unreachable.
func (x *indexTracker) compare(source *Dialer, from string, t *Target) {
	c, err := source.dial(from)
	if err != nil {
		return
	}
	defer c.Close()
	x.addListed(parseIndexNames(c.callStrings("FT._LIST")))
	x.createPending(t)
}

// CompareIndexes returns a warning for each search index of a running source that the target lacks. The result is empty
// if a server is unreachable.
func CompareIndexes(source *Dialer, from string, target *Dialer, to string) []string {
	t, _ := Connect(target, to) // the slot map is not needed
	if t == nil {
		return nil
	}
	defer t.Close()
	x := newIndexTracker(nil)
	x.compare(source, from, t)
	var r Imported
	x.addTo(&r)
	return r.IndexWarnings
}

// addTo stores the number of created indexes and the current warnings in r.
func (x *indexTracker) addTo(r *Imported) {
	x.mu.Lock()
	defer x.mu.Unlock()
	r.Indexes = len(x.mu.created)
	for _, w := range x.mu.warnings {
		r.IndexWarnings = append(r.IndexWarnings, w.text)
	}
	if x.mu.undeleted.count > 0 {
		skipped := map[string]*unsupported{"deletion of the documents of a search index": &x.mu.undeleted}
		r.Foreign += (&survey{skipped: skipped}).unsupportedList()
	}
}

// indexNames returns the names of the server's search indexes.
func (t *Target) indexNames() ([]string, error) {
	return parseIndexNames(t.callNode(t.nodeAt(t.addressOf(0)), keyspace.IndexedDB, []byte("FT._LIST")))
}

// parseIndexNames converts the reply to FT._LIST.
func parseIndexNames(r reply, err error) (names []string, _ error) {
	for _, name := range r.list {
		names = append(names, string(name.text))
	}
	return names, err
}

// keepingIndexes calls flush, which empties the target and thereby drops its search indexes, and then creates them again.
func (f *follower) keepingIndexes(to *Target, flush func() error) error {
	names, _ := to.indexNames() // a target that cannot list indexes is assumed to have none
	if len(names) == 0 {
		return flush()
	}
	x := &exporter{Export: &Export{Dialer: f.Dialer}, withoutKeys: true, indexes: newIndexTracker(nil)}
	_, readErr := x.readSnapshot(snapshotPart{address: to.addressOf(0)}, nil, func(*rdb.File, *rdb.Item) error { return nil })
	flushErr := flush() // some shards may have been flushed despite an error
	if !errors.Is(flushErr, errImportLost) {
		x.indexes.createPending(to)
	}
	remaining, _ := to.indexNames()
	for _, name := range names {
		if !slices.Contains(remaining, name) {
			f.indexes.warnf("", "restarting the copy dropped the target's search index %.100q: run its FT.CREATE command again after the import%s",
				name, describeCause(readErr))
		}
	}
	return flushErr
}

// describeCause formats the cause of a warning, if there is one.
func describeCause(err error) string {
	if err == nil {
		return ""
	}
	return fmt.Sprintf(" (its definition could not be read: %v)", err)
}

// createCommands returns the commands that create the pending indexes and aliases whose definitions are known, and the names of
// the others. Both are sorted by name.
func (x *indexTracker) createCommands() (commands, names []string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, name := range creationOrder(x.mu.pending) {
		if spec := x.mu.pending[name]; spec != nil {
			commands = append(commands, schema.CommandLines(spec)...)
		} else {
			names = append(names, name)
		}
	}
	return commands, names
}

// writePending writes the known definitions of the pending indexes to an RDB file.
func (x *indexTracker) writePending(out *rdb.FileWriter) error {
	x.mu.Lock()
	pending := maps.Clone(x.mu.pending)
	x.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(pending)) {
		if spec := pending[name]; spec != nil {
			if err := out.Index(string(spec)); err != nil {
				return err
			}
		}
	}
	return nil
}
