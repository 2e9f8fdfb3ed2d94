package rdb

import (
	"encoding/binary"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

// streamForm says what a version of a stream's layout has.
type streamForm struct{ figures, active, producers, released bool }

var streamForms = map[byte]streamForm{
	typeStream: {}, typeStream2: {figures: true}, typeStream3: {figures: true, active: true},
	typeStream4: {figures: true, active: true, producers: true},
	typeStream5: {figures: true, active: true, producers: true, released: true},
}

// stream reads a stream to its end, and finds it sound before anything of it is given out.
func (r *reader) stream(typ byte) (Object, error) {
	form, s := streamForms[typ], &Stream{}
	nodes, err := r.size(2)
	if err != nil {
		return Object{}, err
	}
	again, n, last := *r, uint64(0), value.EntryID{}
	for range nodes {
		err := r.streamNode(func(id value.EntryID, _ [][]byte) (bool, error) {
			if id.Compare(last) <= 0 {
				return false, damaged("the entries of a stream are out of order")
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
		r, more := again, true
		for i := uint64(0); i < nodes && more; i++ {
			_ = r.streamNode(func(id value.EntryID, fields [][]byte) (bool, error) { // there is no error: all was read before
				more = yield(id, fields)
				return more, nil
			})
		}
	}
	numbers, err := r.sizes(3)
	if err != nil {
		return Object{}, err
	}
	s.Last, s.Added = value.EntryID{Ms: numbers[1], Seq: numbers[2]}, n
	if numbers[0] != n && (!r.recounts || nodes == 0) || last.Compare(s.Last) > 0 {
		return Object{}, damaged("a stream's figures disagree with its entries")
	}
	if form.figures {
		if numbers, err = r.sizes(5); err != nil {
			return Object{}, err
		}
		s.Deleted, s.Added = value.EntryID{Ms: numbers[2], Seq: numbers[3]}, numbers[4]
	}
	groups, err := r.size(4)
	for ; groups > 0 && err == nil; groups-- {
		var g StreamGroup
		if g, err = r.streamGroup(form); err == nil {
			s.Groups = append(s.Groups, g)
		}
	}
	if err == nil && form.producers {
		err = r.streamProducers()
	}
	if err == nil && repeats(s.Groups, func(g StreamGroup) []byte { return g.Name }) {
		err = damaged("a stream has a group twice")
	}
	return Object{Kind: value.Stream, Len: int(n), Stream: s}, err
}

// size reads a number of what takes at least so many bytes each.
func (r *reader) size(bytes uint64) (uint64, error) {
	n, special, err := r.length()
	if err == nil && (special || n > uint64(len(r.b))/bytes) {
		err = damaged("more elements announced than there is room for")
	}
	return n, err
}

// sizes reads numbers.
func (r *reader) sizes(count int) (list []uint64, err error) {
	for range count {
		n, special, err := r.length()
		if err != nil {
			return nil, err
		}
		if special {
			return nil, damaged("bad length")
		}
		list = append(list, n)
	}
	return list, nil
}

func (r *reader) rawID() (id value.EntryID, err error) {
	b, err := r.take(16)
	if err == nil {
		id = value.EntryID{Ms: binary.BigEndian.Uint64(b), Seq: binary.BigEndian.Uint64(b[8:])}
	}
	return id, err
}

func (r *reader) time() (int64, error) {
	b, err := r.take(8)
	if err != nil {
		return 0, err
	}
	return int64(binary.LittleEndian.Uint64(b)), nil
}

// packedReader takes elements off a listpack.
type packedReader struct {
	p   *listpack
	err error
}

func (x *packedReader) text() []byte {
	if x.err != nil {
		return nil
	}
	text, more, err := x.p.next()
	if err == nil && !more {
		err = damaged("a node of a stream ends early")
	}
	x.err = err
	return text
}

func (x *packedReader) number() int64 {
	text := x.text()
	n, ok := value.ParseInt(text)
	if x.err == nil && !ok {
		x.err = damaged("no number where a node of a stream has one")
	}
	return n
}

// count is a number of elements to come.
func (x *packedReader) count() int {
	n := x.number()
	if x.err == nil && (n < 0 || n > int64(len(x.p.r.b))) {
		x.err = damaged("more elements announced than a node has room for")
	}
	if x.err != nil {
		return 0
	}
	return int(n)
}

const (
	maxFields = 1 << 20 // of an entry: no command can have more
	longNames = 1000    // bytes of names, from which on the entries of a stream do not share them
)

// streamNode takes a node off and visits its entries, as long as visit returns true.
func (r *reader) streamNode(visit func(id value.EntryID, fields [][]byte) (bool, error)) error {
	key, err := r.str()
	if err != nil {
		return err
	}
	packed, err := r.str()
	if err != nil {
		return err
	}
	head := reader{b: key}
	first, err := head.rawID()
	if err != nil || len(head.b) > 0 {
		return damaged("the ID of a stream's node")
	}
	p, err := r.listpack(packed)
	if err != nil {
		return err
	}
	x := &packedReader{p: p}
	live, gone := x.count(), x.count()
	n := x.count()
	if n > maxFields {
		return damaged("the names of a stream's node")
	}
	names := make([][]byte, n)
	shared := 0 // bytes of them, which each entry may have once unpacked
	for i := range names {
		names[i] = x.text()
		shared += len(names[i])
	}
	if x.number() != 0 && x.err == nil {
		return damaged("the names of a stream's node")
	}
	var fields [][]byte
	seen := 0
	for range live + gone {
		flags := x.number()
		id := value.EntryID{Ms: first.Ms + uint64(x.number()), Seq: first.Seq + uint64(x.number())}
		fields = x.fields(fields[:0], names, flags)
		if x.err != nil {
			return x.err
		}
		if flags&entryDeleted != 0 {
			continue
		}
		if flags&entryAsFirst != 0 && shared >= longNames {
			if r.unpacked += uint64(shared); r.unpacked > maxUnpacked {
				return damaged("a stream whose names take up more than 1 GB")
			}
		}
		seen++
		if goOn, err := visit(id, fields); err != nil || !goOn {
			return err
		}
	}
	if _, more, err := p.next(); err != nil || more || seen != live {
		return damaged("a node of a stream has other entries than it says")
	}
	return nil
}

// fields reads an entry's fields with their values, and how many elements it had.
func (x *packedReader) fields(fields, names [][]byte, flags int64) [][]byte {
	n, elements := len(names), int64(3+len(names))
	if flags&entryAsFirst == 0 {
		n = x.count()
		elements = int64(4 + 2*n)
	}
	for i := range n {
		if flags&entryAsFirst != 0 {
			fields = append(fields, names[i])
		} else {
			fields = append(fields, x.text())
		}
		fields = append(fields, x.text())
		if x.err != nil {
			return nil
		}
	}
	if x.number() != elements && x.err == nil {
		x.err = damaged("an entry of a stream has another length than it says")
	}
	return fields
}

// streamProducers passes over the messages by which a stream knows those that are sent again, and their bounds: no command tells them.
func (r *reader) streamProducers() error {
	if _, err := r.sizes(2); err != nil {
		return err
	}
	producers, err := r.size(2)
	for ; producers > 0 && err == nil; producers-- {
		var sent uint64
		if _, err = r.str(); err == nil {
			sent, err = r.size(3)
		}
		for ; sent > 0 && err == nil; sent-- {
			if _, err = r.str(); err == nil {
				_, err = r.sizes(2)
			}
		}
	}
	if err == nil {
		_, err = r.sizes(2)
	}
	return err
}

func (r *reader) streamGroup(form streamForm) (g StreamGroup, err error) {
	if g.Name, err = r.str(); err != nil {
		return g, err
	}
	numbers, err := r.sizes(2)
	if err != nil {
		return g, err
	}
	g.Last, g.Read = value.EntryID{Ms: numbers[0], Seq: numbers[1]}, -1
	if form.figures {
		if numbers, err = r.sizes(1); err != nil {
			return g, err
		}
		g.Read = max(int64(numbers[0]), -1)
	}
	pending, err := r.size(16 + 8 + 1)
	if err != nil {
		return g, err
	}
	again := *r
	ids := make([]value.EntryID, 0, pending)
	for range pending {
		p, err := r.streamPending()
		if err != nil {
			return g, err
		}
		ids = append(ids, p.ID)
	}
	g.Count = len(ids)
	g.Pending = func(yield func(StreamPending) bool) {
		r := again
		for range pending {
			if p, _ := r.streamPending(); !yield(p) { // it was read before
				return
			}
		}
	}
	if g.Consumers, err = r.streamConsumers(ids, form); err != nil {
		return g, err
	}
	return g, nil
}

func (r *reader) streamPending() (p StreamPending, err error) {
	if p.ID, err = r.rawID(); err != nil {
		return p, err
	}
	if p.Time, err = r.time(); err != nil {
		return p, err
	}
	numbers, err := r.sizes(1)
	if err == nil {
		p.Count = numbers[0]
	}
	return p, err
}

// streamConsumers reads a group's consumers. Each of the group's pending entries has to be one consumer's.
func (r *reader) streamConsumers(ids []value.EntryID, form streamForm) (list []StreamConsumer, err error) {
	n, err := r.size(1 + 8 + 1)
	if err != nil {
		return nil, err
	}
	var held []value.EntryID
	for range n {
		var c StreamConsumer
		if c.Name, err = r.str(); err == nil {
			c.Seen, err = r.time()
		}
		c.Active = c.Seen
		if form.active && err == nil {
			c.Active, err = r.time()
		}
		if err != nil {
			return nil, err
		}
		count, err := r.size(16)
		if err != nil {
			return nil, err
		}
		again := *r
		for range count {
			id, err := r.rawID()
			if err != nil {
				return nil, err
			}
			held = append(held, id)
		}
		c.Count = int(count)
		c.Pending = func(yield func(value.EntryID) bool) {
			r := again
			for range count {
				if id, _ := r.rawID(); !yield(id) { // it was read before
					return
				}
			}
		}
		list = append(list, c)
	}
	if form.released {
		free, err := r.releasedEntries()
		if err != nil {
			return nil, err
		}
		held, list = append(held, free...), WithReleased(list, free)
	}
	if repeats(list, func(c StreamConsumer) []byte { return c.Name }) {
		return nil, damaged("a group has a consumer twice")
	}
	slices.SortFunc(ids, value.EntryID.Compare)
	slices.SortFunc(held, value.EntryID.Compare)
	if !slices.Equal(ids, held) || len(slices.Compact(held)) != len(ids) {
		return nil, damaged("a group's pending entries are not those of its consumers")
	}
	return list, nil
}

// releasedConsumer gets the entries that consumers have released by XNACK, which belong to none. They were delivered in 1970, so that XAUTOCLAIM
// takes them at once.
const releasedConsumer = "xnack"

// HasReleased says whether the consumer stands for those that have released its entries.
func (c *StreamConsumer) HasReleased() bool { return c.Seen == 0 && string(c.Name) == releasedConsumer }

// releasedEntries reads them.
func (r *reader) releasedEntries() (ids []value.EntryID, err error) {
	n, err := r.size(16)
	for ; n > 0 && err == nil; n-- {
		var id value.EntryID
		if id, err = r.rawID(); err == nil {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// WithReleased are a group's consumers with the one that gets the released entries, which may be among them.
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

// repeats says whether two have the same name.
func repeats[T any](list []T, name func(T) []byte) bool {
	seen := make(map[string]bool, len(list))
	for _, x := range list {
		seen[string(name(x))] = true
	}
	return len(seen) < len(list)
}
