package command

import (
	"errors"
	"sync"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/bloom"
)

// bloomCommands operate on Bloom filters. Sizes, replies and errors match RedisBloom.
var bloomCommands = []Command{
	{
		Name: "BF.ADD", Arity: 3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Insert), Do: bfAdd, Event: "bf.add", record: verbatimIfLarge,
		probe: probeItems(bfMExists, elementsFrom(2, 1)),
		Group: "bloom", Since: "8.0.0", Summary: "Adds an item to a Bloom filter, creating the filter if needed.", Syntax: "key item", Complexity: "O(K)",
	},
	{
		Name: "BF.CARD", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: bfCard,
		Group: "bloom", Since: "8.0.0", Summary: "Returns the number of items added to a Bloom filter.", Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "BF.DEBUG", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: bfDebug,
		Group: "bloom", Since: "8.0.0", Summary: "Returns internal details of each sub-filter of a Bloom filter.", Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "BF.EXISTS", Arity: 3, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: bfExists,
		Group: "bloom", Since: "8.0.0", Summary: "Checks whether an item may be in a Bloom filter.", Syntax: "key item", Complexity: "O(K)",
	},
	{
		Name: "BF.INFO", Arity: -2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: bfInfo,
		Group: "bloom", Since: "8.0.0", Summary: "Returns the capacity, size and item count of a Bloom filter.",
		Syntax: "key [field{CAPACITY|SIZE|FILTERS|ITEMS|EXPANSION}]", Complexity: "O(1)",
	},
	{
		Name: "BF.INSERT", Arity: -4, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: bfInsert, Event: "bf.add", record: verbatimIfLarge,
		probe: probeItems(bfMExists, itemsAfterKeyword),
		Group: "bloom", Since: "8.0.0", Summary: "Adds items to a Bloom filter, creating the filter with the given options if needed.",
		Syntax: "key [CAPACITY capacity:integer] [ERROR error:double] [EXPANSION expansion:integer] [NOCREATE] [NONSCALING] ITEMS item...", Complexity: "O(N*K)",
	},
	{
		Name: "BF.LOADCHUNK", Arity: 4, Flags: Write | DenyOOM, Keys: oneKey(RW | Update), Do: bfLoadChunk, Event: "bf.loadchunk", record: verbatimIfLarge,
		Group: "bloom", Since: "8.0.0", Summary: "Restores a chunk of a Bloom filter that was saved with BF.SCANDUMP.", Syntax: "key iterator:integer data", Complexity: "O(N)",
	},
	{
		Name: "BF.MADD", Arity: -3, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: bfMAdd, Event: "bf.add", record: verbatimIfLarge,
		probe: probeItems(bfMExists, elementsFrom(2, 1)),
		Group: "bloom", Since: "8.0.0", Summary: "Adds multiple items to a Bloom filter, creating the filter if needed.", Syntax: "key item...", Complexity: "O(N*K)",
	},
	{
		Name: "BF.MEXISTS", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO), Do: bfMExists,
		Group: "bloom", Since: "8.0.0", Summary: "Checks whether each of multiple items may be in a Bloom filter.", Syntax: "key item...", Complexity: "O(N*K)",
	},
	{
		Name: "BF.RESERVE", Arity: -4, Flags: Write | DenyOOM | Fast, Keys: oneKey(OW | Insert), Do: bfReserve, Event: "bf.reserve",
		Group: "bloom", Since: "8.0.0", Summary: "Creates an empty Bloom filter with a given error rate and capacity.",
		Syntax: "key error_rate:double capacity:integer [EXPANSION expansion:integer] [NONSCALING]", Complexity: "O(1)",
	},
	{
		Name: "BF.SCANDUMP", Arity: 3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: bfScanDump,
		Group: "bloom", Since: "8.0.0", Summary: "Returns the next chunk of a serialized Bloom filter, for BF.LOADCHUNK.", Syntax: "key iterator:integer", Complexity: "O(N)",
	},
}

// Has implements bloom.Store.
func (b *sketchStore) Has(bits []uint64) bool {
	if b.long != nil {
		return b.long.HasBits(bits)
	}
	return (*bloom.Bytes)(&b.whole).Has(bits)
}

// Set implements bloom.Store.
func (b *sketchStore) Set(bits []uint64) {
	if b.long != nil {
		b.long.SetBits(bits)
		return
	}
	b.write(0, nil)
	(*bloom.Bytes)(&b.whole).Set(bits)
}

// bloomOptions are the parameters of a filter that a command creates.
type bloomOptions struct {
	errorRate float64
	capacity  int64
	expansion int64
	flags     byte
	noCreate  bool // NOCREATE: the filter must exist
}

var defaultBloomOptions = bloomOptions{errorRate: 0.01, capacity: 100, expansion: 2}

// parseErrorRate parses the false positive rate. On failure it writes the error and returns false.
func (f *bloomOptions) parseErrorRate(arg []byte, w reply.Writer) (ok bool) {
	if f.errorRate, ok = value.ParseDouble(arg); !ok {
		w.Error("ERR bad error rate")
	} else if ok = f.errorRate > 0 && f.errorRate < 1; !ok {
		w.Error("ERR (0 < error rate range < 1)")
	}
	return ok
}

// parseCapacity parses the capacity. On failure it writes the error and returns false.
func (f *bloomOptions) parseCapacity(arg []byte, w reply.Writer) (ok bool) {
	if f.capacity, ok = intArgOr(w, arg, "ERR bad capacity"); ok && f.capacity < 1 {
		w.Error("ERR (capacity should be larger than 0)")
		return false
	}
	return ok
}

// parseExpansion parses the factor by which each sub-filter is larger than the previous one; 0 means NONSCALING. On
// failure it writes the error and returns false.
func (f *bloomOptions) parseExpansion(arg []byte, w reply.Writer) (ok bool) {
	if f.expansion, ok = intArgOr(w, arg, "ERR bad expansion"); ok && (f.expansion < 0 || f.expansion > 32768) {
		w.Error("ERR expansion should be in the range [0, 32768]")
		return false
	}
	if f.expansion == 0 {
		f.flags = bloom.NonScaling
	}
	return ok
}

// lookupBloom opens the Bloom filter at key. f is nil if the key does not exist. If ok is false, the error has been
// written.
func lookupBloom(tx *keyspace.Tx, key []byte, w reply.Writer) (f *bloom.Filter, b *sketchStore, ok bool) {
	b, ok = lookupSketchStore(tx, key, value.Bloom, w)
	if !ok || !b.found {
		return nil, b, ok
	}
	f, err := bloom.Open(b)
	if err != nil {
		w.Error("ERR " + err.Error())
	}
	return f, b, err == nil
}

// requireBloom is like lookupBloom, but a missing key is an error.
func requireBloom(tx *keyspace.Tx, key []byte, w reply.Writer) (*bloom.Filter, bool) {
	f, _, ok := lookupBloom(tx, key, w)
	if ok && f == nil {
		w.Error("ERR not found")
	}
	return f, f != nil
}

// maxErrorRate is the highest error rate of a new filter. Redis lowers a higher one to it.
const maxErrorRate = 0.25

// create initializes a new filter in b. On failure it writes the error and returns false.
func (f *bloomOptions) create(b *sketchStore, w reply.Writer) (*bloom.Filter, bool) {
	if b.tx.Level() >= levelExactModules {
		f.errorRate = min(f.errorRate, maxErrorRate)
	}
	made, err := bloom.Create(b, uint64(f.capacity), f.errorRate, uint32(f.expansion), f.flags)
	if err != nil {
		w.Error("ERR " + err.Error())
	}
	return made, err == nil
}

// addToBloom adds items to f until an error occurs. It reports for each item processed whether the item was new.
func addToBloom(tx *keyspace.Tx, f *bloom.Filter, items [][]byte) (isNew []bool, err error) {
	for _, item := range items {
		tx.StriveMore(len(item))
		added, err := f.Add(item)
		if err != nil {
			return isNew, err
		}
		isNew = append(isNew, added)
	}
	return isNew, nil
}

// bloomAddError returns the error reply for an error from addToBloom.
func bloomAddError(err error) string {
	if errors.Is(err, bloom.ErrFull) {
		return "ERR " + err.Error()
	}
	return "ERR problem inserting into filter"
}

// addToBloomAndReply adds items to f and replies with an array of the results. An error becomes the last element.
func addToBloomAndReply(tx *keyspace.Tx, f *bloom.Filter, items [][]byte, w reply.Writer) {
	isNew, err := addToBloom(tx, f, items)
	if err == nil {
		w.Array(len(isNew))
	} else {
		w.Array(len(isNew) + 1)
	}
	for _, added := range isNew {
		w.Bool(added)
	}
	if err != nil {
		w.Error(bloomAddError(err))
	}
}

// openOrCreateBloom opens the filter at key, or creates one with the given options, and checks that adding the given
// number of items stays within the step limit. On failure it writes the error and returns false.
func openOrCreateBloom(tx *keyspace.Tx, key []byte, opts bloomOptions, items int, w reply.Writer) (*bloom.Filter, bool) {
	f, b, ok := lookupBloom(tx, key, w)
	switch {
	case !ok:
	case f != nil:
		return f, checkSteps(tx, items*f.Steps(), f.Size(), w)
	case opts.noCreate:
		w.Error(errFilterMissing)
	default:
		if steps, size := bloom.Estimate(uint64(opts.capacity), opts.errorRate); checkSteps(tx, items*steps, size, w) {
			return opts.create(b, w)
		}
	}
	return nil, false
}

func bfAdd(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f, ok := openOrCreateBloom(tx, args[1], defaultBloomOptions, 1, w)
	if !ok {
		return
	}
	isNew, err := addToBloom(tx, f, args[2:])
	if err != nil {
		w.Error(bloomAddError(err))
		return
	}
	w.Bool(isNew[0])
}

func bfMAdd(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if f, ok := openOrCreateBloom(tx, args[1], defaultBloomOptions, len(args)-2, w); ok {
		addToBloomAndReply(tx, f, args[2:], w)
	}
}

// bloomReader holds an open filter for BF.EXISTS and BF.MEXISTS. Readers are pooled, because allocating one costs more
// than the lookup.
type bloomReader struct {
	bytes  sketchStore
	filter bloom.Filter
}

var bloomReaderPool = sync.Pool{New: func() any { return &bloomReader{} }}

func bfExists(tx *keyspace.Tx, args [][]byte, w reply.Writer) { queryBloom(tx, args, w, false) }

func bfMExists(tx *keyspace.Tx, args [][]byte, w reply.Writer) { queryBloom(tx, args, w, true) }

// queryBloom implements BF.EXISTS and, if multi is set, BF.MEXISTS.
func queryBloom(tx *keyspace.Tx, args [][]byte, w reply.Writer, multi bool) {
	a := bloomReaderPool.Get().(*bloomReader)
	defer func() {
		a.bytes.stringView = stringView{}
		bloomReaderPool.Put(a)
	}()
	var ok bool
	if a.bytes.stringView, ok = lookupView(tx, args[1], value.Bloom, w); !ok {
		return
	}
	if a.bytes.found {
		if err := a.filter.Open(&a.bytes); err != nil {
			w.Error("ERR " + err.Error())
			return
		}
		if multi && !checkSteps(tx, (len(args)-2)*a.filter.Steps(), a.filter.Size(), w) {
			return
		}
	}
	if multi {
		w.Array(len(args) - 2)
	}
	for _, item := range args[2:] {
		tx.StriveMore(len(item))
		w.Bool(a.bytes.found && a.filter.Has(item))
	}
}

func bfCard(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f, _, ok := lookupBloom(tx, args[1], w)
	switch {
	case !ok:
	case f == nil:
		w.Int(0)
	default:
		w.Int(int64(f.Items))
	}
}

func bfReserve(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	opts, grows, fixed := defaultBloomOptions, false, false
	if !opts.parseErrorRate(args[2], w) || !opts.parseCapacity(args[3], w) {
		return
	}
	for i := 4; i < len(args); i++ {
		switch {
		case isWord(args[i], "NONSCALING"):
			fixed = true
		case isWord(args[i], "EXPANSION") && i+1 < len(args):
			i++
			if !opts.parseExpansion(args[i], w) {
				return
			}
			grows = opts.expansion > 0
		default:
			w.Error(reply.Syntax)
			return
		}
	}
	if fixed && grows {
		w.Error("ERR Nonscaling filters cannot expand")
		return
	}
	if fixed {
		opts.flags = bloom.NonScaling
	}
	f, b, ok := lookupBloom(tx, args[1], w)
	if !ok {
		return
	}
	if f != nil {
		w.Error("ERR item exists")
		return
	}
	if _, ok := opts.create(b, w); ok {
		w.Simple("OK")
	}
}

func bfInsert(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	opts, shaped := defaultBloomOptions, false
	i := 2
	for ; i < len(args) && !isWord(args[i], "ITEMS"); i++ {
		var read func([]byte, reply.Writer) bool
		switch {
		case isWord(args[i], "NOCREATE"):
			opts.noCreate = true
			continue
		case isWord(args[i], "NONSCALING"):
			opts.flags = bloom.NonScaling
			continue
		case isWord(args[i], "CAPACITY"):
			read, shaped = opts.parseCapacity, true
		case isWord(args[i], "ERROR"):
			read, shaped = opts.parseErrorRate, true
		case isWord(args[i], "EXPANSION"):
			read = opts.parseExpansion
		default:
			w.Error("ERR Unknown argument received")
			return
		}
		if i++; i == len(args) {
			break
		}
		if !read(args[i], w) {
			return
		}
	}
	if i+1 >= len(args) {
		w.Error("ERR wrong number of arguments for 'bf.insert' command")
		return
	}
	if opts.noCreate && shaped && tx.Level() < levelExactModules {
		w.Error("ERR NOCREATE goes with neither CAPACITY nor ERROR, which are for a new filter")
		return
	}
	if f, ok := openOrCreateBloom(tx, args[1], opts, len(args)-i-1, w); ok {
		addToBloomAndReply(tx, f, args[i+1:], w)
	}
}

// Sizes in bytes of RedisBloom's C structs, which BF.INFO includes in the size that it reports.
const (
	bloomChainOverhead = 32
	bloomPartOverhead  = 64
)

func bfInfo(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f, ok := requireBloom(tx, args[1], w)
	if !ok {
		return
	}
	size := uint64(bloomChainOverhead)
	for _, p := range f.Parts {
		size += bloomPartOverhead + p.Bytes
	}
	fields := []struct {
		word, name string
		n          uint64
	}{
		{"CAPACITY", "Capacity", f.Capacity()}, {"SIZE", "Size", size}, {"FILTERS", "Number of filters", uint64(len(f.Parts))},
		{"ITEMS", "Number of items inserted", f.Items}, {"EXPANSION", "Expansion rate", uint64(f.Growth)},
	}
	writeField := func(i int) {
		if fields[i].word == "EXPANSION" && f.Options&bloom.NonScaling != 0 {
			w.Null()
			return
		}
		w.Int(int64(fields[i].n))
	}
	if len(args) == 2 {
		w.Map(len(fields))
		for i, fact := range fields {
			w.Simple(fact.name)
			writeField(i)
		}
		return
	}
	for i, fact := range fields {
		if len(args) == 3 && isWord(args[2], fact.word) {
			if reply.Is3(w) {
				w.Map(1)
				w.Simple(fact.name)
			} else {
				w.Array(1)
			}
			writeField(i)
			return
		}
	}
	w.Error("ERR Invalid information value")
}

func bfScanDump(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f, b, ok := lookupBloom(tx, args[1], w)
	if ok && f == nil {
		w.Error(errFilterMissing)
	}
	if f == nil {
		return
	}
	at, ok := intArgOr(w, args[2], "ERR Second argument must be numeric")
	if !ok {
		return
	}
	w.Array(2)
	if at == 0 {
		w.Int(1)
		w.Bulk(f.Header())
		return
	}
	next, from, to := f.ChunkRange(at)
	w.Int(next)
	b.reply(from, to, w)
}

func bfLoadChunk(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	at, ok := intArgOr(w, args[2], "ERR Second argument must be numeric")
	if !ok {
		return
	}
	f, b, ok := lookupBloom(tx, args[1], w)
	if !ok {
		return
	}
	var err error
	switch {
	case f != nil:
		err = f.LoadBits(at, args[3])
	case at == 1:
		err = bloom.Load(b, args[3])
	default:
		w.Error("ERR not found")
		return
	}
	if err != nil {
		w.Error("ERR " + err.Error())
		return
	}
	w.Simple("OK")
}
