package command

import (
	"bytes"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/hll"
)

// The commands on HyperLogLogs, which are strings of a certain form (engine/value/hll).
var hyperLogLogCommands = []Command{
	{
		Name: "PFADD", Arity: -2, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Insert), Do: pfAdd, Event: "pfadd",
		Group: "hyperloglog", Since: "2.8.9", Summary: "Adds elements to a HyperLogLog, and says whether its estimate may have changed.",
		Syntax: "key [element]...", Complexity: "O(M)",
	},
	{
		Name: "PFCOUNT", Arity: -2, Flags: ReadOnly, Do: pfCount, Gets: true,
		Keys: []KeySpec{{
			First: 1, Last: -1, Step: 1, Use: RW | Access,
			Notes: "RW because it may change the internal representation of the key, and propagate to replicas",
		}},
		Group: "hyperloglog", Since: "2.8.9", Summary: "Estimates how many different elements were added to one HyperLogLog or to any of several.",
		Syntax: "key...", Complexity: "O(N)",
	},
	{
		Name: "PFDEBUG", Arity: 3, Flags: Write | DenyOOM | Admin, Do: pfDebug,
		Keys:  []KeySpec{{First: 2, Last: 2, Step: 1, Use: RW | Access}},
		Group: "hyperloglog", Since: "2.8.9", Summary: "Shows how a HyperLogLog is stored.",
		Syntax: "subcommand key", Complexity: "O(N)",
	},
	{
		Name: "PFMERGE", Arity: -2, Flags: Write | DenyOOM, Grows: GrowsByKeys, Do: pfMerge, Event: "pfadd",
		Keys: []KeySpec{
			{First: 1, Last: 1, Step: 1, Use: RW | Access | Insert},
			{First: 2, Last: -1, Step: 1, Use: RO | Access},
		},
		Group: "hyperloglog", Since: "2.8.9", Summary: "Makes a HyperLogLog that knows the elements of several.",
		Syntax: "destkey sourcekey...", Complexity: "O(N)",
	},
}

const damagedHyperLogLog = "INVALIDOBJ Corrupted HLL object detected"

// lookupHyperLogLog is lookupString for a HyperLogLog.
func lookupHyperLogLog(tx *keyspace.Tx, key []byte, w reply.Writer) (b []byte, found, ok bool) {
	e, found, ok := lookupShortString(tx, key, w)
	if ok && found && !hll.Is(e.Value) {
		w.Error("WRONGTYPE Key is not a valid HyperLogLog string value.")
		return nil, false, false
	}
	if ok && e.Long() && tx.Level() >= boundedValues { // it has more runs than there are registers
		w.Error(damagedHyperLogLog)
		return nil, false, false
	}
	return e.Value, found, ok
}

// putHyperLogLog stores a changed one, with the time to live that the key has.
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
	changed := !found
	var s hll.Sketch
	if !found {
		s.Bytes = hll.New()
	}
	for _, element := range args[2:] {
		register, run := hll.Place(element)
		if s.Bytes == nil {
			if hll.IsDense(old) && hll.Get(old, register) >= run {
				continue
			}
			s.Bytes = bytes.Clone(old) // it may be changed from here on
		}
		raised, err := s.Raise(register, run)
		if err != nil {
			w.Error(damagedHyperLogLog)
			return
		}
		changed = changed || raised
	}
	if !changed {
		w.Int(0)
		return
	}
	putHyperLogLog(tx, args[1], s.Bytes, found)
	w.Int(1)
}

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
		n, err := hll.Count(b)
		if err != nil {
			w.Error(damagedHyperLogLog)
			return
		}
		w.Int(int64(n))
		return
	}
	var all hll.Registers
	if _, ok := mergeHyperLogLogs(tx, args[1:], &all, w); ok {
		w.Int(int64(all.Count()))
	}
}

// registerElements is as how many elements of a collection the registers of a HyperLogLog count, for the budget of scripts.
const registerElements = 128

// mergeHyperLogLogs raises the registers to those of all keys, and says whether one of them is dense.
func mergeHyperLogLogs(tx *keyspace.Tx, keys [][]byte, all *hll.Registers, w reply.Writer) (dense, ok bool) {
	tx.StriveFor(registerElements)
	again := repeatsOf(tx, keys)
	for _, key := range keys {
		if again.skips(tx, key) {
			continue
		}
		tx.StriveFor(registerElements)
		b, found, ok := lookupHyperLogLog(tx, key, w)
		if !ok {
			return false, false
		}
		if !found {
			continue
		}
		dense = dense || hll.IsDense(b)
		if err := all.Merge(b); err != nil {
			w.Error(damagedHyperLogLog)
			return false, false
		}
	}
	return dense, true
}

func pfMerge(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	old, found, ok := lookupHyperLogLog(tx, args[1], w)
	if !ok {
		return
	}
	s := hll.Sketch{Bytes: hll.New(), Ascending: true}
	var all hll.Registers
	dense := false
	if found {
		s.Bytes, dense = bytes.Clone(old), hll.IsDense(old) // looking the next key up may delete one that is due
		if all.Merge(old) != nil {
			w.Error(damagedHyperLogLog)
			return
		}
	}
	others, ok := mergeHyperLogLogs(tx, args[2:], &all, w)
	if !ok {
		return
	}
	if dense || others {
		_ = s.MakeDense() // what could be merged can be made dense
	}
	for register, run := range all {
		if run > 0 {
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
			_, _ = mergeHyperLogLogs(tx, args[2:3], &all, w) // it is dense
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

// makeHyperLogLogDense stores a HyperLogLog densely; if its runs are damaged, the error has been answered.
func makeHyperLogLogDense(tx *keyspace.Tx, key, b []byte, w reply.Writer) bool {
	if hll.IsDense(b) {
		return true
	}
	s := hll.Sketch{Bytes: b}
	if err := s.MakeDense(); err != nil {
		w.Error(damagedHyperLogLog)
		return false
	}
	copy(tx.Grow(tx.DB(), key, len(s.Bytes), value.Raw), s.Bytes)
	return true
}
