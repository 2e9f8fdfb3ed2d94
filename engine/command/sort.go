package command

import (
	"bytes"
	"encoding/binary"
	"iter"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// sortKeySpecs describes the keys of SORT: the source, the keys that BY and GET derive from its elements, which the
// arguments do not determine, and the destination. SORT_RO uses the first two.
var sortKeySpecs = []KeySpec{
	{First: 1, Last: 1, Step: 1, Use: RO | Access},
	{
		Use: RO | Access,
		Notes: "For the optional BY/GET keyword. " +
			"It is marked 'unknown' because the key names derive from the content of the key we sort",
	},
	{
		Keyword: "STORE", From: 2, Step: 1, Use: OW | Update,
		Over:  []Operands{{"BY", 1}, {"GET", 1}, {"LIMIT", 2}, {"STORE", 1}},
		Notes: "For the optional STORE keyword. It is marked 'unknown' because the keyword can appear anywhere in the argument array",
	},
}

var sortCommands = []Command{
	{
		Name: "SORT", Arity: -2, Flags: Write | DenyOOM | MovableKeys, Grows: GrowsByKeys, Keys: sortKeySpecs, Do: sortAny, Gets: true,
		Traits: readsPatterns, clusterError: sortClusterError,
		Group: "generic", Since: "1.0.0", Summary: "Sorts the elements of a list, set or sorted set, and returns or stores the result.",
		Syntax: "key [BY pattern#1] [LIMIT offset_count(offset count)] [GET... pattern#1] [order{ASC|DESC}] [sorting=ALPHA] [STORE destination]", Complexity: "O(N+M*log(M))",
		Extra: "-keyspace set sortedset list dangerous",
	},
	{
		Name: "SORT_RO", Arity: -2, Flags: ReadOnly | MovableKeys, Keys: sortKeySpecs[:2], Do: sortReadOnly,
		Traits: readsPatterns, clusterError: sortClusterError,
		Group: "generic", Since: "7.0.0", Summary: "Returns the sorted elements of a list, set or sorted set. Read-only variant of SORT.",
		Syntax: "key [BY pattern#1] [LIMIT offset_count(offset count)] [GET... pattern#1] [order{ASC|DESC}] [sorting=ALPHA]", Complexity: "O(N+M*log(M))",
		Extra: "-keyspace set sortedset list dangerous",
	},
}

// sortOptions are the options of SORT and SORT_RO.
type sortOptions struct {
	desc, alpha   bool
	offset, count int64        // LIMIT; a negative count means no limit
	by            *sortPattern // nil sorts by the elements themselves
	noSort        bool         // a BY pattern has no *, so the elements keep their order
	get           []sortPattern
	store         []byte // nil replies with the result instead of storing it
}

// parseSortOptions parses the arguments after the key. It accepts STORE only if mayStore is set. On failure it writes
// the error and returns false.
func parseSortOptions(w reply.Writer, args [][]byte, mayStore bool) (o sortOptions, ok bool) {
	o.count = -1
	for len(args) > 0 {
		word, used := args[0], 1
		switch {
		case isWord(word, "ASC"):
			o.desc = false
		case isWord(word, "DESC"):
			o.desc = true
		case isWord(word, "ALPHA"):
			o.alpha = true
		case isWord(word, "LIMIT") && len(args) > 2:
			if o.offset, o.count, ok = intPairArgs(w, args[1:]); !ok {
				return o, false
			}
			used = 3
		case isWord(word, "STORE") && len(args) > 1 && mayStore:
			o.store, used = args[1], 2
		case isWord(word, "BY") && len(args) > 1:
			p := newSortPattern(args[1])
			o.by, used = &p, 2
			o.noSort = o.noSort || !p.hasStar // a later BY does not undo this
		case isWord(word, "GET") && len(args) > 1:
			o.get, used = append(o.get, newSortPattern(args[1])), 2
		default:
			w.Error(reply.Syntax)
			return o, false
		}
		args = args[used:]
	}
	return o, true
}

// sortAny implements SORT.
func sortAny(tx *keyspace.Tx, args [][]byte, w reply.Writer) { runSort(tx, args, w, true) }

// sortReadOnly implements SORT_RO.
func sortReadOnly(tx *keyspace.Tx, args [][]byte, w reply.Writer) { runSort(tx, args, w, false) }

// runSort implements SORT and, if mayStore is false, SORT_RO.
func runSort(tx *keyspace.Tx, args [][]byte, w reply.Writer, mayStore bool) {
	o, ok := parseSortOptions(w, args[2:], mayStore)
	if !ok {
		return
	}
	s := sorter{sortOptions: o, items: tx.Scratch().List()}
	kind := tx.Kind(tx.DB(), args[1])
	if kind == value.Set && s.noSort && (o.store != nil || tx.Called() && tx.Level() >= 2) {
		s.noSort, s.alpha, s.by = false, true, nil // stored results and scripts must not depend on the set's internal order
	}
	switch {
	case !s.load(tx, args[1], kind):
		w.Error(reply.WrongType)
	case !s.noSort && !s.sort(tx):
		w.Error("ERR One or more scores can't be converted into double")
	case s.overLimit():
		w.Error(errSortTooLarge)
	case o.store != nil:
		s.storeResult(tx, w)
	default:
		s.reply(tx, w)
	}
}

// maxSortBytes limits the total size of the copies that one SORT makes, each counted with sortOverhead. It is a
// constant because Apply must not depend on configuration.
const (
	maxSortBytes = 1 << 30
	sortOverhead = 64
)

const errSortTooLarge = "ERR SORT would need more than 1 GB of memory"

// sorter holds the state of one SORT. It works on copies of the elements, because the lookups for BY and GET may load
// or delete keys.
type sorter struct {
	sortOptions
	items    *scratch.List // the elements; after sort, records (see splitSortRecord)
	sorted   bool
	from, to int    // after sort, the range of items that LIMIT selects
	copied   int    // bytes counted toward maxSortBytes
	key      []byte // buffer for the key that a pattern produces
}

// countCopy counts a copy against maxSortBytes.
func (s *sorter) countCopy(b []byte) { s.copied += len(b) + sortOverhead }

// overLimit reports whether the copies exceed maxSortBytes.
func (s *sorter) overLimit() bool { return s.copied > maxSortBytes }

// splitSortRecord decodes a sorted item. The layout is the element's length (4 bytes), the element and, with both ALPHA
// and BY, the text to sort by.
func splitSortRecord(b []byte) (element, text []byte) {
	end := 4 + int(binary.LittleEndian.Uint32(b))
	return b[4:end], b[end:]
}

// load copies the elements of the list, set or sorted set at key. It returns false if the key holds another type. If no
// sorting is needed, it loads only the elements that LIMIT selects. It stops early, and returns true, if the copies
// exceed maxSortBytes.
func (s *sorter) load(tx *keyspace.Tx, key []byte, kind value.Kind) bool {
	switch kind {
	case value.None:
	case value.List:
		l := tx.List(tx.DB(), key)
		from, to := s.loadRange(l.Len())
		if from == to {
			return true
		}
		elements := l.From(from)
		if s.iteratesBackward() {
			elements = l.Backward(l.Len() - 1 - from)
		}
		for _, v := range elements {
			if s.add(v) == to-from || s.overLimit() {
				break
			}
		}
	case value.ZSet:
		z := tx.ZSet(tx.DB(), key)
		from, to := s.loadRange(z.Len())
		if from == to {
			return true
		}
		members := z.From(from)
		if s.iteratesBackward() {
			members = z.Backward(z.Len() - 1 - from)
		}
		for m := range members {
			if s.add(m) == to-from || s.overLimit() {
				break
			}
		}
	case value.Set:
		set := tx.Set(tx.DB(), key)
		from, to := s.loadRange(set.Len())
		i := 0
		for m := range set.All() {
			if i == to || s.overLimit() {
				break
			}
			if i >= from {
				s.add(m)
			}
			i++
		}
	default:
		return false
	}
	return true
}

// loadRange returns the range [from, to) of the n elements that load has to copy, in iteration order.
func (s *sorter) loadRange(n int) (from, to int) {
	if from, to = 0, n; s.noSort {
		from, to = s.limit(n)
	}
	return from, to
}

// iteratesBackward reports whether load starts at the end of a list or sorted set. Sets are always iterated forward.
func (s *sorter) iteratesBackward() bool { return s.noSort && s.desc }

// limit returns the range [from, to) that LIMIT selects from n elements.
func (s *sorter) limit(n int) (from, to int) {
	from = int(min(max(s.offset, 0), int64(n)))
	if s.count < 0 {
		return from, n
	}
	return from, from + int(min(s.count, int64(n-from)))
}

// add copies an element into s.items and returns the number of items.
func (s *sorter) add(element []byte) (n int) {
	s.countCopy(element)
	s.items.Add(0, element)
	return s.items.Len()
}

// sort sorts the items. It returns false if a score is not a number. It stops early, and returns true, if the copies
// exceed maxSortBytes or a cold key invalidates the run.
func (s *sorter) sort(tx *keyspace.Tx) bool {
	elements := s.items
	defer elements.Close()
	s.items, s.sorted = tx.Scratch().Sorted(s.compare), true
	var length [4]byte
	for element := range elements.Values() {
		if s.overLimit() || tx.Cold() && tx.Mode() != keyspace.Trying { // a trial collects all cold keys
			return true
		}
		by, found := element, true
		if s.by != nil {
			by, found = s.lookup(tx, s.by, element)
		}
		key, ok := s.sortKey(by, found)
		if !ok {
			return false
		}
		if found && s.alpha && s.by != nil {
			s.countCopy(by)
		} else {
			by = nil
		}
		binary.LittleEndian.PutUint32(length[:], uint32(len(element)))
		s.items.Add(key, length[:], element, by)
	}
	tx.StriveFor(s.items.Len())
	s.from, s.to = s.limit(s.items.Len())
	return true
}

// sortKey returns the integer key of an item whose sort value is by: the score or, with ALPHA, a prefix of the text. A
// missing value has the score 0, and sorts before all texts. ok is false if a score is not a number.
func (s *sorter) sortKey(by []byte, found bool) (key uint64, ok bool) {
	switch {
	case !s.alpha && !found:
		key = sortKeyOf(0)
	case !s.alpha:
		score, ok := sortScore(by)
		if !ok {
			return 0, false
		}
		key = sortKeyOf(score)
	case found:
		prefix := [8]byte{1}
		copy(prefix[1:], s.comparable(by[:min(len(by), len(prefix))]))
		key = binary.BigEndian.Uint64(prefix[:])
	}
	if s.desc {
		key = ^key
	}
	return key, true
}

// comparable returns the part of a text that ALPHA compares. Redis compares only up to the first NUL, unless it stores
// the result.
func (s *sorter) comparable(text []byte) []byte {
	if s.store != nil {
		return text
	}
	return untilNUL(text)
}

// compare orders two records whose integer keys are equal.
func (s *sorter) compare(a, b []byte) int {
	x, xText := splitSortRecord(a)
	y, yText := splitSortRecord(b)
	if s.alpha && s.by != nil {
		x, y = xText, yText
	}
	if s.alpha {
		x, y = s.comparable(x), s.comparable(y)
	}
	if s.desc {
		x, y = y, x
	}
	return bytes.Compare(x, y)
}

// result returns the elements that LIMIT selects, in order, and their number.
func (s *sorter) result() (elements iter.Seq[[]byte], n int) {
	if !s.sorted {
		return s.items.Values(), s.items.Len()
	}
	return func(yield func([]byte) bool) {
		i := 0
		for record := range s.items.Values() {
			element, _ := splitSortRecord(record)
			if i >= s.to || i >= s.from && !yield(element) {
				return
			}
			i++
		}
	}, s.to - s.from
}

// reply writes the result: the elements, or the values of the GET patterns for each element, with null for a missing
// value. It stops if a cold key invalidates the run.
func (s *sorter) reply(tx *keyspace.Tx, w reply.Writer) {
	elements, n := s.result()
	w.Array(n * max(1, len(s.get)))
	for element := range elements {
		if tx.Cold() {
			return
		}
		if len(s.get) == 0 {
			w.Bulk(element)
		}
		for j := range s.get {
			if v, found := s.lookup(tx, &s.get[j], element); found {
				w.Bulk(v)
			} else {
				w.Null()
			}
		}
	}
}

// storeResult stores the result as a list at the destination, or deletes the destination if the result is empty, and
// replies with the number of elements. A value that GET does not find is stored as an empty string. If the values
// exceed maxSortBytes, it writes an error and stores nothing.
func (s *sorter) storeResult(tx *keyspace.Tx, w reply.Writer) {
	result, n := s.result()
	if len(s.get) > 0 {
		values := tx.Scratch().List()
		for element := range result {
			for j := range s.get {
				v, _ := s.lookup(tx, &s.get[j], element)
				s.countCopy(v)
				if !s.overLimit() {
					values.Add(0, v)
				}
			}
			if s.overLimit() {
				w.Error(errSortTooLarge)
				return
			}
		}
		result, n = values.Values(), values.Len()
	}
	exists := tx.Clear(tx.DB(), s.store) // only after the last lookup, because BY and GET may read the destination
	tx.List(tx.DB(), s.store).Fill(result)
	if n > 0 {
		tx.CountChanges(n)
	}
	emitStoreEvent(tx, s.store, eventSortStore, n > 0, exists)
	w.Int(int64(n))
}
