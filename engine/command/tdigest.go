package command

import (
	"math"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/bloom"
	"github.com/larder-db/larder/engine/value/tdigest"
)

// tdigestCommands operate on t-digests. Replies and errors match RedisBloom.
var tdigestCommands = []Command{
	{
		Name: "TDIGEST.ADD", Arity: -3, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: tdigestAdd, Event: "tdigest.add", legacyAccess: rights.Read,
		Group: "tdigest", Since: "8.0.0", Summary: "Adds observations to a t-digest.", Syntax: "key value:double...", Complexity: "O(N)",
	},
	{
		Name: "TDIGEST.BYRANK", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: tdigestByRank,
		Group: "tdigest", Since: "8.0.0", Summary: "Estimates the value at each given rank of a t-digest, counting from the smallest.", Syntax: "key rank:double...",
		Complexity: "O(N*M), where M is the number of nodes",
	},
	{
		Name: "TDIGEST.BYREVRANK", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: tdigestByReverseRank,
		Group: "tdigest", Since: "8.0.0", Summary: "Estimates the value at each given rank of a t-digest, counting from the largest.", Syntax: "key reverse_rank:double...",
		Complexity: "O(N*M), where M is the number of nodes",
	},
	{
		Name: "TDIGEST.CDF", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: tdigestCDF,
		Group: "tdigest", Since: "8.0.0", Summary: "Estimates the fraction of observations below each given value.", Syntax: "key value:double...",
		Complexity: "O(N*M), where M is the number of nodes",
	},
	{
		Name: "TDIGEST.CREATE", Arity: -2, Flags: Write | DenyOOM | Fast, Keys: oneKey(OW | Insert), Do: tdigestCreate, Event: "tdigest.create",
		Group: "tdigest", Since: "8.0.0", Summary: "Creates an empty t-digest for estimating quantiles.", Syntax: "key [COMPRESSION compression:integer]", Complexity: "O(1)",
	},
	{
		Name: "TDIGEST.INFO", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: tdigestInfo,
		Group: "tdigest", Since: "8.0.0", Summary: "Returns the compression, size and observation count of a t-digest.", Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "TDIGEST.MAX", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: tdigestMax,
		Group: "tdigest", Since: "8.0.0", Summary: "Returns the largest observation in a t-digest.", Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "TDIGEST.MERGE", Arity: -4, Flags: Write | DenyOOM | MovableKeys, Keys: slices.Concat(oneKey(RW|Insert), numKeysSpec(2, RO|Access)),
		Do: tdigestMerge, Event: "tdigest.merge", Group: "tdigest", Since: "8.0.0", Summary: "Merges t-digests into a destination key.",
		Syntax: "destination numkeys key... [COMPRESSION compression:integer] [OVERRIDE]", Complexity: "O(N*K), where N is the number of nodes and K that of keys",
	},
	{
		Name: "TDIGEST.MIN", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: tdigestMin,
		Group: "tdigest", Since: "8.0.0", Summary: "Returns the smallest observation in a t-digest.", Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "TDIGEST.QUANTILE", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: tdigestQuantile,
		Group: "tdigest", Since: "8.0.0", Summary: "Estimates the value at each given quantile of a t-digest.", Syntax: "key quantile:double...",
		Complexity: "O(N*M), where M is the number of nodes",
	},
	{
		Name: "TDIGEST.RANK", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: tdigestRank,
		Group: "tdigest", Since: "8.0.0", Summary: "Estimates the number of observations below each given value.", Syntax: "key value:double...",
		Complexity: "O(N*M), where M is the number of nodes",
	},
	{
		Name: "TDIGEST.RESET", Arity: 2, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Update), Do: tdigestReset, Event: "tdigest.reset",
		Group: "tdigest", Since: "8.0.0", Summary: "Removes all observations from a t-digest.", Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "TDIGEST.REVRANK", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: tdigestReverseRank,
		Group: "tdigest", Since: "8.0.0", Summary: "Estimates the number of observations above each given value.", Syntax: "key value:double...",
		Complexity: "O(N*M), where M is the number of nodes",
	},
	{
		Name: "TDIGEST.TRIMMED_MEAN", Arity: 4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: tdigestTrimmedMean,
		Group: "tdigest", Since: "8.0.0", Summary: "Estimates the mean of the observations between two quantiles.", Syntax: "key low_cut_quantile:double high_cut_quantile:double",
		Complexity: "O(M), where M is the number of nodes",
	},
}

const errTDigestMissing = "ERR T-Digest: key does not exist"

// requireTDigest opens the t-digest at key. If the key is missing or holds no valid t-digest, it writes the error and
// returns false.
func requireTDigest(tx *keyspace.Tx, key []byte, w reply.Writer) (*tdigest.Digest, bool) {
	b, ok := lookupSketchStore(tx, key, value.TDigest, w)
	if !ok {
		return nil, false
	}
	if !b.found {
		w.Error(errTDigestMissing)
		return nil, false
	}
	d, err := tdigest.Open(b)
	if err != nil {
		w.Error("ERR T-Digest: " + err.Error())
	}
	return d, err == nil
}

// costPerSortedNode is the script cost of one t-digest node in a command that sorts the unmerged nodes, as every query
// does.
const costPerSortedNode = 256

// openEstimate opens the t-digest at key for queries. On failure it writes the error and returns false.
func openEstimate(tx *keyspace.Tx, key []byte, w reply.Writer) (*tdigest.Estimate, bool) {
	d, ok := requireTDigest(tx, key, w)
	if !ok {
		return nil, false
	}
	tx.StriveMore((int(d.Joined) + int(d.New)) * costPerSortedNode)
	return d.Estimate(), true
}

// compressionArg parses the COMPRESSION value, which sets the accuracy of a t-digest. On failure it writes the error
// and returns false.
func compressionArg(arg []byte, w reply.Writer) (uint32, bool) {
	n, ok := value.ParseInt(arg)
	switch {
	case !ok:
		w.Error("ERR T-Digest: error parsing compression parameter")
	case n <= 0:
		w.Error("ERR T-Digest: compression parameter needs to be a positive integer")
	case n > tdigest.MostCompression:
		w.Error("ERR T-Digest: compression may be at most 100000")
	default:
		return uint32(n), true
	}
	return 0, false
}

const defaultCompression = 100

func tdigestCreate(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	compression, ok := uint32(defaultCompression), true
	switch {
	case len(args) != 2 && len(args) != 4:
		w.Error("ERR wrong number of arguments for 'tdigest.create' command")
		return
	case len(args) == 4 && !isWord(args[2], "COMPRESSION"):
		w.Error("ERR T-Digest: wrong keyword")
		return
	case len(args) == 4:
		if compression, ok = compressionArg(args[3], w); !ok {
			return
		}
	}
	b, ok := lookupSketchStore(tx, args[1], value.TDigest, w)
	switch {
	case !ok:
	case b.found:
		w.Error("ERR T-Digest: key already exists")
	default:
		tdigest.Create(b, compression)
		w.Simple("OK")
	}
}

func tdigestReset(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if d, ok := requireTDigest(tx, args[1], w); ok {
		e, _ := tx.GetPart(tx.DB(), args[1])
		var whole bloom.Bytes
		tdigest.Create(&whole, d.Compression)
		tx.Put(tx.DB(), args[1], keyspace.Entry{Kind: value.TDigest, Enc: value.Raw, Value: whole, Expire: e.Expire})
		w.Simple("OK")
	}
}

// maxNewNodes limits the number of unmerged nodes in a t-digest. Only a compression above 2,700 has capacity for more.
const maxNewNodes = 16 << 10

// limitNewNodes applies maxNewNodes to d, unless the entry is below levelBoundedValues.
func limitNewNodes(tx *keyspace.Tx, d *tdigest.Digest) {
	if tx.Level() >= levelBoundedValues {
		d.MaxNew = maxNewNodes
	}
}

func tdigestAdd(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	d, ok := requireTDigest(tx, args[1], w)
	if !ok {
		return
	}
	nodes := make([]tdigest.Node, len(args)-2)
	for i, arg := range args[2:] {
		v, ok := value.ParseDouble(arg)
		switch {
		case !ok:
			w.Error("ERR T-Digest: error parsing val parameter")
			return
		case math.IsInf(v, 0):
			w.Error("ERR T-Digest: val parameter needs to be a finite number")
			return
		}
		nodes[i] = tdigest.Node{Mean: v, Weight: 1}
	}
	tx.StriveMore(len(nodes) * costPerSortedNode)
	limitNewNodes(tx, d)
	if err := d.Add(nodes); err != nil {
		w.Error("ERR T-Digest: " + err.Error())
		return
	}
	w.Simple("OK")
}

func tdigestMin(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replyExtreme(tx, args, w, func(d *tdigest.Digest) float64 { return d.Min })
}

func tdigestMax(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replyExtreme(tx, args, w, func(d *tdigest.Digest) float64 { return d.Max })
}

// replyExtreme implements TDIGEST.MIN and TDIGEST.MAX. It replies with of(d), or NaN if the t-digest is empty.
func replyExtreme(tx *keyspace.Tx, args [][]byte, w reply.Writer, of func(*tdigest.Digest) float64) {
	if d, ok := requireTDigest(tx, args[1], w); ok {
		if d.Count() == 0 {
			w.Double(math.NaN())
			return
		}
		w.Double(of(d))
	}
}

func tdigestInfo(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	d, ok := requireTDigest(tx, args[1], w)
	if !ok {
		return
	}
	w.Map(9)
	for _, x := range []struct {
		name string
		n    int64
	}{
		{"Compression", int64(d.Compression)}, {"Capacity", int64(d.Capacity())},
		{"Merged nodes", int64(d.Joined)}, {"Unmerged nodes", int64(d.New)}, {"Merged weight", d.JoinedWeight}, {"Unmerged weight", d.NewWeight},
		{"Observations", d.Count()}, {"Total compressions", int64(d.Joins)}, {"Memory usage", int64(d.Capacity())*16 + 8},
	} {
		w.Simple(x.name)
		w.Int(x.n)
	}
}
