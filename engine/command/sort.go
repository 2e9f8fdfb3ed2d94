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

// sortKeys are the keys of SORT: the one that is sorted, those that BY and GET make of its elements, which the arguments
// do not tell, and the destination. SORT_RO has the first two.
var sortKeys = []KeySpec{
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
		Name: "SORT", Arity: -2, Flags: Write | DenyOOM | MovableKeys, Grows: GrowsByKeys, Keys: sortKeys, Do: sortAny, Gets: true,
		Group: "generic", Since: "1.0.0", Summary: "Sorts a list, a set or a sorted set, and returns or stores the result.",
		Syntax: "key [BY pattern#1] [LIMIT offset_count(offset count)] [GET... pattern#1] [order{ASC|DESC}] [sorting=ALPHA] [STORE destination]", Complexity: "O(N+M*log(M))",
		Extra: "-keyspace set sortedset list dangerous",
	},
	{
		Name: "SORT_RO", Arity: -2, Flags: ReadOnly | MovableKeys, Keys: sortKeys[:2], Do: sortReadOnly,
		Group: "generic", Since: "7.0.0", Summary: "Sorts a list, a set or a sorted set, and returns the result.",
		Syntax: "key [BY pattern#1] [LIMIT offset_count(offset count)] [GET... pattern#1] [order{ASC|DESC}] [sorting=ALPHA]", Complexity: "O(N+M*log(M))",
		Extra: "-keyspace set sortedset list dangerous",
	},
}

// sortOptions are what follows the key.
type sortOptions struct {
	desc, alpha   bool
	offset, count int64        // LIMIT; a count below 0 has no bound
	by            *sortPattern // nil: by the elements themselves
	keep          bool         // a pattern of BY was constant: the elements stay in the order that they have
	get           []sortPattern
	store         []byte // nil: answer with the result
}

// parseSortOptions reads them; where they are wrong, it answers the error and returns false.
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
			if o.offset, o.count, ok = rangeArgs(w, args[1:]); !ok {
				return o, false
			}
			used = 3
		case isWord(word, "STORE") && len(args) > 1 && mayStore:
			o.store, used = args[1], 2
		case isWord(word, "BY") && len(args) > 1:
			p := newSortPattern(args[1])
			o.by, used = &p, 2
			o.keep = o.keep || !p.star // for good, whatever BY follows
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

func sortAny(tx *keyspace.Tx, args [][]byte, w reply.Writer) { sortKey(tx, args, w, true) }

func sortReadOnly(tx *keyspace.Tx, args [][]byte, w reply.Writer) { sortKey(tx, args, w, false) }

func sortKey(tx *keyspace.Tx, args [][]byte, w reply.Writer, mayStore bool) {
	o, ok := parseSortOptions(w, args[2:], mayStore)
	if !ok {
		return
	}
	s := sorting{sortOptions: o, items: tx.Scratch().List()}
	kind := tx.Kind(tx.DB(), args[1])
	if kind == value.Set && s.keep && (o.store != nil || tx.Called() && tx.Level() >= 2) {
		s.keep, s.alpha, s.by = false, true, nil // what is stored, and what a script does, may not depend on how the set is kept
	}
	switch {
	case !s.load(tx, args[1], kind):
		w.Error(reply.WrongType)
	case !s.keep && !s.sort(tx):
		w.Error("ERR One or more scores can't be converted into double")
	case s.full():
		w.Error(sortTooLarge)
	case o.store != nil:
		s.storeResult(tx, w)
	default:
		s.answer(tx, w)
	}
}

// maxSortBytes bounds the copies that one SORT makes, each counted with sortOverhead. It is a constant because Apply may not depend on
// configuration.
const (
	maxSortBytes = 1 << 30
	sortOverhead = 64
)

const sortTooLarge = "ERR SORT would need more than 1 GB of memory"

// sorting is one run of SORT. It works on copies: keys that BY and GET look up may have to be loaded or deleted.
type sorting struct {
	sortOptions
	items    *scratch.List // the elements; after sort, records (see openSortRecord)
	sorted   bool
	from, to int    // after sort: the items that LIMIT leaves
	copied   int    // bytes
	key      []byte // the last one that a pattern made
}

// countCopy counts a copy against maxSortBytes.
func (s *sorting) countCopy(b []byte) { s.copied += len(b) + sortOverhead }

// full reports whether the copies exceed maxSortBytes.
func (s *sorting) full() bool { return s.copied > maxSortBytes }

// openSortRecord splits a sorted item: the element's length (4 bytes), the element, and with ALPHA and BY the text by which it is sorted.
func openSortRecord(b []byte) (element, text []byte) {
	end := 4 + int(binary.LittleEndian.Uint32(b))
	return b[4:end], b[end:]
}

// load copies the elements of the list, set or sorted set under key; false: it holds another kind. Of an order that is
// kept, only what LIMIT leaves is loaded.
func (s *sorting) load(tx *keyspace.Tx, key []byte, kind value.Kind) bool {
	switch kind {
	case value.None:
	case value.List:
		l := tx.List(tx.DB(), key)
		from, to := s.window(l.Len())
		if from == to {
			return true
		}
		elements := l.From(from)
		if s.backwards() {
			elements = l.Backward(l.Len() - 1 - from)
		}
		for _, v := range elements {
			if s.add(v) == to-from || s.full() {
				break
			}
		}
	case value.ZSet:
		z := tx.ZSet(tx.DB(), key)
		from, to := s.window(z.Len())
		if from == to {
			return true
		}
		members := z.From(from)
		if s.backwards() {
			members = z.Backward(z.Len() - 1 - from)
		}
		for m := range members {
			if s.add(m) == to-from || s.full() {
				break
			}
		}
	case value.Set:
		set := tx.Set(tx.DB(), key)
		from, to := s.window(set.Len())
		i := 0
		for m := range set.All() {
			if i == to || s.full() {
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

// window is the places, in the order of the walk, of those of n elements that have to be loaded.
func (s *sorting) window(n int) (from, to int) {
	if from, to = 0, n; s.keep {
		from, to = s.limit(n)
	}
	return from, to
}

// backwards says whether the walk begins at the end. (A set whose order is kept has no other.)
func (s *sorting) backwards() bool { return s.keep && s.desc }

// limit is what LIMIT leaves of n elements: from <= i < to.
func (s *sorting) limit(n int) (from, to int) {
	from = int(min(max(s.offset, 0), int64(n)))
	if s.count < 0 {
		return from, n
	}
	return from, from + int(min(s.count, int64(n-from)))
}

func (s *sorting) add(element []byte) (n int) {
	s.countCopy(element)
	s.items.Add(0, element)
	return s.items.Len()
}

// sort puts the items in order; false: a score is no number. It stops where the copies become too large, or a cold key makes all in vain.
func (s *sorting) sort(tx *keyspace.Tx) bool {
	elements := s.items
	defer elements.Close()
	s.items, s.sorted = tx.Scratch().Sorted(s.compare), true
	var length [4]byte
	for element := range elements.Values() {
		if s.full() || tx.Cold() {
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

// sortKey returns the key of an item that is sorted by this value: its score, or the beginning of its text. A missing value has the score 0,
// and comes before all texts. ok is false if a score is no number.
func (s *sorting) sortKey(by []byte, found bool) (key uint64, ok bool) {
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

// comparable returns the part of a text that ALPHA compares. Redis compares C strings for a reply, and only there.
func (s *sorting) comparable(text []byte) []byte {
	if s.store != nil {
		return text
	}
	return untilNUL(text)
}

// compare orders two records with equal keys.
func (s *sorting) compare(a, b []byte) int {
	x, xText := openSortRecord(a)
	y, yText := openSortRecord(b)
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

// result returns the elements that LIMIT leaves, in order, and their number.
func (s *sorting) result() (elements iter.Seq[[]byte], n int) {
	if !s.sorted {
		return s.items.Values(), s.items.Len()
	}
	return func(yield func([]byte) bool) {
		i := 0
		for record := range s.items.Values() {
			element, _ := openSortRecord(record)
			if i >= s.to || i >= s.from && !yield(element) {
				return
			}
			i++
		}
	}, s.to - s.from
}

// answer writes the result.
func (s *sorting) answer(tx *keyspace.Tx, w reply.Writer) {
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

// storeResult makes the destination a list of the result, removes it if that is empty, and answers with the number of elements. Values
// that GET does not find are empty strings there.
func (s *sorting) storeResult(tx *keyspace.Tx, w reply.Writer) {
	result, n := s.result()
	if len(s.get) > 0 {
		values := tx.Scratch().List()
		for element := range result {
			for j := range s.get {
				v, _ := s.lookup(tx, &s.get[j], element)
				s.countCopy(v)
				if !s.full() {
					values.Add(0, v)
				}
			}
			if s.full() {
				w.Error(sortTooLarge)
				return
			}
		}
		result, n = values.Values(), values.Len()
	}
	there := tx.Clear(tx.DB(), s.store) // behind the last look: BY and GET may have read it
	tx.List(tx.DB(), s.store).Fill(result)
	tellStored(tx, s.store, eventSortStore, n > 0, there)
	w.Int(int64(n))
}
