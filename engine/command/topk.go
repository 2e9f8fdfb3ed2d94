package command

import (
	"fmt"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/topk"
)

// topKCommands operate on Top-K sketches, which track the most frequent items. Replies and errors match RedisBloom.
var topKCommands = []Command{
	{
		Name: "TOPK.ADD", Arity: -3, Flags: Write | DenyOOM, Keys: oneKey(RW | Access | Insert), Do: topKAdd, Event: "topk.add",
		probe: probeItems(topKCount, elementsFrom(2, 1)),
		Group: "topk", Since: "8.0.0", Summary: "Adds items to a Top-K sketch and returns the items that they expel from the top list.", Syntax: "key item...", Complexity: "O(N*K)",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "TOPK.COUNT", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: topKCount,
		Group: "topk", Since: "8.0.0", Summary: "Returns the estimated counts of items in a Top-K sketch.", Syntax: "key item...", Complexity: "O(N*K)",
	},
	{
		Name: "TOPK.INCRBY", Arity: -4, Flags: Write | DenyOOM, Keys: oneKey(RW | Access | Insert), Do: topKIncrBy, Event: "topk.incrby",
		probe: probeItems(topKCount, elementsFrom(2, 2)),
		Group: "topk", Since: "8.0.0", Summary: "Increments the counts of items in a Top-K sketch and returns the items that they expel from the top list.",
		Syntax: "key pair(item increment:integer)...", Complexity: "O(N*K)", Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "TOPK.INFO", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: topKInfo,
		Group: "topk", Since: "8.0.0", Summary: "Returns the k, width, depth and decay of a Top-K sketch.", Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "TOPK.LIST", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: topKList,
		Group: "topk", Since: "8.0.0", Summary: "Returns the most frequent items of a Top-K sketch.", Syntax: "key [WITHCOUNT]", Complexity: "O(K*log(K))",
	},
	{
		Name: "TOPK.QUERY", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: topKQuery,
		Group: "topk", Since: "8.0.0", Summary: "Checks whether each given item is in the top list of a Top-K sketch.", Syntax: "key item...", Complexity: "O(N*K)",
	},
	{
		Name: "TOPK.RESERVE", Arity: -3, Flags: Write | DenyOOM | Fast, Keys: oneKey(OW | Insert), Do: topKReserve, Event: "topk.reserve",
		Group: "topk", Since: "8.0.0", Summary: "Creates an empty Top-K sketch, which tracks the most frequent items.",
		Syntax: "key topk:integer [counts(width:integer depth:integer decay:double)]", Complexity: "O(K)",
	},
}

// requireTopK opens the sketch at key for adding or looking up items. If the key is missing or holds no valid sketch, it
// writes the error and returns false. The caller should close the sketch.
func requireTopK(tx *keyspace.Tx, key []byte, w reply.Writer) (*topk.Top, bool) {
	t, _, ok := openTopK(tx, key, tx.Level() < levelPackedTopK, w)
	return t, ok
}

// openTopK is like requireTopK, but decodes the items only if withItems is set. It also returns the sketch's k.
func openTopK(tx *keyspace.Tx, key []byte, withItems bool, w reply.Writer) (t *topk.Top, k uint32, ok bool) {
	b, ok := lookupSketchStore(tx, key, value.Top, w)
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
	tx.StriveMore(len(t.Heap) * costPerVisit)
	return t, max(k, uint32(len(t.Heap))), true
}

func topKReserve(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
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
	b, ok := lookupSketchStore(tx, args[1], value.Top, w)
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
	// slotsPerStep is the number of top items that can be compared with a new item in one step.
	slotsPerStep = 64
	// maxTopBytes limits the total size of the top items, which a command may have to read.
	maxTopBytes = 16 << 20
)

// topKSteps returns the number of steps needed to look up every stride-th item.
func topKSteps(t *topk.Top, items [][]byte, stride int) int {
	return hashingSteps(items, stride, int(t.Depth)) + len(items)/stride*(t.K()/slotsPerStep)
}

// checkTopKAdd reports whether adding every stride-th item stays within the size and step limits. Otherwise it writes
// the error. decaySteps is the number of counter decays that the additions may cause in each row.
func checkTopKAdd(tx *keyspace.Tx, t *topk.Top, items [][]byte, stride, decaySteps int, w reply.Writer) bool {
	total, longest := 0, 0
	for i := 0; i < len(items); i += stride {
		total, longest = total+len(items[i]), max(longest, len(items[i]))
	}
	if enforcesLimits(tx) && t.HeapBytes()+min(total, longest*t.K()) > maxTopBytes {
		w.Error(fmt.Sprintf("TopK: the listed items may have %d MB together", maxTopBytes>>20))
		return false
	}
	return checkSteps(tx, topKSteps(t, items, stride)+decaySteps*int(t.Depth), t.CellBytes(), w)
}

// addToTopK adds n occurrences of item, and replies with the item that this expels from the top list, or null.
func addToTopK(tx *keyspace.Tx, t *topk.Top, item []byte, n uint32, w reply.Writer) {
	tx.StriveMore(len(item)*int(t.Depth) + t.K()*costPerVisit)
	switch expelled, err := t.Add(item, n, tx.Rand); {
	case err != nil:
		w.Error("TopK: " + err.Error())
	case expelled == nil:
		w.Null()
	default:
		w.Bulk(expelled)
	}
}

func topKAdd(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	t, ok := requireTopK(tx, args[1], w)
	if !ok || !checkTopKAdd(tx, t, args[2:], 1, 0, w) {
		return
	}
	w.Array(len(args) - 2)
	for _, item := range args[2:] {
		addToTopK(tx, t, item, 1, w)
	}
	t.Save()
	t.Close()
}

// maxTopKIncrement limits each increment of TOPK.INCRBY.
const maxTopKIncrement = 100_000

func topKIncrBy(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	pairs := args[2:]
	if len(pairs)%2 != 0 {
		w.Error("ERR wrong number of arguments for 'topk.incrby' command")
		return
	}
	t, ok := requireTopK(tx, args[1], w)
	if !ok {
		return
	}
	by, decaySteps := make([]uint32, len(pairs)/2), 0
	for i := range by {
		n, ok := value.ParseInt(pairs[2*i+1])
		if !ok || n < 0 || n > maxTopKIncrement {
			w.Error("TopK: increment must be an integer greater or equal to 0 and smaller or equal to 100,000")
			return
		}
		by[i] = uint32(n)
		decaySteps += t.WearSteps(by[i])
	}
	if !checkTopKAdd(tx, t, pairs, 2, decaySteps, w) {
		return
	}
	w.Array(len(by))
	for i, n := range by {
		addToTopK(tx, t, pairs[2*i], n, w)
	}
	t.Save()
	t.Close()
}

func topKQuery(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replyPerTopKItem(tx, args, w, func(t *topk.Top, item []byte) { w.Bool(t.Has(item)) })
}

func topKCount(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replyPerTopKItem(tx, args, w, func(t *topk.Top, item []byte) { w.Int(int64(t.Count(item))) })
}

// replyPerTopKItem implements TOPK.QUERY and TOPK.COUNT. It replies with an array, and calls answer to write the
// element for each item.
func replyPerTopKItem(tx *keyspace.Tx, args [][]byte, w reply.Writer, answer func(t *topk.Top, item []byte)) {
	t, ok := requireTopK(tx, args[1], w)
	if !ok || !checkSteps(tx, topKSteps(t, args[2:], 1), t.CellBytes(), w) {
		return
	}
	w.Array(len(args) - 2)
	for _, item := range args[2:] {
		tx.StriveMore(len(item)*int(t.Depth) + t.K()*costPerVisit)
		answer(t, item)
	}
	t.Close()
}

func topKList(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	counts := len(args) == 3 && isWord(args[2], "WITHCOUNT")
	if len(args) > 2 && !counts {
		w.Error("WITHCOUNT keyword expected")
		return
	}
	t, _, ok := openTopK(tx, args[1], true, w)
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

func topKInfo(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	t, k, ok := openTopK(tx, args[1], tx.Level() < levelBoundedValues, w)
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
