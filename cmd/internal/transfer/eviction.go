package transfer

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/value/rdb"
)

// A database that evicts accepts every write, so the replies do not show whether it has kept the keys of a file.

const (
	noEviction = "noeviction"
	// expiryMargin covers the delay of a query, and the difference between the clocks of the importer and the target.
	expiryMargin = time.Minute
	// A Larder database counts about bytesPerKey beside the data of a key, and evicts above evictionStart of its limit.
	bytesPerKey   = 30
	evictionStart = 0.98
)

// evictionSettings are those of one database of the target.
type evictionSettings struct {
	policy   string // empty if the target does not tell
	maxBytes int64  // not positive if the database has no limit of its own
	bytes    int64  // the part of its data that counts towards maxBytes
}

func (t *Target) evictionSettings(db int) evictionSettings {
	r, err := t.callNode(t.nodeAt(t.seed), db, []byte("INFO"), []byte("memory"), []byte("dbstats"))
	if err != nil {
		return evictionSettings{}
	}
	stats := infoField(string(r.text), fmt.Sprint("dbstat_", db))
	_, policy, found := strings.Cut(stats, ",policy=")
	if !found {
		return evictionSettings{policy: infoField(string(r.text), "maxmemory_policy")}
	}
	policy, _, _ = strings.Cut(policy, ",")
	return evictionSettings{policy, numberAfter(stats, "max_bytes="), numberAfter(stats, ",bytes=")}
}

// evictionRemedy returns the advice for a database that must not evict.
func evictionRemedy(db int) string {
	return fmt.Sprintf("run DB.CONFIG %d POLICY %s, and make sure that its limits leave room for all keys", db, noEviction)
}

// checkEvictions adds to m.result.Evictions for each database that has not kept the file's keys.
func (m *importer) checkEvictions() error {
	for _, db := range slices.Sorted(maps.Keys(m.survey.databases)) {
		settings := m.target.evictionSettings(db)
		if settings.policy == noEviction {
			continue
		}
		missing, size, err := m.countMissing(db)
		size = max(size, settings.bytes)
		var loss string
		switch {
		case err != nil:
			return err
		case settings.maxBytes > 0 && float64(size) > evictionStart*float64(settings.maxBytes): // eviction may not have begun yet
			loss = fmt.Sprintf("evicts keys, because it needs about %d bytes, and its limit is %d", size, settings.maxBytes)
		case missing > 0:
			loss = fmt.Sprintf("has evicted %d of the file's keys, unless clients have deleted them", missing)
		default:
			continue
		}
		m.result.Evictions = append(m.result.Evictions, fmt.Sprintf("database %d %s: to keep them, %s", db, loss, evictionRemedy(db)))
	}
	return nil
}

// countMissing returns how many of the file's keys a database lacks, and the approximate size of all before compression.
// It ignores keys that may have expired.
func (m *importer) countMissing(db int) (missing, size int64, err error) {
	var absent atomic.Int64
	m.target.onReply = func(_ []byte, r reply, refused ServerError, _ bool) {
		if refused == "" && r.n == 0 { // the user may lack the permission
			absent.Add(1)
		}
	}
	var isIgnored bool // the current key
	_, err = m.source.forEachItem(func(f *rdb.File, it *rdb.Item) error {
		m.reportProgress("checking for evicted keys", f.Offset())
		if it.Key == nil || it.Foreign != "" || it.DB != db {
			return m.ctx.Err()
		}
		o, err := it.Part.Object()
		if !it.Further { // an empty collection fails to decode, and one with deadlines may become empty
			isIgnored = err != nil || o.Timed != nil || it.Expire != 0 && it.Expire <= m.now()+expiryMargin.Milliseconds()
		}
		if isIgnored {
			return nil
		}
		size += int64(dataSize(o))
		if it.Further {
			return nil
		}
		size += int64(len(it.Key)) + bytesPerKey
		return m.target.Send(db, []byte("EXISTS"), it.Key)
	})
	if err == nil {
		err = m.target.Settle()
	}
	return absent.Load(), size, err
}

// dataSize returns the number of bytes in a value's strings and scores.
func dataSize(o rdb.Object) int {
	const scoreSize = 8
	n := len(o.String)
	switch {
	case o.Elements != nil:
		for e := range o.Elements {
			n += len(e)
		}
	case o.Fields != nil:
		for name, v := range o.Fields {
			n += len(name) + len(v)
		}
	case o.Scores != nil:
		for member := range o.Scores {
			n += len(member) + scoreSize
		}
	case o.Stream != nil:
		for _, fields := range o.Stream.Entries {
			for _, f := range fields {
				n += len(f)
			}
		}
	}
	return n
}
