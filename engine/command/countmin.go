package command

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/countmin"
)

// countMinCommands operate on count-min sketches. Replies and errors match RedisBloom.
var countMinCommands = []Command{
	{
		Name: "CMS.INCRBY", Arity: -4, Flags: Write | DenyOOM, Keys: oneKey(RW | Access | Update), Do: cmsIncrBy, Event: "cms.incrby", record: byCountsIfLarge,
		probe: probeItems(cmsQuery, elementsFrom(2, 2)),
		Group: "cms", Since: "8.0.0", Summary: "Increments the counts of items in a count-min sketch.", Syntax: "key pair(item increment:integer)...", Complexity: "O(N)",
	},
	{
		Name: "CMS.INFO", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: cmsInfo,
		Group: "cms", Since: "8.0.0", Summary: "Returns the width, depth and total count of a count-min sketch.", Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "CMS.INITBYDIM", Arity: -4, Flags: Write | DenyOOM | Fast, Keys: oneKey(OW | Insert), Do: cmsInitByDim, Event: "cms.init",
		Group: "cms", Since: "8.0.0", Summary: "Creates a count-min sketch with a given width and depth.", Syntax: "key width:integer depth:integer [CELL_SIZE cell-size:integer]", Complexity: "O(1)",
	},
	{
		Name: "CMS.INITBYPROB", Arity: -4, Flags: Write | DenyOOM | Fast, Keys: oneKey(OW | Insert), Do: cmsInitByProb, Event: "cms.init",
		Group: "cms", Since: "8.0.0", Summary: "Creates a count-min sketch sized for a given error and the probability of exceeding it.",
		Syntax: "key error:double probability:double [CELL_SIZE cell-size:integer]", Complexity: "O(1)",
	},
	{
		Name: "CMS.MERGE", Arity: -4, Flags: Write | DenyOOM | MovableKeys, Keys: slices.Concat(oneKey(RW|Update), numKeysSpec(2, RO|Access)), Do: cmsMerge,
		Event: "cms.merge", Group: "cms", Since: "8.0.0", Summary: "Stores the weighted sum of count-min sketches in an existing sketch.",
		Syntax: "destination numkeys key... [WEIGHTS weight:integer...]", Complexity: "O(N*M)",
	},
	{
		Name: "CMS.QUERY", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: cmsQuery,
		Group: "cms", Since: "8.0.0", Summary: "Returns the estimated counts of items in a count-min sketch.", Syntax: "key item...", Complexity: "O(N)",
	},
}

const errCountMinMissing = "CMS: key does not exist"

// requireCountMin opens the sketch at key. If the key is missing or holds no valid sketch, it writes the error and
// returns false.
func requireCountMin(tx *keyspace.Tx, key []byte, w reply.Writer) (*countmin.Sketch, bool) {
	b, ok := lookupSketchStore(tx, key, value.Counts, w)
	if !ok {
		return nil, false
	}
	if !b.found {
		w.Error(errCountMinMissing)
		return nil, false
	}
	k, err := countmin.Open(b)
	if err != nil {
		w.Error("CMS: " + err.Error())
	}
	return k, err == nil
}

func cmsInitByDim(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	sizes := [2]uint64{}
	for i, name := range []string{"width", "depth"} {
		n, ok := value.ParseInt(args[2+i])
		if !ok || n < 1 {
			w.Error("CMS: invalid " + name)
			return
		}
		sizes[i] = uint64(n)
	}
	cmsInit(tx, args, sizes[0], sizes[1], w)
}

func cmsInitByProb(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	shares := [2]float64{}
	for i, name := range []string{"overestimation", "prob"} {
		f, ok := value.ParseDouble(args[2+i])
		if !ok || !(f > 0 && f < 1) {
			w.Error("CMS: invalid " + name + " value")
			return
		}
		shares[i] = f
	}
	width, depth := countmin.Dimensions(shares[0], shares[1])
	cmsInit(tx, args, width, depth, w)
}

// cellSizeArg parses the optional CELL_SIZE clause of CMS.INITBYDIM and CMS.INITBYPROB, and returns the size of a
// counter in bytes. On failure it writes the error and returns false.
func cellSizeArg(args [][]byte, w reply.Writer) (cell uint64, ok bool) {
	switch {
	case len(args) == 4:
		return countmin.UsualCell, true
	case len(args) != 6:
		w.Error("ERR wrong number of arguments for '" + strings.ToLower(string(args[0])) + "' command")
		return 0, false
	case !isWord(args[4], "CELL_SIZE"):
		w.Error("CMS: unknown argument")
		return 0, false
	}
	n, ok := value.ParseInt(args[5])
	if !ok || !countmin.IsCell(uint64(n)) {
		w.Error("CMS: CELL_SIZE must be 1, 2, 4 or 8")
		return 0, false
	}
	return uint64(n), true
}

// cmsInit creates a sketch with the given dimensions at args[1] and writes the reply.
func cmsInit(tx *keyspace.Tx, args [][]byte, width, depth uint64, w reply.Writer) {
	cell, ok := cellSizeArg(args, w)
	if !ok {
		return
	}
	key := args[1]
	if _, found := tx.GetPart(tx.DB(), key); found {
		w.Error("CMS: key already exists")
		return
	}
	b, ok := lookupSketchStore(tx, key, value.Counts, w)
	if !ok {
		return
	}
	if _, err := countmin.Create(b, width, depth, cell, 0); err != nil {
		w.Error("CMS: " + err.Error())
		return
	}
	w.Simple("OK")
}

func cmsIncrBy(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	pairs := args[2:]
	if len(pairs)%2 != 0 {
		w.Error("ERR wrong number of arguments for 'cms.incrby' command")
		return
	}
	k, ok := requireCountMin(tx, args[1], w)
	if !ok {
		return
	}
	by := make([]int64, len(pairs)/2)
	for i := range by {
		if by[i], ok = intArgOr(w, pairs[2*i+1], "CMS: Cannot parse number"); !ok {
			return
		}
	}
	if !checkSteps(tx, hashingSteps(pairs, 2, int(k.Depth)), int(k.Width*k.Depth*k.Cell), w) {
		return
	}
	w.Array(len(by))
	for i, n := range by {
		tx.StriveMore(len(pairs[2*i]) * int(k.Depth))
		if count, err := k.Add(pairs[2*i], n); err == nil {
			w.Int(count)
		} else {
			w.Error("CMS: INCRBY " + err.Error())
		}
	}
}

func cmsQuery(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	k, ok := requireCountMin(tx, args[1], w)
	if !ok || !checkSteps(tx, hashingSteps(args[2:], 1, int(k.Depth)), int(k.Width*k.Depth*k.Cell), w) {
		return
	}
	w.Array(len(args) - 2)
	for _, item := range args[2:] {
		tx.StriveMore(len(item) * int(k.Depth))
		w.Int(k.Count(item))
	}
}

func cmsInfo(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	k, ok := requireCountMin(tx, args[1], w)
	if !ok {
		return
	}
	withCell := k.Cell != countmin.UsualCell || tx.Level() < levelExactModules // some clients accept only the three fields of Redis 8.8
	if withCell {
		w.Map(4)
	} else {
		w.Map(3)
	}
	w.Simple("width")
	w.Int(int64(k.Width))
	w.Simple("depth")
	w.Int(int64(k.Depth))
	w.Simple("count")
	w.Int(k.Sum)
	if withCell {
		w.Simple("cell_size")
		w.Int(int64(k.Cell))
	}
}

const (
	// maxMergedCells limits the total number of cells in the sources of CMS.MERGE.
	maxMergedCells = 500_000_000
	cellsPerStep   = maxMergedCells / maxSketchSteps
)

// errSketchGone is returned if a sketch cannot be reopened during a merge. That cannot happen, because cmsMerge has
// checked all keys.
var errSketchGone = errors.New("a sketch is gone")

func cmsMerge(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	dest, ok := requireCountMin(tx, args[1], w)
	if !ok {
		return
	}
	n, ok := intArgOr(w, args[2], "CMS: invalid numkeys")
	if !ok {
		return
	}
	rest := args[3:]
	weighted := n > 0 && n < int64(len(rest)) && isWord(rest[n], "WEIGHTS")
	switch {
	case n <= 0:
		w.Error("CMS: Number of keys must be positive")
		return
	case weighted && int64(len(rest)) != 1+2*n:
		w.Error("CMS: wrong number of keys/weights")
		return
	case !weighted && int64(len(rest)) != n:
		w.Error("CMS: wrong number of keys")
		return
	}
	open := func(key []byte) func() (*countmin.Sketch, error) {
		return func() (*countmin.Sketch, error) {
			tx.Recycle()
			b, ok := lookupSketchStore(tx, key, value.Counts, w)
			if !ok || !b.found {
				return nil, errSketchGone
			}
			return countmin.Open(b)
		}
	}
	sources := make([]countmin.Source, n)
	for i := range sources {
		weight := int64(1)
		if weighted {
			if weight, ok = intArgOr(w, rest[n+1+int64(i)], "CMS: invalid weight value"); !ok {
				return
			}
		}
		k, ok := requireCountMin(tx, rest[i], w)
		if !ok {
			return
		}
		if k.Width != dest.Width || k.Depth != dest.Depth {
			w.Error("CMS: width/depth is not equal")
			return
		}
		if k.Cell != dest.Cell {
			w.Error("CMS: cell size is not equal")
			return
		}
		sources[i] = countmin.Source{Open: open(rest[i]), Sum: k.Sum, Weight: weight}
		tx.Recycle()
	}
	if enforcesLimits(tx) && uint64(n)*dest.Width*dest.Depth > maxMergedCells {
		w.Error(fmt.Sprintf("CMS: the sketches are too large to be merged at once: the limit is %d million cells", maxMergedCells/1_000_000))
		return
	}
	chargeSteps(tx, int(n)*int(dest.Width*dest.Depth)/cellsPerStep)
	ok, err := countmin.Merge(open(args[1]), sources)
	switch {
	case err != nil:
		w.Error("CMS: " + err.Error())
	case !ok:
		w.Error("CMS: MERGE overflow")
	default:
		w.Simple("OK")
	}
}
