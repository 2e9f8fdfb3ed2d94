package command

import (
	"fmt"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/topk"
)

// Commands on lists of the most frequent items, with the replies and errors of RedisBloom.
var topCommands = []Command{
	{
		Name: "TOPK.ADD", Arity: -3, Flags: Write | DenyOOM, Keys: oneKey(RW | Access | Insert), Do: topAdd, Event: "topk.add",
		Group: "topk", Since: "8.0.0", Summary: "Counts items, and returns those that have left the list for them.", Syntax: "key item...", Complexity: "O(N*K)",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "TOPK.COUNT", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: topCount,
		Group: "topk", Since: "8.0.0", Summary: "Returns about how often items came.", Syntax: "key item...", Complexity: "O(N*K)",
	},
	{
		Name: "TOPK.INCRBY", Arity: -4, Flags: Write | DenyOOM, Keys: oneKey(RW | Access | Insert), Do: topIncrBy, Event: "topk.incrby",
		Group: "topk", Since: "8.0.0", Summary: "Counts items several times, and returns those that have left the list for them.",
		Syntax: "key pair(item increment:integer)...", Complexity: "O(N*K)", Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "TOPK.INFO", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: topInfo,
		Group: "topk", Since: "8.0.0", Summary: "Returns how long the list is, and how many counts it has.", Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "TOPK.LIST", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: topList,
		Group: "topk", Since: "8.0.0", Summary: "Returns the most frequent items.", Syntax: "key [WITHCOUNT]", Complexity: "O(K*log(K))",
	},
	{
		Name: "TOPK.QUERY", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: topQuery,
		Group: "topk", Since: "8.0.0", Summary: "Determines whether items are among the most frequent ones.", Syntax: "key item...", Complexity: "O(N*K)",
	},
	{
		Name: "TOPK.RESERVE", Arity: -3, Flags: Write | DenyOOM | Fast, Keys: oneKey(OW | Insert), Do: topReserve, Event: "topk.reserve",
		Group: "topk", Since: "8.0.0", Summary: "Creates a list of the most frequent items.",
		Syntax: "key topk:integer [counts(width:integer depth:integer decay:double)]", Complexity: "O(K)",
	},
}

// lookupTop opens the list under a key. ok is false where an error has been answered.
func lookupTop(tx *keyspace.Tx, key []byte, w reply.Writer) (*topk.Top, bool) {
	t, _, ok := openTop(tx, key, true, w)
	return t, ok
}

// openTop is lookupTop, which reads the k items only if they are wanted.
func openTop(tx *keyspace.Tx, key []byte, withItems bool, w reply.Writer) (t *topk.Top, k uint32, ok bool) {
	b, ok := lookupValue(tx, key, value.Top, w)
	if !ok {
		return nil, 0, false
	}
	if !b.found {
		w.Error("TopK: key does not exist")
		return nil, 0, false
	}
	var err error
	if withItems {
		t, err = topk.Open(b)
	} else {
		t, k, err = topk.OpenHeader(b)
	}
	if err != nil {
		w.Error("TopK: " + err.Error())
		return nil, 0, false
	}
	tx.StriveMore(len(t.Heap) * effortOfLooking)
	return t, max(k, uint32(len(t.Heap))), true
}

func topReserve(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args) != 3 && len(args) != 6 {
		w.Error("ERR wrong number of arguments for 'topk.reserve' command")
		return
	}
	if _, found := tx.GetPart(tx.DB(), args[1]); found {
		w.Error("TopK: key already exists")
		return
	}
	sizes, decay := [3]uint32{1: 8, 2: 7}, 0.9
	for i, name := range []string{"k", "width", "depth"} {
		if i+2 == min(len(args), 5) {
			break
		}
		n, ok := value.ParseInt(args[2+i])
		if !ok || n < 1 || n > 1<<32-1 {
			w.Error("TopK: invalid " + name)
			return
		}
		sizes[i] = uint32(n)
	}
	if len(args) == 6 {
		var ok bool
		if decay, ok = value.ParseDouble(args[5]); !ok || !(decay > 0 && decay <= 1) {
			w.Error("TopK: invalid decay value. must be '<= 1' & '> 0'")
			return
		}
	}
	b, ok := lookupValue(tx, args[1], value.Top, w)
	if !ok {
		return
	}
	if _, err := topk.Create(b, sizes[0], sizes[1], sizes[2], decay); err != nil {
		w.Error("TopK: " + err.Error())
		return
	}
	w.Simple(reply.OK)
}

const (
	// slotsPerStep is how many listed items are compared with a new one in a step.
	slotsPerStep = 64
	// maxTopBytes limits the size of the listed items, which every command reads.
	maxTopBytes = 16 << 20
)

// topSteps returns the steps for looking up every stride-th item.
func topSteps(t *topk.Top, items [][]byte, stride int) int {
	return hashingSteps(items, stride, int(t.Depth)) + len(items)/stride*(len(t.Heap)/slotsPerStep)
}

// topTakes reports whether every stride-th item may be added, which may lower so many counts in each row. Otherwise it answers the error.
func topTakes(tx *keyspace.Tx, t *topk.Top, items [][]byte, stride, wear int, w reply.Writer) bool {
	total, longest := 0, 0
	for i := 0; i < len(items); i += stride {
		total, longest = total+len(items[i]), max(longest, len(items[i]))
	}
	if enforcesLimits(tx) && t.HeapBytes()+min(total, longest*len(t.Heap)) > maxTopBytes {
		w.Error(fmt.Sprintf("TopK: the listed items may have %d MB together", maxTopBytes>>20))
		return false
	}
	return withinSteps(tx, topSteps(t, items, stride)+wear*int(t.Depth), t.CellBytes(), w)
}

// topCounts counts an item, and answers with the one that has left the list.
func topCounts(tx *keyspace.Tx, t *topk.Top, item []byte, n uint32, w reply.Writer) {
	tx.StriveMore(len(item)*int(t.Depth) + len(t.Heap)*effortOfLooking)
	switch expelled, err := t.Add(item, n, tx.Rand); {
	case err != nil:
		w.Error("TopK: " + err.Error())
	case expelled == nil:
		w.Null()
	default:
		w.Bulk(expelled)
	}
}

func topAdd(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	t, ok := lookupTop(tx, args[1], w)
	if !ok || !topTakes(tx, t, args[2:], 1, 0, w) {
		return
	}
	w.Array(len(args) - 2)
	for _, item := range args[2:] {
		topCounts(tx, t, item, 1, w)
	}
	t.Save()
}

// mostIncrement is how often an item may come at once.
const mostIncrement = 100_000

func topIncrBy(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	pairs := args[2:]
	if len(pairs)%2 != 0 {
		w.Error("ERR wrong number of arguments for 'topk.incrby' command")
		return
	}
	t, ok := lookupTop(tx, args[1], w)
	if !ok {
		return
	}
	by, wear := make([]uint32, len(pairs)/2), 0
	for i := range by {
		n, ok := value.ParseInt(pairs[2*i+1])
		if !ok || n < 0 || n > mostIncrement {
			w.Error("TopK: increment must be an integer greater or equal to 0 and smaller or equal to 100,000")
			return
		}
		by[i] = uint32(n)
		wear += t.WearSteps(by[i])
	}
	if !topTakes(tx, t, pairs, 2, wear, w) {
		return
	}
	w.Array(len(by))
	for i, n := range by {
		topCounts(tx, t, pairs[2*i], n, w)
	}
	t.Save()
}

func topQuery(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	topEach(tx, args, w, func(t *topk.Top, item []byte) { w.Bool(t.Has(item)) })
}

func topCount(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	topEach(tx, args, w, func(t *topk.Top, item []byte) { w.Int(int64(t.Count(item))) })
}

func topEach(tx *keyspace.Tx, args [][]byte, w reply.Writer, answer func(t *topk.Top, item []byte)) {
	t, ok := lookupTop(tx, args[1], w)
	if !ok || !withinSteps(tx, topSteps(t, args[2:], 1), t.CellBytes(), w) {
		return
	}
	w.Array(len(args) - 2)
	for _, item := range args[2:] {
		tx.StriveMore(len(item)*int(t.Depth) + len(t.Heap)*effortOfLooking)
		answer(t, item)
	}
}

func topList(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	counts := len(args) == 3 && isWord(args[2], "WITHCOUNT")
	if len(args) > 2 && !counts {
		w.Error("WITHCOUNT keyword expected")
		return
	}
	t, ok := lookupTop(tx, args[1], w)
	if !ok {
		return
	}
	list := t.List()
	if counts {
		w.Array(2 * len(list))
	} else {
		w.Array(len(list))
	}
	for _, s := range list {
		w.Bulk(s.Item)
		if counts {
			w.Int(int64(s.Count))
		}
	}
}

func topInfo(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	t, k, ok := openTop(tx, args[1], tx.Level() < boundedValues, w)
	if !ok {
		return
	}
	w.Map(4)
	w.Simple("k")
	w.Int(int64(k))
	w.Simple("width")
	w.Int(int64(t.Width))
	w.Simple("depth")
	w.Int(int64(t.Depth))
	w.Simple("decay")
	w.Double(t.Decay)
}
