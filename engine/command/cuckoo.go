package command

import (
	"errors"
	"fmt"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/cuckoo"
)

// Commands on cuckoo filters, with the replies and errors of RedisBloom.
var cuckooCommands = []Command{
	{
		Name: "CF.ADD", Arity: 3, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: cfAdd(false), Event: "cf.add",
		Group: "cuckoo", Since: "8.0.0", Summary: "Adds an item to a cuckoo filter. Creates the filter if it doesn't exist.", Syntax: "key item", Complexity: "O(K+I)",
	},
	{
		Name: "CF.ADDNX", Arity: 3, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: cfAdd(true), Event: "cf.add",
		Group: "cuckoo", Since: "8.0.0", Summary: "Adds an item to a cuckoo filter if it is not there. Creates the filter if it doesn't exist.", Syntax: "key item",
		Complexity: "O(K+I)",
	},
	{
		Name: "CF.COMPACT", Arity: 2, Flags: Write, Keys: oneKey(RW | Update), Do: cfCompact, Event: "cf.compact",
		Group: "cuckoo", Since: "8.0.0", Summary: "Moves the items of a cuckoo filter into as few parts as possible.", Syntax: "key", Complexity: "O(N)",
	},
	{
		Name: "CF.COUNT", Arity: 3, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: cfCount,
		Group: "cuckoo", Since: "8.0.0", Summary: "Returns how often an item may have been added to a cuckoo filter.", Syntax: "key item", Complexity: "O(K)",
	},
	{
		Name: "CF.DEBUG", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: cfDebug,
		Group: "cuckoo", Since: "8.0.0", Summary: "Describes a cuckoo filter in one line.", Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "CF.DEL", Arity: 3, Flags: Write | Fast, Keys: oneKey(RW | Delete), Do: cfDel, Event: "cf.del",
		Group: "cuckoo", Since: "8.0.0", Summary: "Removes an item from a cuckoo filter, once.", Syntax: "key item", Complexity: "O(K)",
	},
	{
		Name: "CF.EXISTS", Arity: 3, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: mayHave(false, cfHas),
		Group: "cuckoo", Since: "8.0.0", Summary: "Determines whether an item may be in a cuckoo filter.", Syntax: "key item", Complexity: "O(K)",
	},
	{
		Name: "CF.INFO", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: cfInfo,
		Group: "cuckoo", Since: "8.0.0", Summary: "Returns the size of a cuckoo filter, and how many items it has.", Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "CF.INSERT", Arity: -4, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: cfInsert(false), Event: "cf.add",
		Group: "cuckoo", Since: "8.0.0", Summary: "Adds items to a cuckoo filter. Creates the filter if it doesn't exist.",
		Syntax: "key [CAPACITY capacity:integer] [NOCREATE] ITEMS item...", Complexity: "O(N*(K+I))",
	},
	{
		Name: "CF.INSERTNX", Arity: -4, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: cfInsert(true), Event: "cf.add",
		Group: "cuckoo", Since: "8.0.0", Summary: "Adds those items to a cuckoo filter that are not there. Creates the filter if it doesn't exist.",
		Syntax: "key [CAPACITY capacity:integer] [NOCREATE] ITEMS item...", Complexity: "O(N*(K+I))",
	},
	{
		Name: "CF.LOADCHUNK", Arity: 4, Flags: Write | DenyOOM, Keys: oneKey(RW | Update), Do: cfLoadChunk, Event: "cf.loadchunk",
		Group: "cuckoo", Since: "8.0.0", Summary: "Restores a part of a cuckoo filter that CF.SCANDUMP has returned.", Syntax: "key iterator:integer data", Complexity: "O(N)",
	},
	{
		Name: "CF.MEXISTS", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO), Do: mayHave(true, cfHas),
		Group: "cuckoo", Since: "8.0.0", Summary: "Determines whether items may be in a cuckoo filter.", Syntax: "key item...", Complexity: "O(N*K)",
	},
	{
		Name: "CF.RESERVE", Arity: -3, Flags: Write | DenyOOM | Fast, Keys: oneKey(OW | Insert), Do: cfReserve, Event: "cf.reserve",
		Group: "cuckoo", Since: "8.0.0", Summary: "Creates a cuckoo filter.",
		Syntax:     "key capacity:integer [BUCKETSIZE bucketsize:integer] [MAXITERATIONS maxiterations:integer] [EXPANSION expansion:integer]",
		Complexity: "O(1)",
	},
	{
		Name: "CF.SCANDUMP", Arity: 3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: cfScanDump,
		Group: "cuckoo", Since: "8.0.0", Summary: "Returns a part of a cuckoo filter, for CF.LOADCHUNK.", Syntax: "key iterator:integer", Complexity: "O(N)",
	},
}

// RedisBloom's defaults.
const (
	cuckooCapacity   = 1024
	cuckooBucket     = 2
	cuckooIterations = 20
	cuckooExpansion  = 1
)

const filterMissing = "ERR not found"

// lookupCuckoo opens the filter under a key. It is nil if there is none, and ok is false where an error has been answered.
func lookupCuckoo(tx *keyspace.Tx, key []byte, w reply.Writer) (f *cuckoo.Filter, b *valueBytes, ok bool) {
	b, ok = lookupValue(tx, key, value.Cuckoo, w)
	if !ok || !b.found {
		return nil, b, ok
	}
	f, err := cuckoo.Open(b)
	if err != nil {
		w.Error("ERR " + err.Error())
	}
	return f, b, err == nil
}

// existingCuckoo is lookupCuckoo for commands that need a filter.
func existingCuckoo(tx *keyspace.Tx, key []byte, missing string, w reply.Writer) (*cuckoo.Filter, bool) {
	f, _, ok := lookupCuckoo(tx, key, w)
	if ok && f == nil {
		w.Error(missing)
	}
	return f, f != nil
}

func createCuckoo(b *valueBytes, shape cuckoo.Shape, w reply.Writer) (*cuckoo.Filter, bool) {
	f, err := cuckoo.Create(b, shape, 1, 0, 0)
	if err != nil {
		w.Error("Couldn't create Cuckoo Filter")
	}
	return f, err == nil
}

// cuckooOptions describe the filter that a command creates.
type cuckooOptions struct {
	capacity, bucketSize, iterations, expansion int64
	noCreate                                    bool
}

var usualCuckoo = cuckooOptions{capacity: cuckooCapacity, bucketSize: cuckooBucket, iterations: cuckooIterations, expansion: cuckooExpansion}

const smallCuckoo = "Capacity must be at least (BucketSize * 2)"

// parseShape reads BUCKETSIZE, MAXITERATIONS or EXPANSION with its number. Otherwise it answers the error and returns false.
func (o *cuckooOptions) parseShape(word, number []byte, w reply.Writer) (ok bool) {
	for _, option := range []struct {
		name     string
		n        *int64
		from, to int64
	}{{"BUCKETSIZE", &o.bucketSize, 1, 255}, {"MAXITERATIONS", &o.iterations, 1, 65535}, {"EXPANSION", &o.expansion, 0, 32768}} {
		if !isWord(word, option.name) {
			continue
		}
		if *option.n, ok = intArgOr(w, number, "Couldn't parse "+option.name); ok && (*option.n < option.from || *option.n > option.to) {
			w.Error(fmt.Sprintf("%s: value must be an integer between %d and %d, inclusive.", option.name, option.from, option.to))
			return false
		}
		return ok
	}
	w.Error(reply.Syntax)
	return false
}

func (o *cuckooOptions) shape() cuckoo.Shape {
	return cuckoo.ShapeFor(uint64(o.capacity), uint16(o.bucketSize), uint16(o.iterations), uint16(o.expansion))
}

func cfReserve(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args)%2 == 0 {
		w.Error("ERR wrong number of arguments for 'cf.reserve' command")
		return
	}
	o, ok := usualCuckoo, false
	if o.capacity, ok = intArgOr(w, args[2], "Bad capacity"); !ok {
		return
	}
	for i := 3; i < len(args); i += 2 {
		if !o.parseShape(args[i], args[i+1], w) {
			return
		}
	}
	if o.capacity < 2*o.bucketSize {
		w.Error(smallCuckoo)
		return
	}
	f, b, ok := lookupCuckoo(tx, args[1], w)
	if !ok {
		return
	}
	if f != nil {
		w.Error("ERR item exists")
		return
	}
	if _, ok := createCuckoo(b, o.shape(), w); ok {
		w.Simple(reply.OK)
	}
}

// followsSource reports whether the command has to do what an import's source has done, where Larder's own clients get other results.
func followsSource(tx *keyspace.Tx) bool { return tx.Importer() && tx.Level() >= exactModules }

// cuckooFor opens the filter under a key, or creates one, for a command that adds so many items.
func cuckooFor(tx *keyspace.Tx, key []byte, o cuckooOptions, items int, w reply.Writer) (*cuckoo.Filter, bool) {
	f, b, ok := lookupCuckoo(tx, key, w)
	switch {
	case !ok:
	case f != nil:
		ok = withinSteps(tx, items*f.Steps(), f.Size(), w)
	case o.noCreate:
		w.Error(filterMissing)
		return nil, false
	case withinSteps(tx, items*(2+cuckooIterations), int(o.capacity), w):
		f, ok = createCuckoo(b, o.shape(), w)
	default:
		return nil, false
	}
	if ok {
		f.AllIterations = followsSource(tx)
	}
	return f, ok
}

// maxExpansions is the error of a filter that would grow, but has all its parts or bytes.
const maxExpansions = "Maximum expansions reached"

func cfAdd(onlyNew bool) Handler {
	return func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		f, ok := cuckooFor(tx, args[1], usualCuckoo, 1, w)
		if !ok {
			return
		}
		tx.StriveMore(len(args[2]))
		switch added, err := f.Add(args[2], onlyNew); {
		case errors.Is(err, cuckoo.ErrFull) && f.Expansion > 0 && tx.Level() >= exactModules:
			w.Error(maxExpansions)
		case err != nil:
			w.Error(err.Error())
		default:
			w.Bool(added)
		}
	}
}

// parseInsert reads the arguments of CF.INSERT and returns the items, if there are any. An importer may also give the options of CF.RESERVE, since its
// source may have other defaults. ok is false where an error has been answered.
func (o *cuckooOptions) parseInsert(tx *keyspace.Tx, args [][]byte, w reply.Writer) (items [][]byte, ok bool) {
	for ; len(args) > 0 && !isWord(args[0], "ITEMS"); args = args[1:] {
		switch {
		case isWord(args[0], "NOCREATE"):
			o.noCreate = true
			continue
		case isWord(args[0], "CAPACITY") && len(args) > 1:
			if o.capacity, ok = intArgOr(w, args[1], "Bad capacity"); !ok {
				return nil, false
			}
			if o.capacity < 2*cuckooBucket && (o.capacity < 2 || !followsSource(tx)) {
				w.Error(smallCuckoo)
				return nil, false
			}
		case followsSource(tx) && len(args) > 1:
			if !o.parseShape(args[0], args[1], w) {
				return nil, false
			}
		default:
			w.Error("Unknown argument received")
			return nil, false
		}
		args = args[1:]
	}
	return args[min(1, len(args)):], true
}

func cfInsert(onlyNew bool) Handler {
	name := "cf.insert"
	if onlyNew {
		name = "cf.insertnx"
	}
	return func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		o := usualCuckoo
		items, ok := o.parseInsert(tx, args[2:], w)
		if !ok {
			return
		}
		if len(items) == 0 {
			w.Error("ERR wrong number of arguments for '" + name + "' command")
			return
		}
		f, ok := cuckooFor(tx, args[1], o, len(items), w)
		if !ok {
			return
		}
		w.Array(len(items))
		for _, item := range items {
			tx.StriveMore(len(item))
			switch added, err := f.Add(item, onlyNew); {
			case errors.Is(err, cuckoo.ErrFull) && f.Expansion > 0 && followsSource(tx): // the source's filter has grown
				w.Error("ERR the cuckoo filter cannot grow further; the source may have a larger cf-initial-size or cf-max-expansions")
			case errors.Is(err, cuckoo.ErrFull):
				w.Int(-1)
			case err != nil:
				w.Error(err.Error())
			case !onlyNew:
				w.Bool(true)
			case added:
				w.Int(1)
			default:
				w.Int(0)
			}
		}
	}
}

func cfHas(tx *keyspace.Tx, key []byte, w reply.Writer) (has func(item []byte) bool, ok bool) {
	f, _, ok := lookupCuckoo(tx, key, w)
	if f == nil {
		return nil, ok
	}
	return f.Has, ok
}

func cfCount(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f, _, ok := lookupCuckoo(tx, args[1], w)
	switch {
	case !ok:
	case f == nil:
		w.Int(0)
	default:
		w.Int(int64(f.Count(args[2])))
	}
}

func cfDel(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if f, ok := existingCuckoo(tx, args[1], "Not found", w); ok {
		w.Bool(f.Remove(args[2]))
	}
}

const (
	// maxCompactedInMemory is the size up to which CF.COMPACT works on a copy of the filter, in bytes.
	maxCompactedInMemory = 32 << 20
	// stepsPerColdBucket is the cost of a bucket of a larger filter, which may have to be read from the disk.
	stepsPerColdBucket = 20
)

func cfCompact(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f, ok := existingCuckoo(tx, args[1], "Cuckoo filter was not found", w)
	if !ok {
		return
	}
	inPlace, steps := tx.Level() >= boundedValues && f.Size() > maxCompactedInMemory, 0
	if enforcesLimits(tx) {
		steps = f.CompactionSteps()
	}
	if inPlace {
		steps *= stepsPerColdBucket
	}
	switch {
	case steps > maxSketchSteps:
		w.Error(fmt.Sprintf("ERR compacting this filter needs more than %d million steps: its later parts have too many items", maxSketchSteps/1_000_000))
		return
	case inPlace:
		f.CompactInPlace()
	default:
		f.Compact(true)
	}
	chargeSteps(tx, steps)
	w.Simple(reply.OK)
}

func cfInfo(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f, ok := existingCuckoo(tx, args[1], filterMissing, w)
	if !ok {
		return
	}
	size := uint64(40) // of RedisBloom's structures
	for _, p := range f.Parts {
		size += 16 + p.Buckets*uint64(f.BucketSize)
	}
	facts := []struct {
		name string
		n    uint64
	}{
		{"Size", size}, {"Number of buckets", f.Buckets}, {"Number of filters", uint64(len(f.Parts))}, {"Number of items inserted", f.Items},
		{"Number of items deleted", f.Removed}, {"Bucket size", uint64(f.BucketSize)}, {"Expansion rate", uint64(f.Expansion)},
		{"Max iterations", uint64(f.Iterations)},
	}
	w.Map(len(facts))
	for _, fact := range facts {
		w.Simple(fact.name)
		w.Int(int64(fact.n))
	}
}

func cfScanDump(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	at, ok := intArgOr(w, args[2], "Invalid position")
	if !ok {
		return
	}
	f, b, ok := lookupCuckoo(tx, args[1], w)
	if ok && f == nil {
		w.Error(filterMissing)
	}
	if f == nil {
		return
	}
	w.Array(2)
	if at == 0 && f.Items > 0 {
		w.Int(1)
		w.Bulk(f.Header())
		return
	}
	next, from, to := f.ChunkRange(at)
	w.Int(next)
	b.reply(from, to, w) // at the end an empty one: some clients take null for an error
}

func cfLoadChunk(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	at, ok := value.ParseInt(args[2])
	if !ok || at == 0 {
		w.Error("Invalid position")
		return
	}
	f, b, ok := lookupCuckoo(tx, args[1], w)
	switch {
	case !ok:
	case at == 1 && f != nil:
		w.Error("ERR item exists")
	case at == 1 && cuckoo.Load(b, args[3]) != nil:
		w.Error("Invalid header")
	case at != 1 && f == nil:
		w.Error(filterMissing)
	case at != 1 && f.LoadBuckets(at, args[3]) != nil:
		w.Error("Couldn't load chunk!")
	default:
		w.Simple(reply.OK)
	}
}

// mayHave makes the commands that ask a filter for an item, or for several. open returns nil where there is no filter.
func mayHave(several bool, open func(tx *keyspace.Tx, key []byte, w reply.Writer) (has func(item []byte) bool, ok bool)) Handler {
	return func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		has, ok := open(tx, args[1], w)
		if !ok {
			return
		}
		if several {
			w.Array(len(args) - 2)
		}
		for _, item := range args[2:] {
			tx.StriveMore(len(item))
			w.Bool(has != nil && has(item))
		}
	}
}
