package command

import (
	"errors"
	"sync"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/bloom"
)

// Commands on Bloom filters, with the sizes, replies and errors of RedisBloom.
var bloomCommands = []Command{
	{
		Name: "BF.ADD", Arity: 3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Insert), Do: bfAdd, Event: "bf.add",
		Group: "bloom", Since: "8.0.0", Summary: "Adds an item to a Bloom filter. Creates the filter if it doesn't exist.", Syntax: "key item", Complexity: "O(K)",
	},
	{
		Name: "BF.CARD", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: bfCard,
		Group: "bloom", Since: "8.0.0", Summary: "Returns how many items were added to a Bloom filter.", Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "BF.DEBUG", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: bfDebug,
		Group: "bloom", Since: "8.0.0", Summary: "Describes the parts of a Bloom filter.", Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "BF.EXISTS", Arity: 3, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: bfExists,
		Group: "bloom", Since: "8.0.0", Summary: "Determines whether an item may be in a Bloom filter.", Syntax: "key item", Complexity: "O(K)",
	},
	{
		Name: "BF.INFO", Arity: -2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: bfInfo,
		Group: "bloom", Since: "8.0.0", Summary: "Returns the size of a Bloom filter, and how full it is.",
		Syntax: "key [field{CAPACITY|SIZE|FILTERS|ITEMS|EXPANSION}]", Complexity: "O(1)",
	},
	{
		Name: "BF.INSERT", Arity: -4, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: bfInsert, Event: "bf.add",
		Group: "bloom", Since: "8.0.0", Summary: "Adds items to a Bloom filter, which it creates with the given options if it doesn't exist.",
		Syntax: "key [CAPACITY capacity:integer] [ERROR error:double] [EXPANSION expansion:integer] [NOCREATE] [NONSCALING] ITEMS item...", Complexity: "O(N*K)",
	},
	{
		Name: "BF.LOADCHUNK", Arity: 4, Flags: Write | DenyOOM, Keys: oneKey(RW | Update), Do: bfLoadChunk, Event: "bf.loadchunk",
		Group: "bloom", Since: "8.0.0", Summary: "Restores a part of a Bloom filter that BF.SCANDUMP has returned.", Syntax: "key iterator:integer data", Complexity: "O(N)",
	},
	{
		Name: "BF.MADD", Arity: -3, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: bfMAdd, Event: "bf.add",
		Group: "bloom", Since: "8.0.0", Summary: "Adds items to a Bloom filter. Creates the filter if it doesn't exist.", Syntax: "key item...", Complexity: "O(N*K)",
	},
	{
		Name: "BF.MEXISTS", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO), Do: bfMExists,
		Group: "bloom", Since: "8.0.0", Summary: "Determines whether items may be in a Bloom filter.", Syntax: "key item...", Complexity: "O(N*K)",
	},
	{
		Name: "BF.RESERVE", Arity: -4, Flags: Write | DenyOOM | Fast, Keys: oneKey(OW | Insert), Do: bfReserve, Event: "bf.reserve",
		Group: "bloom", Since: "8.0.0", Summary: "Creates a Bloom filter.",
		Syntax: "key error_rate:double capacity:integer [EXPANSION expansion:integer] [NONSCALING]", Complexity: "O(1)",
	},
	{
		Name: "BF.SCANDUMP", Arity: 3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: bfScanDump,
		Group: "bloom", Since: "8.0.0", Summary: "Returns a part of a Bloom filter, for BF.LOADCHUNK.", Syntax: "key iterator:integer", Complexity: "O(N)",
	},
}

// Has implements bloom.Store.
func (b *valueBytes) Has(places []uint64) bool {
	if b.long != nil {
		return b.long.HasBits(places)
	}
	return (*bloom.Bytes)(&b.whole).Has(places)
}

// Set implements bloom.Store.
func (b *valueBytes) Set(places []uint64) {
	if b.long != nil {
		b.long.SetBits(places)
		return
	}
	b.write(0, nil)
	(*bloom.Bytes)(&b.whole).Set(places)
}

// wish is the filter that a command creates.
type wish struct {
	rate     float64
	capacity int64
	growth   int64
	options  byte
	existing bool // NOCREATE
}

var usualFilter = wish{rate: 0.01, capacity: 100, growth: 2}

// errorRate reads an error rate.
func (f *wish) errorRate(arg []byte, w reply.Writer) (ok bool) {
	if f.rate, ok = value.ParseDouble(arg); !ok {
		w.Error("ERR bad error rate")
	} else if ok = f.rate > 0 && f.rate < 1; !ok {
		w.Error("ERR (0 < error rate range < 1)")
	}
	return ok
}

func (f *wish) room(arg []byte, w reply.Writer) (ok bool) {
	if f.capacity, ok = intArgOr(w, arg, "ERR bad capacity"); ok && f.capacity < 1 {
		w.Error("ERR (capacity should be larger than 0)")
		return false
	}
	return ok
}

// expansion reads how much larger the next part of the filter is. 0 is NONSCALING.
func (f *wish) expansion(arg []byte, w reply.Writer) (ok bool) {
	if f.growth, ok = intArgOr(w, arg, "ERR bad expansion"); ok && (f.growth < 0 || f.growth > 32768) {
		w.Error("ERR expansion should be in the range [0, 32768]")
		return false
	}
	if f.growth == 0 {
		f.options = bloom.NonScaling
	}
	return ok
}

// lookupFilter opens the filter under a key. It is nil if there is none, and ok is false where an error has been answered.
func lookupFilter(tx *keyspace.Tx, key []byte, w reply.Writer) (f *bloom.Filter, b *valueBytes, ok bool) {
	b, ok = lookupValue(tx, key, value.Bloom, w)
	if !ok || !b.found {
		return nil, b, ok
	}
	f, err := bloom.Open(b)
	if err != nil {
		w.Error("ERR " + err.Error())
	}
	return f, b, err == nil
}

// existingFilter is lookupFilter for commands that need one.
func existingFilter(tx *keyspace.Tx, key []byte, w reply.Writer) (*bloom.Filter, bool) {
	f, _, ok := lookupFilter(tx, key, w)
	if ok && f == nil {
		w.Error("ERR not found")
	}
	return f, f != nil
}

// maxErrorRate is the highest error rate of a new filter. Redis lowers a higher one to it.
const maxErrorRate = 0.25

// create makes the filter that a command has asked for.
func (f *wish) create(b *valueBytes, w reply.Writer) (*bloom.Filter, bool) {
	if b.tx.Level() >= exactModules {
		f.rate = min(f.rate, maxErrorRate)
	}
	made, err := bloom.Create(b, uint64(f.capacity), f.rate, uint32(f.growth), f.options)
	if err != nil {
		w.Error("ERR " + err.Error())
	}
	return made, err == nil
}

// added adds items, and returns for how many it can say whether they were new. An error stops it.
func added(tx *keyspace.Tx, f *bloom.Filter, items [][]byte) (news []bool, err error) {
	for _, item := range items {
		tx.StriveMore(len(item))
		added, err := f.Add(item)
		if err != nil {
			return news, err
		}
		news = append(news, added)
	}
	return news, nil
}

func addError(err error) string {
	if errors.Is(err, bloom.ErrFull) {
		return "ERR " + err.Error()
	}
	return "ERR problem inserting into filter"
}

func addItems(tx *keyspace.Tx, f *bloom.Filter, items [][]byte, w reply.Writer) {
	news, err := added(tx, f, items)
	if err == nil {
		w.Array(len(news))
	} else {
		w.Array(len(news) + 1)
	}
	for _, added := range news {
		w.Bool(added)
	}
	if err != nil {
		w.Error(addError(err))
	}
}

// filterFor opens the filter under a key, or creates one, for a command that adds so many items.
func filterFor(tx *keyspace.Tx, key []byte, wanted wish, items int, w reply.Writer) (*bloom.Filter, bool) {
	f, b, ok := lookupFilter(tx, key, w)
	switch {
	case !ok:
	case f != nil:
		return f, withinSteps(tx, items*f.Steps(), f.Size(), w)
	case wanted.existing:
		w.Error(filterMissing)
	default:
		if steps, size := bloom.Estimate(uint64(wanted.capacity), wanted.rate); withinSteps(tx, items*steps, size, w) {
			return wanted.create(b, w)
		}
	}
	return nil, false
}

func bfAdd(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f, ok := filterFor(tx, args[1], usualFilter, 1, w)
	if !ok {
		return
	}
	news, err := added(tx, f, args[2:])
	if err != nil {
		w.Error(addError(err))
		return
	}
	w.Bool(news[0])
}

func bfMAdd(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if f, ok := filterFor(tx, args[1], usualFilter, len(args)-2, w); ok {
		addItems(tx, f, args[2:], w)
	}
}

// askedFilter is a filter that is open for BF.EXISTS. To allocate one would cost more than the answer does, so they are used again.
type askedFilter struct {
	bytes  valueBytes
	filter bloom.Filter
}

var askedFilters = sync.Pool{New: func() any { return &askedFilter{} }}

func bfExists(tx *keyspace.Tx, args [][]byte, w reply.Writer) { askFilter(tx, args, w, false) }

func bfMExists(tx *keyspace.Tx, args [][]byte, w reply.Writer) { askFilter(tx, args, w, true) }

func askFilter(tx *keyspace.Tx, args [][]byte, w reply.Writer, several bool) {
	a := askedFilters.Get().(*askedFilter)
	defer func() {
		a.bytes.text = text{}
		askedFilters.Put(a)
	}()
	var ok bool
	if a.bytes.text, ok = lookupBytes(tx, args[1], value.Bloom, w); !ok {
		return
	}
	if a.bytes.found {
		if err := a.filter.Open(&a.bytes); err != nil {
			w.Error("ERR " + err.Error())
			return
		}
		if several && !withinSteps(tx, (len(args)-2)*a.filter.Steps(), a.filter.Size(), w) {
			return
		}
	}
	if several {
		w.Array(len(args) - 2)
	}
	for _, item := range args[2:] {
		tx.StriveMore(len(item))
		w.Bool(a.bytes.found && a.filter.Has(item))
	}
}

func bfCard(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f, _, ok := lookupFilter(tx, args[1], w)
	switch {
	case !ok:
	case f == nil:
		w.Int(0)
	default:
		w.Int(int64(f.Items))
	}
}

func bfReserve(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	wanted, grows, fixed := usualFilter, false, false
	if !wanted.errorRate(args[2], w) || !wanted.room(args[3], w) {
		return
	}
	for i := 4; i < len(args); i++ {
		switch {
		case isWord(args[i], "NONSCALING"):
			fixed = true
		case isWord(args[i], "EXPANSION") && i+1 < len(args):
			i++
			if !wanted.expansion(args[i], w) {
				return
			}
			grows = wanted.growth > 0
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
		wanted.options = bloom.NonScaling
	}
	f, b, ok := lookupFilter(tx, args[1], w)
	if !ok {
		return
	}
	if f != nil {
		w.Error("ERR item exists")
		return
	}
	if _, ok := wanted.create(b, w); ok {
		w.Simple("OK")
	}
}

func bfInsert(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	wanted, shaped := usualFilter, false
	i := 2
	for ; i < len(args) && !isWord(args[i], "ITEMS"); i++ {
		var read func([]byte, reply.Writer) bool
		switch {
		case isWord(args[i], "NOCREATE"):
			wanted.existing = true
			continue
		case isWord(args[i], "NONSCALING"):
			wanted.options = bloom.NonScaling
			continue
		case isWord(args[i], "CAPACITY"):
			read, shaped = wanted.room, true
		case isWord(args[i], "ERROR"):
			read, shaped = wanted.errorRate, true
		case isWord(args[i], "EXPANSION"):
			read = wanted.expansion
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
	if wanted.existing && shaped && tx.Level() < exactModules {
		w.Error("ERR NOCREATE goes with neither CAPACITY nor ERROR, which are for a new filter")
		return
	}
	if f, ok := filterFor(tx, args[1], wanted, len(args)-i-1, w); ok {
		addItems(tx, f, args[i+1:], w)
	}
}

// Sizes of RedisBloom's structures, for BF.INFO.
const (
	chainStruct = 32
	partStruct  = 64
)

func bfInfo(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f, ok := existingFilter(tx, args[1], w)
	if !ok {
		return
	}
	size := uint64(chainStruct)
	for _, p := range f.Parts {
		size += partStruct + p.Bytes
	}
	facts := []struct {
		word, name string
		n          uint64
	}{
		{"CAPACITY", "Capacity", f.Capacity()}, {"SIZE", "Size", size}, {"FILTERS", "Number of filters", uint64(len(f.Parts))},
		{"ITEMS", "Number of items inserted", f.Items}, {"EXPANSION", "Expansion rate", uint64(f.Growth)},
	}
	say := func(i int) {
		if facts[i].word == "EXPANSION" && f.Options&bloom.NonScaling != 0 {
			w.Null()
			return
		}
		w.Int(int64(facts[i].n))
	}
	if len(args) == 2 {
		w.Map(len(facts))
		for i, fact := range facts {
			w.Simple(fact.name)
			say(i)
		}
		return
	}
	for i, fact := range facts {
		if len(args) == 3 && isWord(args[2], fact.word) {
			if reply.Is3(w) {
				w.Map(1)
				w.Simple(fact.name)
			} else {
				w.Array(1)
			}
			say(i)
			return
		}
	}
	w.Error("ERR Invalid information value")
}

func bfScanDump(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f, b, ok := lookupFilter(tx, args[1], w)
	if ok && f == nil {
		w.Error(filterMissing)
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
	f, b, ok := lookupFilter(tx, args[1], w)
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
