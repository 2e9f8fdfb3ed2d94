package command

import (
	"errors"
	"fmt"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/cuckoo"
)

// cuckooCommands operate on cuckoo filters. Replies and errors match RedisBloom.
var cuckooCommands = []Command{
	{
		Name: "CF.ADD", Arity: 3, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: cfAdd(false), Event: "cf.add", record: verbatimIfLarge,
		Group: "cuckoo", Since: "8.0.0", Summary: "Adds an item to a cuckoo filter, creating the filter if needed.", Syntax: "key item", Complexity: "O(K+I)",
	},
	{
		Name: "CF.ADDNX", Arity: 3, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: cfAdd(true), Event: "cf.add", record: verbatimIfLarge,
		Group: "cuckoo", Since: "8.0.0", Summary: "Adds an item to a cuckoo filter unless it appears to be present, creating the filter if needed.", Syntax: "key item",
		Complexity: "O(K+I)",
	},
	{
		Name: "CF.COMPACT", Arity: 2, Flags: Write, Keys: oneKey(RW | Update), Do: cfCompact, Event: "cf.compact",
		Group: "cuckoo", Since: "8.0.0", Summary: "Moves the items of a cuckoo filter into as few sub-filters as possible.", Syntax: "key", Complexity: "O(N)",
	},
	{
		Name: "CF.COUNT", Arity: 3, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: cfCount,
		Group: "cuckoo", Since: "8.0.0", Summary: "Returns the estimated number of occurrences of an item in a cuckoo filter.", Syntax: "key item", Complexity: "O(K)",
	},
	{
		Name: "CF.DEBUG", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: cfDebug,
		Group: "cuckoo", Since: "8.0.0", Summary: "Returns a line of internal details about a cuckoo filter.", Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "CF.DEL", Arity: 3, Flags: Write | Fast, Keys: oneKey(RW | Delete), Do: cfDel, Event: "cf.del", record: verbatimIfLarge,
		Group: "cuckoo", Since: "8.0.0", Summary: "Deletes one occurrence of an item from a cuckoo filter.", Syntax: "key item", Complexity: "O(K)",
	},
	{
		Name: "CF.EXISTS", Arity: 3, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: membershipHandler(false, cuckooMembership),
		Group: "cuckoo", Since: "8.0.0", Summary: "Checks whether an item may be in a cuckoo filter.", Syntax: "key item", Complexity: "O(K)",
	},
	{
		Name: "CF.INFO", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: cfInfo,
		Group: "cuckoo", Since: "8.0.0", Summary: "Returns the size, parameters and item count of a cuckoo filter.", Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "CF.INSERT", Arity: -4, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: cfInsert(false), Event: "cf.add", record: verbatimIfLarge,
		probe: probeItems(membershipHandler(true, cuckooMembership), itemsAfterKeyword),
		Group: "cuckoo", Since: "8.0.0", Summary: "Adds multiple items to a cuckoo filter, creating the filter if needed.",
		Syntax: "key [CAPACITY capacity:integer] [NOCREATE] ITEMS item...", Complexity: "O(N*(K+I))",
	},
	{
		Name: "CF.INSERTNX", Arity: -4, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: cfInsert(true), Event: "cf.add", record: verbatimIfLarge,
		probe: probeItems(membershipHandler(true, cuckooMembership), itemsAfterKeyword),
		Group: "cuckoo", Since: "8.0.0", Summary: "Adds the items that a cuckoo filter does not appear to contain, creating the filter if needed.",
		Syntax: "key [CAPACITY capacity:integer] [NOCREATE] ITEMS item...", Complexity: "O(N*(K+I))",
	},
	{
		Name: "CF.LOADCHUNK", Arity: 4, Flags: Write | DenyOOM, Keys: oneKey(RW | Update), Do: cfLoadChunk, Event: "cf.loadchunk", record: verbatimIfLarge,
		Group: "cuckoo", Since: "8.0.0", Summary: "Restores a chunk of a cuckoo filter that was saved with CF.SCANDUMP.", Syntax: "key iterator:integer data", Complexity: "O(N)",
	},
	{
		Name: "CF.MEXISTS", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO), Do: membershipHandler(true, cuckooMembership),
		Group: "cuckoo", Since: "8.0.0", Summary: "Checks whether each of multiple items may be in a cuckoo filter.", Syntax: "key item...", Complexity: "O(N*K)",
	},
	{
		Name: "CF.RESERVE", Arity: -3, Flags: Write | DenyOOM | Fast, Keys: oneKey(OW | Insert), Do: cfReserve, Event: "cf.reserve",
		Group: "cuckoo", Since: "8.0.0", Summary: "Creates an empty cuckoo filter with a given capacity.",
		Syntax:     "key capacity:integer [BUCKETSIZE bucketsize:integer] [MAXITERATIONS maxiterations:integer] [EXPANSION expansion:integer]",
		Complexity: "O(1)",
	},
	{
		Name: "CF.SCANDUMP", Arity: 3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: cfScanDump,
		Group: "cuckoo", Since: "8.0.0", Summary: "Returns the next chunk of a serialized cuckoo filter, for CF.LOADCHUNK.", Syntax: "key iterator:integer", Complexity: "O(N)",
	},
}

// RedisBloom's defaults.
const (
	cuckooCapacity   = 1024
	cuckooBucket     = 2
	cuckooIterations = 20
	cuckooExpansion  = 1
)

const errFilterMissing = "ERR not found"

// lookupCuckoo opens the cuckoo filter at key. f is nil if the key does not exist. If ok is false, the error has been
// written.
func lookupCuckoo(tx *keyspace.Tx, key []byte, w reply.Writer) (f *cuckoo.Filter, b *sketchStore, ok bool) {
	b, ok = lookupSketchStore(tx, key, value.Cuckoo, w)
	if !ok || !b.found {
		return nil, b, ok
	}
	f, err := cuckoo.Open(b)
	if err != nil {
		w.Error("ERR " + err.Error())
	}
	return f, b, err == nil
}

// requireCuckoo is like lookupCuckoo, but writes the error missing if the key does not exist.
func requireCuckoo(tx *keyspace.Tx, key []byte, missing string, w reply.Writer) (*cuckoo.Filter, bool) {
	f, _, ok := lookupCuckoo(tx, key, w)
	if ok && f == nil {
		w.Error(missing)
	}
	return f, f != nil
}

// createCuckoo initializes a new filter in b. On failure it writes the error and returns false.
func createCuckoo(b *sketchStore, shape cuckoo.Shape, w reply.Writer) (*cuckoo.Filter, bool) {
	f, err := cuckoo.Create(b, shape, 1, 0, 0)
	if err != nil {
		w.Error("Couldn't create Cuckoo Filter")
	}
	return f, err == nil
}

// cuckooOptions are the parameters of a filter that a command creates.
type cuckooOptions struct {
	capacity, bucketSize, iterations, expansion int64
	noCreate                                    bool
}

var defaultCuckooOptions = cuckooOptions{capacity: cuckooCapacity, bucketSize: cuckooBucket, iterations: cuckooIterations, expansion: cuckooExpansion}

const errCuckooCapacity = "Capacity must be at least (BucketSize * 2)"

// parseShape parses one of the options BUCKETSIZE, MAXITERATIONS and EXPANSION. On failure it writes the error and
// returns false.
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

// shape returns the dimensions of a filter with these options.
func (o *cuckooOptions) shape() cuckoo.Shape {
	return cuckoo.ShapeFor(uint64(o.capacity), uint16(o.bucketSize), uint16(o.iterations), uint16(o.expansion))
}

func cfReserve(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args)%2 == 0 {
		w.Error("ERR wrong number of arguments for 'cf.reserve' command")
		return
	}
	o, ok := defaultCuckooOptions, false
	if o.capacity, ok = intArgOr(w, args[2], "Bad capacity"); !ok {
		return
	}
	for i := 3; i < len(args); i += 2 {
		if !o.parseShape(args[i], args[i+1], w) {
			return
		}
	}
	if o.capacity < 2*o.bucketSize {
		w.Error(errCuckooCapacity)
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

// mimicsImportSource reports whether the command comes from an importer and must reproduce the source server's result,
// in cases where Larder's own clients get a different one.
func mimicsImportSource(tx *keyspace.Tx) bool {
	return tx.Importer() && tx.Level() >= levelExactModules
}

// openOrCreateCuckoo opens the filter at key, or creates one with the given options, and checks that adding the given
// number of items stays within the step limit. On failure it writes the error and returns false.
func openOrCreateCuckoo(tx *keyspace.Tx, key []byte, o cuckooOptions, items int, w reply.Writer) (*cuckoo.Filter, bool) {
	f, b, ok := lookupCuckoo(tx, key, w)
	switch {
	case !ok:
	case f != nil:
		ok = checkSteps(tx, items*f.Steps(), f.Size(), w)
	case o.noCreate:
		w.Error(errFilterMissing)
		return nil, false
	case checkSteps(tx, items*(2+cuckooIterations), int(o.capacity), w):
		f, ok = createCuckoo(b, o.shape(), w)
	default:
		return nil, false
	}
	if ok {
		f.AllIterations = mimicsImportSource(tx)
	}
	return f, ok
}

// errMaxExpansions is the reply if a filter needs to grow but has reached its limit of sub-filters or bytes.
const errMaxExpansions = "Maximum expansions reached"

// cfAdd returns the handler of CF.ADD or, if onlyNew is set, CF.ADDNX.
func cfAdd(onlyNew bool) Handler {
	return func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		f, ok := openOrCreateCuckoo(tx, args[1], defaultCuckooOptions, 1, w)
		if !ok {
			return
		}
		tx.StriveMore(len(args[2]))
		switch added, err := f.Add(args[2], onlyNew); {
		case errors.Is(err, cuckoo.ErrFull) && f.Expansion > 0 && tx.Level() >= levelExactModules:
			w.Error(errMaxExpansions)
		case err != nil:
			w.Error(err.Error())
		default:
			w.Bool(added)
		}
	}
}

// parseInsert parses the options of CF.INSERT and returns the items, which may be empty. An importer may also pass the
// options of CF.RESERVE, because its source may have different defaults. On failure parseInsert writes the error and
// returns false.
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
			if o.capacity < 2*cuckooBucket && (o.capacity < 2 || !mimicsImportSource(tx)) {
				w.Error(errCuckooCapacity)
				return nil, false
			}
		case mimicsImportSource(tx) && len(args) > 1:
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

// cfInsert returns the handler of CF.INSERT or, if onlyNew is set, CF.INSERTNX.
func cfInsert(onlyNew bool) Handler {
	name := "cf.insert"
	if onlyNew {
		name = "cf.insertnx"
	}
	return func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		o := defaultCuckooOptions
		items, ok := o.parseInsert(tx, args[2:], w)
		if !ok {
			return
		}
		if len(items) == 0 {
			w.Error("ERR wrong number of arguments for '" + name + "' command")
			return
		}
		f, ok := openOrCreateCuckoo(tx, args[1], o, len(items), w)
		if !ok {
			return
		}
		w.Array(len(items))
		for _, item := range items {
			tx.StriveMore(len(item))
			switch added, err := f.Add(item, onlyNew); {
			case errors.Is(err, cuckoo.ErrFull) && f.Expansion > 0 && mimicsImportSource(tx): // the source's filter was able to grow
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

// cuckooMembership returns the membership test of the filter at key, or nil if the key does not exist.
func cuckooMembership(tx *keyspace.Tx, key []byte, w reply.Writer) (has func(item []byte) bool, ok bool) {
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
	if f, ok := requireCuckoo(tx, args[1], "Not found", w); ok {
		w.Bool(f.Remove(args[2]))
	}
}

const (
	// maxCompactedInMemory is the size up to which CF.COMPACT works on a copy of the filter, in bytes.
	maxCompactedInMemory = 32 << 20
	// stepsPerColdBucket is the cost of one bucket of a larger filter, which may have to be read from disk.
	stepsPerColdBucket = 20
)

func cfCompact(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f, ok := requireCuckoo(tx, args[1], "Cuckoo filter was not found", w)
	if !ok {
		return
	}
	inPlace, steps := tx.Level() >= levelBoundedValues && f.Size() > maxCompactedInMemory, 0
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
	f, ok := requireCuckoo(tx, args[1], errFilterMissing, w)
	if !ok {
		return
	}
	size := uint64(40) // includes the size of RedisBloom's C structs
	for _, p := range f.Parts {
		size += 16 + p.Buckets*uint64(f.BucketSize)
	}
	fields := []struct {
		name string
		n    uint64
	}{
		{"Size", size}, {"Number of buckets", f.Buckets}, {"Number of filters", uint64(len(f.Parts))}, {"Number of items inserted", f.Items},
		{"Number of items deleted", f.Removed}, {"Bucket size", uint64(f.BucketSize)}, {"Expansion rate", uint64(f.Expansion)},
		{"Max iterations", uint64(f.Iterations)},
	}
	w.Map(len(fields))
	for _, fact := range fields {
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
		w.Error(errFilterMissing)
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
	b.reply(from, to, w) // the final chunk is empty, not null, which some clients treat as an error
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
		w.Error(errFilterMissing)
	case at != 1 && f.LoadBuckets(at, args[3]) != nil:
		w.Error("Couldn't load chunk!")
	default:
		w.Simple(reply.OK)
	}
}

// membershipHandler returns the handler of a command that tests one item or, if multi is set, several. open returns a
// nil test if the filter does not exist.
func membershipHandler(multi bool, open func(tx *keyspace.Tx, key []byte, w reply.Writer) (has func(item []byte) bool, ok bool)) Handler {
	return func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		has, ok := open(tx, args[1], w)
		if !ok {
			return
		}
		if multi {
			w.Array(len(args) - 2)
		}
		for _, item := range args[2:] {
			tx.StriveMore(len(item))
			w.Bool(has != nil && has(item))
		}
	}
}
