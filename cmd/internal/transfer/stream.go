package transfer

import (
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
)

// A large stream is sent in parts: first an empty stream, then its entries, and then its metadata, groups, consumers
// and pending entries. These are the commands that redis-server writes to its append-only file. As there, the
// consumers' last-seen times are lost, and so are pending entries that have been deleted from the stream.

const (
	// largeValueBytes is the payload size above which a stream, or a collection with per-element TTLs (timed.go), is
	// sent in parts. The RDB reader returns both as a single item. A Scan uses the same limit for all types.
	largeValueBytes = 1 << 20
	// maxPipelined limits the number of commands that are sent before their replies are read.
	maxPipelined = 1000
)

// keyWriter collects commands on one key, and sends them in transactions of limited size.
type keyWriter struct {
	sink commandSink
	item *rdb.Item
	list [][][]byte
	size int
	err  error
}

// add queues a copy of a command, and flushes the queue when it is full. It returns false once an error has occurred.
func (c *keyWriter) add(words ...[]byte) bool {
	args := make([][]byte, len(words))
	for i, w := range words {
		args[i] = slices.Clone(w)
		c.size += len(w)
	}
	if c.list = append(c.list, args); len(c.list) == maxPipelined || c.size >= maxAddBytes {
		c.flush()
	}
	return c.err == nil
}

// alreadyApplied reports whether an error reply means that a repeated XADD or XGROUP CREATE had succeeded before.
func alreadyApplied(refused ServerError) bool {
	return refused.code() == "BUSYGROUP" || strings.Contains(string(refused), "equal or smaller than the target stream top item")
}

// flush sends the queued commands as one transaction, and records a failure in c.err. After an error it discards them.
func (c *keyWriter) flush() {
	if c.err == nil && len(c.list) > 0 {
		c.err = c.sink.AskAll(c.item.DB, c.item.Key, c.list, alreadyApplied)
	}
	c.list, c.size = c.list[:0], 0
}

// sendStream sends a large stream in parts.
func (l *loader) sendStream(it *rdb.Item, s *rdb.Stream) error {
	nothing := &rdb.Stream{Entries: func(func(value.EntryID, [][]byte) bool) {}}
	var err error
	if l.payload, err = rdb.AppendDump(l.payload[:0], rdb.Object{Kind: value.Stream, Stream: nothing}); err != nil {
		return err
	}
	if err := l.beginKey(it); err != nil || l.skipParts {
		return err
	}
	l.skipParts = true // the file has no further parts of this key
	c := &keyWriter{sink: l.sink, item: it}
	for id, fields := range s.Entries {
		if !c.add(append([][]byte{[]byte("XADD"), it.Key, id.AppendText(nil)}, fields...)...) {
			break
		}
	}
	c.add([]byte("XSETID"), it.Key, s.Last.AppendText(nil), []byte("ENTRIESADDED"), strconv.AppendUint(nil, s.Added, 10), []byte("MAXDELETEDID"), s.Deleted.AppendText(nil))
	for i := range s.Groups {
		c.addGroup(&s.Groups[i])
	}
	if c.flush(); c.err == nil {
		c.err = l.finishKey(it)
	}
	return partialKeyError(it, c.err)
}

// addGroup queues the commands that recreate a consumer group with its consumers and pending entries.
func (c *keyWriter) addGroup(g *rdb.StreamGroup) {
	key := c.item.Key
	c.add([]byte("XGROUP"), []byte("CREATE"), key, g.Name, g.Last.AppendText(nil), []byte("ENTRIESREAD"), strconv.AppendInt(nil, g.Read, 10))
	delivered := make(map[value.EntryID]rdb.StreamPending, g.Count)
	for p := range g.Pending {
		delivered[p.ID] = p
	}
	for _, consumer := range g.Consumers {
		if consumer.HasReleased() {
			for id := range consumer.Pending {
				count := strconv.AppendUint(nil, delivered[id].Count, 10)
				c.add([]byte("XNACK"), key, g.Name, []byte("SILENT"), []byte("IDS"), []byte("1"), id.AppendText(nil), []byte("RETRYCOUNT"), count, []byte("FORCE"))
			}
			continue
		}
		c.add([]byte("XGROUP"), []byte("CREATECONSUMER"), key, g.Name, consumer.Name)
		for id := range consumer.Pending {
			p := delivered[id]
			if !c.add([]byte("XCLAIM"), key, g.Name, consumer.Name, []byte("0"), id.AppendText(nil), []byte("TIME"), strconv.AppendInt(nil, p.Time, 10),
				[]byte("RETRYCOUNT"), strconv.AppendUint(nil, p.Count, 10), []byte("JUSTID"), []byte("FORCE")) {
				return
			}
		}
	}
}
