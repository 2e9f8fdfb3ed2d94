package rdb

import (
	"encoding/binary"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

// streamFeatures lists the optional data in a version of the stream layout: the counters of Redis 7.0, the consumers' active time,
// the state of idempotent producers, and the entries released by XNACK.
type streamFeatures struct{ counters, activeTime, producers, released bool }

var streamVersions = map[byte]streamFeatures{
	typeStream: {}, typeStream2: {counters: true}, typeStream3: {counters: true, activeTime: true},
	typeStream4: {counters: true, activeTime: true, producers: true},
	typeStream5: {counters: true, activeTime: true, producers: true, released: true},
}

// readStream reads and validates a whole stream. The result's iterators decode its entries again on demand.
func (r *reader) readStream(typ byte) (Object, error) {
	features, s := streamVersions[typ], &Stream{}
	nodes, err := r.readStrictCount(2)
	if err != nil {
		return Object{}, err
	}
	start, n, last := *r, uint64(0), value.EntryID{}
	for range nodes {
		err := r.readStreamNode(func(id value.EntryID, _ [][]byte) (bool, error) {
			if id.Compare(last) <= 0 {
				return false, formatError("the entries of a stream are out of order")
			}
			last = id
			n++
			return true, nil
		})
		if err != nil {
			return Object{}, err
		}
	}
	s.Entries = func(yield func(value.EntryID, [][]byte) bool) {
		r, more := start, true
		for i := uint64(0); i < nodes && more; i++ {
			_ = r.readStreamNode(func(id value.EntryID, fields [][]byte) (bool, error) { // cannot fail, since the nodes have been validated
				more = yield(id, fields)
				return more, nil
			})
		}
	}
	numbers, err := r.readNumbers(3)
	if err != nil {
		return Object{}, err
	}
	s.Last, s.Added = value.EntryID{Ms: numbers[1], Seq: numbers[2]}, n
	if numbers[0] != n && (!r.recountStreams || nodes == 0) || last.Compare(s.Last) > 0 {
		return Object{}, formatError("a stream's length or last ID does not match its entries")
	}
	if features.counters {
		if numbers, err = r.readNumbers(5); err != nil {
			return Object{}, err
		}
		s.Deleted, s.Added = value.EntryID{Ms: numbers[2], Seq: numbers[3]}, numbers[4]
	}
	groups, err := r.readStrictCount(4)
	for ; groups > 0 && err == nil; groups-- {
		var g StreamGroup
		if g, err = r.readStreamGroup(features); err == nil {
			s.Groups = append(s.Groups, g)
		}
	}
	if err == nil && features.producers {
		err = r.skipStreamProducers()
	}
	if err == nil && hasDuplicateNames(s.Groups, func(g StreamGroup) []byte { return g.Name }) {
		err = formatError("a stream has two groups with the same name")
	}
	return Object{Kind: value.Stream, Len: int(n), Stream: s}, err
}

// readStrictCount is like readCount, but rejects the special forms of a string.
func (r *reader) readStrictCount(minBytes uint64) (uint64, error) {
	n, special, err := r.readLength()
	if err == nil && (special || n > uint64(len(r.b))/minBytes) {
		err = formatError("a count in a stream is invalid or exceeds the remaining data")
	}
	return n, err
}

// readNumbers reads count integers that are encoded as lengths.
func (r *reader) readNumbers(count int) (list []uint64, err error) {
	for range count {
		n, special, err := r.readLength()
		if err != nil {
			return nil, err
		}
		if special {
			return nil, formatError("bad length")
		}
		list = append(list, n)
	}
	return list, nil
}

// readRawID reads an ID of 16 big-endian bytes.
func (r *reader) readRawID() (id value.EntryID, err error) {
	b, err := r.take(16)
	if err == nil {
		id = value.EntryID{Ms: binary.BigEndian.Uint64(b), Seq: binary.BigEndian.Uint64(b[8:])}
	}
	return id, err
}

// readTimestamp reads 8 bytes of little-endian Unix milliseconds.
func (r *reader) readTimestamp() (int64, error) {
	b, err := r.take(8)
	if err != nil {
		return 0, err
	}
	return int64(binary.LittleEndian.Uint64(b)), nil
}

// streamNodeReader reads the listpack elements of a stream node. It keeps the first error in err, and then returns zero values.
type streamNodeReader struct {
	p   *listpack
	err error
}

func (x *streamNodeReader) nextString() []byte {
	if x.err != nil {
		return nil
	}
	text, more, err := x.p.next()
	if err == nil && !more {
		err = formatError("a stream node is truncated")
	}
	x.err = err
	return text
}

func (x *streamNodeReader) nextInt() int64 {
	text := x.nextString()
	n, ok := value.ParseInt(text)
	if x.err == nil && !ok {
		x.err = formatError("expected an integer in a stream node")
	}
	return n
}

// nextCount reads a count of following elements, and checks it against the remaining size of the node.
func (x *streamNodeReader) nextCount() int {
	n := x.nextInt()
	if x.err == nil && (n < 0 || n > int64(len(x.p.r.b))) {
		x.err = formatError("a count in a stream node is invalid or exceeds the remaining data")
	}
	if x.err != nil {
		return 0
	}
	return int(n)
}

const (
	maxFields           = 1 << 20 // per entry; no command can add more
	minChargedNameBytes = 1000    // shared field names of this total size count towards maxExpandedBytes for each entry
)

// readStreamNode reads one node, and calls visit for each entry that is not deleted, until visit returns false or an error. The
// fields slice is reused between calls.
func (r *reader) readStreamNode(visit func(id value.EntryID, fields [][]byte) (bool, error)) error {
	key, err := r.readString()
	if err != nil {
		return err
	}
	packed, err := r.readString()
	if err != nil {
		return err
	}
	head := reader{b: key}
	first, err := head.readRawID()
	if err != nil || len(head.b) > 0 {
		return formatError("invalid ID of a stream node")
	}
	p, err := r.wrapListpack(packed)
	if err != nil {
		return err
	}
	x := &streamNodeReader{p: p}
	live, deleted := x.nextCount(), x.nextCount()
	n := x.nextCount()
	if n > maxFields {
		return formatError("too many field names in a stream node")
	}
	names := make([][]byte, n)
	nameBytes := 0 // every entry that shares the names expands by this much
	for i := range names {
		names[i] = x.nextString()
		nameBytes += len(names[i])
	}
	if x.nextInt() != 0 && x.err == nil {
		return formatError("the field names of a stream node are not terminated")
	}
	var fields [][]byte
	seen := 0
	for range live + deleted {
		flags := x.nextInt()
		id := value.EntryID{Ms: first.Ms + uint64(x.nextInt()), Seq: first.Seq + uint64(x.nextInt())}
		fields = x.readEntryFields(fields[:0], names, flags)
		if x.err != nil {
			return x.err
		}
		if flags&entryDeleted != 0 {
			continue
		}
		if flags&entrySameFields != 0 && nameBytes >= minChargedNameBytes {
			if r.expandedBytes += uint64(nameBytes); r.expandedBytes > maxExpandedBytes {
				return formatError("the field names of a stream expand to more than 1 GB")
			}
		}
		seen++
		if proceed, err := visit(id, fields); err != nil || !proceed {
			return err
		}
	}
	if _, more, err := p.next(); err != nil || more || seen != live {
		return formatError("the entries of a stream node do not match its count")
	}
	return nil
}

// readEntryFields appends an entry's alternating fields and values to fields, and verifies the element count that ends the entry.
// names are the field names of the master entry.
func (x *streamNodeReader) readEntryFields(fields, names [][]byte, flags int64) [][]byte {
	n, elements := len(names), int64(3+len(names))
	if flags&entrySameFields == 0 {
		n = x.nextCount()
		elements = int64(4 + 2*n)
	}
	for i := range n {
		if flags&entrySameFields != 0 {
			fields = append(fields, names[i])
		} else {
			fields = append(fields, x.nextString())
		}
		fields = append(fields, x.nextString())
		if x.err != nil {
			return nil
		}
	}
	if x.nextInt() != elements && x.err == nil {
		x.err = formatError("a stream entry has the wrong element count")
	}
	return fields
}

// skipStreamProducers skips the IDs and limits with which a stream deduplicates the messages of idempotent producers. No command
// exposes them.
func (r *reader) skipStreamProducers() error {
	if _, err := r.readNumbers(2); err != nil {
		return err
	}
	producers, err := r.readStrictCount(2)
	for ; producers > 0 && err == nil; producers-- {
		var sent uint64
		if _, err = r.readString(); err == nil {
			sent, err = r.readStrictCount(3)
		}
		for ; sent > 0 && err == nil; sent-- {
			if _, err = r.readString(); err == nil {
				_, err = r.readNumbers(2)
			}
		}
	}
	if err == nil {
		_, err = r.readNumbers(2)
	}
	return err
}

// readStreamGroup reads a consumer group with its pending entries and consumers.
func (r *reader) readStreamGroup(features streamFeatures) (g StreamGroup, err error) {
	if g.Name, err = r.readString(); err != nil {
		return g, err
	}
	numbers, err := r.readNumbers(2)
	if err != nil {
		return g, err
	}
	g.Last, g.Read = value.EntryID{Ms: numbers[0], Seq: numbers[1]}, -1
	if features.counters {
		if numbers, err = r.readNumbers(1); err != nil {
			return g, err
		}
		g.Read = max(int64(numbers[0]), -1)
	}
	pending, err := r.readStrictCount(16 + 8 + 1)
	if err != nil {
		return g, err
	}
	start := *r
	ids := make([]value.EntryID, 0, pending)
	for range pending {
		p, err := r.readPendingEntry()
		if err != nil {
			return g, err
		}
		ids = append(ids, p.ID)
	}
	g.Count = len(ids)
	g.Pending = func(yield func(StreamPending) bool) {
		r := start
		for range pending {
			if p, _ := r.readPendingEntry(); !yield(p) { // cannot fail, since it was read above
				return
			}
		}
	}
	if g.Consumers, err = r.readConsumers(ids, features); err != nil {
		return g, err
	}
	return g, nil
}

func (r *reader) readPendingEntry() (p StreamPending, err error) {
	if p.ID, err = r.readRawID(); err != nil {
		return p, err
	}
	if p.Time, err = r.readTimestamp(); err != nil {
		return p, err
	}
	numbers, err := r.readNumbers(1)
	if err == nil {
		p.Count = numbers[0]
	}
	return p, err
}

// readConsumers reads a group's consumers. Each ID in ids, the group's pending entries, must belong to exactly one consumer or have
// been released. It sorts ids.
func (r *reader) readConsumers(ids []value.EntryID, features streamFeatures) (list []StreamConsumer, err error) {
	n, err := r.readStrictCount(1 + 8 + 1)
	if err != nil {
		return nil, err
	}
	var owned []value.EntryID
	for range n {
		var c StreamConsumer
		if c.Name, err = r.readString(); err == nil {
			c.Seen, err = r.readTimestamp()
		}
		c.Active = c.Seen
		if features.activeTime && err == nil {
			c.Active, err = r.readTimestamp()
		}
		if err != nil {
			return nil, err
		}
		count, err := r.readStrictCount(16)
		if err != nil {
			return nil, err
		}
		start := *r
		for range count {
			id, err := r.readRawID()
			if err != nil {
				return nil, err
			}
			owned = append(owned, id)
		}
		c.Count = int(count)
		c.Pending = func(yield func(value.EntryID) bool) {
			r := start
			for range count {
				if id, _ := r.readRawID(); !yield(id) { // cannot fail, since it was read above
					return
				}
			}
		}
		list = append(list, c)
	}
	if features.released {
		released, err := r.readReleasedEntries()
		if err != nil {
			return nil, err
		}
		owned, list = append(owned, released...), WithReleased(list, released)
	}
	if hasDuplicateNames(list, func(c StreamConsumer) []byte { return c.Name }) {
		return nil, formatError("a stream group has two consumers with the same name")
	}
	slices.SortFunc(ids, value.EntryID.Compare)
	slices.SortFunc(owned, value.EntryID.Compare)
	if !slices.Equal(ids, owned) || len(slices.Compact(owned)) != len(ids) {
		return nil, formatError("the pending entries of a stream group do not match those of its consumers")
	}
	return list, nil
}

// releasedConsumer is the name of the consumer that receives the entries released by XNACK, which in Redis have no owner. Their
// delivery time is the Unix epoch, so XAUTOCLAIM claims them at once.
const releasedConsumer = "xnack"

// HasReleased reports whether c is the placeholder consumer that owns the entries released by XNACK.
func (c *StreamConsumer) HasReleased() bool { return c.Seen == 0 && string(c.Name) == releasedConsumer }

// readReleasedEntries reads the IDs of a group's pending entries that were released by XNACK.
func (r *reader) readReleasedEntries() (ids []value.EntryID, err error) {
	n, err := r.readStrictCount(16)
	for ; n > 0 && err == nil; n-- {
		var id value.EntryID
		if id, err = r.readRawID(); err == nil {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// WithReleased assigns the released entries ids to the placeholder consumer, which it adds to list if necessary. It returns the
// updated list.
func WithReleased(list []StreamConsumer, ids []value.EntryID) []StreamConsumer {
	if len(ids) == 0 {
		return list
	}
	i := slices.IndexFunc(list, func(c StreamConsumer) bool { return string(c.Name) == releasedConsumer })
	if i < 0 {
		i = len(list)
		list = append(list, StreamConsumer{Name: []byte(releasedConsumer), Active: -1, Pending: slices.Values([]value.EntryID(nil))})
	}
	all := slices.AppendSeq(slices.Clone(ids), list[i].Pending)
	slices.SortFunc(all, value.EntryID.Compare)
	list[i].Count, list[i].Pending = len(all), slices.Values(all)
	return list
}

// hasDuplicateNames reports whether two elements of list have the same name.
func hasDuplicateNames[T any](list []T, name func(T) []byte) bool {
	seen := make(map[string]bool, len(list))
	for _, x := range list {
		seen[string(name(x))] = true
	}
	return len(seen) < len(list)
}
