package command

import (
	"bytes"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/hll"
)

// hyperLogLogCommands operate on HyperLogLogs, which are strings in the format of package hll.
var hyperLogLogCommands = []Command{
	{
		Name: "PFADD", Arity: -2, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Insert), Do: pfAdd, Event: "pfadd",
		Group: "hyperloglog", Since: "2.8.9", Summary: "Adds elements to a HyperLogLog and reports whether its estimate may have changed.",
		Syntax: "key [element]...", Complexity: "O(M)",
	},
	{
		Name: "PFCOUNT", Arity: -2, Flags: ReadOnly, Do: pfCount, Gets: true,
		Keys: []KeySpec{{
			First: 1, Last: -1, Step: 1, Use: RW | Access,
			Notes: "RW because it may change the internal representation of the key, and propagate to replicas",
		}},
		Group: "hyperloglog", Since: "2.8.9", Summary: "Returns the estimated cardinality of a HyperLogLog, or of the union of several.",
		Syntax: "key...", Complexity: "O(N)",
	},
	{
		Name: "PFDEBUG", Arity: 3, Flags: Write | DenyOOM | Admin, Do: pfDebug,
		Keys:  []KeySpec{{First: 2, Last: 2, Step: 1, Use: RW | Access}},
		Group: "hyperloglog", Since: "2.8.9", Summary: "Inspects or changes the internal encoding of a HyperLogLog.",
		Syntax: "subcommand key", Complexity: "O(N)",
	},
	{
		Name: "PFMERGE", Arity: -2, Flags: Write | DenyOOM, Grows: GrowsByKeys, Do: pfMerge, Event: "pfadd",
		Keys: []KeySpec{
			{First: 1, Last: 1, Step: 1, Use: RW | Access | Insert},
			{First: 2, Last: -1, Step: 1, Use: RO | Access},
		},
		Group: "hyperloglog", Since: "2.8.9", Summary: "Merges HyperLogLogs into a destination key.",
		Syntax: "destkey sourcekey...", Complexity: "O(N)",
	},
}

const errCorruptHyperLogLog = "INVALIDOBJ Corrupted HLL object detected"

// lookupHyperLogLog returns the bytes of the HyperLogLog at key, and whether the key exists. If the key holds anything
// else, it writes the error and returns ok false.
func lookupHyperLogLog(tx *keyspace.Tx, key []byte, w reply.Writer) (b []byte, found, ok bool) {
	e, found, ok := lookupShortString(tx, key, w)
	if ok && found && !hll.Is(e.Value) {
		w.Error("WRONGTYPE Key is not a valid HyperLogLog string value.")
		return nil, false, false
	}
	// a valid HyperLogLog is never this long: it would have more runs than registers
	if ok && e.Long() && tx.Level() >= levelBoundedValues {
		w.Error(errCorruptHyperLogLog)
		return nil, false, false
	}
	return e.Value, found, ok
}

// putHyperLogLog stores a modified HyperLogLog and invalidates its cached cardinality. The key keeps its TTL. found is
// whether the key existed.
func putHyperLogLog(tx *keyspace.Tx, key, b []byte, found bool) {
	hll.Outdate(b)
	if !found {
		tx.Put(tx.DB(), key, keyspace.Entry{Kind: value.String, Enc: value.Raw, Value: b})
		return
	}
	copy(tx.Grow(tx.DB(), key, len(b), value.Raw), b)
}

func pfAdd(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	old, found, ok := lookupHyperLogLog(tx, args[1], w)
	if !ok {
		return
	}
	if found && hll.IsDense(old) {
		w.Int(addToDense(tx, args[1], old, args[2:]))
		return
	}
	changed := !found
	var s hll.Sketch
	if !found {
		s.Bytes = hll.New()
		tx.CountChanges(1)
	}
	for _, element := range args[2:] {
		register, run := hll.Place(element)
		if s.Bytes == nil {
			s.Bytes = bytes.Clone(old) // copy before the first modification
		}
		raised, err := s.Raise(register, run)
		if err != nil {
			w.Error(errCorruptHyperLogLog)
			return
		}
		if raised {
			changed = true
			tx.CountChanges(1)
		}
	}
	if !changed {
		w.Int(0)
		return
	}
	putHyperLogLog(tx, args[1], s.Bytes, found)
	w.Int(1)
}

// addToDense implements PFADD for the dense sketch b at key, which it changes in place. It returns the reply.
func addToDense(tx *keyspace.Tx, key, b []byte, elements [][]byte) (changed int64) {
	for _, element := range elements {
		register, run := hll.Place(element)
		if hll.Get(b, register) >= run {
			continue
		}
		if changed == 0 {
			b, changed = tx.Grow(tx.DB(), key, len(b), value.Raw), 1
			hll.Outdate(b)
		}
		hll.Put(b, register, run)
		tx.CountChanges(1)
	}
	return changed
}

// sketchCounter serves all shards of the process.
var sketchCounter hll.Counter

func pfCount(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args) == 2 {
		b, found, ok := lookupHyperLogLog(tx, args[1], w)
		switch {
		case !ok:
			return
		case !found:
			w.Int(0)
			return
		}
		tx.StriveFor(registerElements)
		n, err := sketchCounter.Count(args[1], b)
		if err != nil {
			w.Error(errCorruptHyperLogLog)
			return
		}
		w.Int(cardinalityReply(tx, n))
		return
	}
	var all hll.Registers
	if mergeHyperLogLogs(tx, args[1:], all.Merge, w) {
		w.Int(cardinalityReply(tx, all.Count()))
	}
}

// cardinalityReply returns the reply of PFCOUNT for an estimate. Only a value that PFADD did not write can overflow.
func cardinalityReply(tx *keyspace.Tx, estimate uint64) int64 {
	if estimate == 1<<63 && tx.Arithmetic().Saturates {
		return -1
	}
	return int64(estimate)
}

// registerElements is the script cost of one pass over the registers of a HyperLogLog, expressed in collection
// elements.
const registerElements = 128

// mergeHyperLogLogs calls merge with each of the HyperLogLogs at keys. On failure it writes the error and returns false.
func mergeHyperLogLogs(tx *keyspace.Tx, keys [][]byte, merge func(sketch []byte) error, w reply.Writer) bool {
	tx.StriveFor(registerElements)
	repeats := readOnce(tx, keys)
	for _, key := range keys {
		if repeats.skip(tx, key) {
			continue
		}
		tx.StriveFor(registerElements)
		b, found, ok := lookupHyperLogLog(tx, key, w)
		if !ok {
			return false
		}
		if found && merge(b) != nil {
			w.Error(errCorruptHyperLogLog)
			return false
		}
	}
	return true
}

func pfMerge(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	old, found, ok := lookupHyperLogLog(tx, args[1], w)
	if !ok {
		return
	}
	s := hll.Sketch{Bytes: hll.New(), Ascending: true}
	var sparse hll.Registers // the union of the sparse sketches
	hasSparse := found && !hll.IsDense(old)
	if found {
		s.Bytes = bytes.Clone(old) // the next lookup may delete an expired key
	}
	if hasSparse && sparse.Merge(old) != nil {
		w.Error(errCorruptHyperLogLog)
		return
	}
	merge := func(b []byte) error {
		if !hll.IsDense(b) {
			hasSparse = true
			return sparse.Merge(b)
		}
		_ = s.MakeDense() // cannot fail, because the sketch has been validated
		hll.MergeDense(s.Bytes, b)
		return nil
	}
	if !mergeHyperLogLogs(tx, args[2:], merge, w) {
		return
	}
	if hasSparse {
		for register, run := range sparse.Raised {
			_, _ = s.Raise(register, run) // likewise
		}
	}
	putHyperLogLog(tx, args[1], s.Bytes, found)
	w.Simple(reply.OK)
}

func pfDebug(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	b, found, ok := lookupHyperLogLog(tx, args[2], w)
	switch {
	case !ok:
		return
	case !found:
		w.Error("ERR The specified key does not exist")
		return
	}
	switch {
	case isWord(args[1], "GETREG"):
		if makeHyperLogLogDense(tx, args[2], b, w) {
			var all hll.Registers
			mergeHyperLogLogs(tx, args[2:3], all.Merge, w) // cannot fail for a dense sketch
			w.Array(len(all))
			for _, run := range all {
				w.Int(int64(run))
			}
		}
	case isWord(args[1], "DECODE"):
		if hll.IsDense(b) {
			w.Error("ERR HLL encoding is not sparse")
			return
		}
		w.BulkString(hll.Runs(b))
	case isWord(args[1], "ENCODING"):
		if hll.IsDense(b) {
			w.Simple("dense")
			return
		}
		w.Simple("sparse")
	case isWord(args[1], "TODENSE"):
		was := hll.IsDense(b)
		if !makeHyperLogLogDense(tx, args[2], b, w) {
			return
		}
		if was {
			w.Int(0)
			return
		}
		w.Int(1)
	default:
		w.Error("ERR Unknown PFDEBUG subcommand '" + string(args[1]) + "'")
	}
}

// makeHyperLogLogDense converts b, the HyperLogLog at key, to the dense encoding and stores it. If b is corrupt, it
// writes the error and returns false.
func makeHyperLogLogDense(tx *keyspace.Tx, key, b []byte, w reply.Writer) bool {
	if hll.IsDense(b) {
		return true
	}
	s := hll.Sketch{Bytes: b}
	if err := s.MakeDense(); err != nil {
		w.Error(errCorruptHyperLogLog)
		return false
	}
	copy(tx.Grow(tx.DB(), key, len(s.Bytes), value.Raw), s.Bytes)
	return true
}
