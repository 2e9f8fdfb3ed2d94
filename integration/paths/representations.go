package paths

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// The keys that calls name. The first two have a value, and the second also has a TTL.
const firstKey, secondKey, newKey = "k", "k2", "dst"

// representation is one way in which values of a type are stored.
type representation struct {
	kind, name string
	// fill returns the commands that create a value. The elements of a collection are numbered from the given one.
	fill func(key string, from int) [][]string
	// large is set if the value has nodes or pieces.
	large bool
	// level is the feature level at which the value is created, or 0 for the newest.
	level uint8
	// unsplit is the same value in one piece, or nil.
	unsplit *representation
}

func (r *representation) String() string { return r.kind + "-" + r.name }

// setup returns the commands that create both keys.
func (r *representation) setup() [][]string {
	if r.fill == nil {
		return nil
	}
	if r.name == "long" { // one takes long enough
		return r.fill(firstKey, 1)
	}
	return slices.Concat(r.fill(firstKey, 1), r.fill(secondKey, 3), [][]string{{"PEXPIREAT", secondKey, farFuture + "000"}})
}

// farFuture is a Unix time in seconds.
const farFuture = "9999999999"

// The lengths of collections.
const few, many = 6, 520

var representations = slices.Concat(
	[]*representation{
		{kind: "missing", name: "key"},
		{kind: "string", name: "number", fill: commands("SET @ 10")},
		{kind: "string", name: "text", fill: commands("SET @ " + strings.Repeat("text", 100))},
		{kind: "hyperloglog", name: "sparse", fill: collection("PFADD @", few, "#")},
		{kind: "hyperloglog", name: "dense", fill: collection("PFADD @", 3000, "#")},
		{kind: "set", name: "strings", fill: collection("SADD @ text", few, "#")},
	},
	smallAndLarge("list", "", "RPUSH @", "#"),
	smallAndLarge("set", "", "SADD @", "#"),
	smallAndLarge("set", "-ttl", "SADD @", "#", "SEXPIREAT @ "+farFuture+" MEMBERS 2 1 4"),
	smallAndLarge("hash", "", "HSET @", "# #"),
	smallAndLarge("hash", "-ttl", "HSET @", "# #", "HEXPIREAT @ "+farFuture+" FIELDS 2 1 4"),
	smallAndLarge("sorted-set", "", "ZADD @", "# #"),
	[]*representation{
		{kind: "stream", name: "one-leaf", fill: stream(few), large: true},
		{kind: "stream", name: "large", fill: stream(many), large: true},
		{kind: "json", name: "small", fill: document(10)},
		{kind: "bloom", name: "small", fill: sketch("BF.RESERVE @ 0.001 100", "BF.MADD @", "#")},
		{kind: "cuckoo", name: "small", fill: sketch("CF.RESERVE @ 100", "CF.INSERT @ ITEMS", "#")},
		{kind: "cms", name: "small", fill: sketch("CMS.INITBYDIM @ 20 4", "CMS.INCRBY @", "# 1")},
		{kind: "topk", name: "small", fill: sketch("TOPK.RESERVE @ 5 8 4 0.9", "TOPK.ADD @", "#")},
		{kind: "tdigest", name: "small", fill: sketch("TDIGEST.CREATE @", "TDIGEST.ADD @", "#")},
	},
	inPieces("string", text(40_000), text(1_100_000)),
	inPieces("json", document(40_000), document(1_100_000)),
	inPieces("bloom", sketch("BF.RESERVE @ 0.001 22000", "BF.MADD @", "#"), sketch("BF.RESERVE @ 0.001 600000", "BF.MADD @", "#")),
	inPieces("cuckoo", sketch("CF.RESERVE @ 40000", "CF.INSERT @ ITEMS", "#"), sketch("CF.RESERVE @ 1048576", "CF.INSERT @ ITEMS", "#")),
	inPieces("cms", sketch("CMS.INITBYDIM @ 2500 4", "CMS.INCRBY @", "# 1"), sketch("CMS.INITBYDIM @ 66000 4", "CMS.INCRBY @", "# 1")),
	inPieces("topk", sketch("TOPK.RESERVE @ 5 1250 4 0.9", "TOPK.ADD @", "#"), sketch("TOPK.RESERVE @ 5 33000 4 0.9", "TOPK.ADD @", "#")),
	inPieces("tdigest", sequence(commands("TDIGEST.CREATE @ COMPRESSION 100000"), collection("TDIGEST.ADD @", 2400, "#")), nil),
)

type fillFunc = func(key string, from int) [][]string

// commands returns the fill function with the given lines, in which @ stands for the key.
func commands(lines ...string) fillFunc {
	return func(key string, _ int) (list [][]string) {
		for _, line := range lines {
			list = append(list, strings.Fields(strings.ReplaceAll(line, "@", key)))
		}
		return list
	}
}

// element returns the i-th element of every collection. It is a number, which is padded unless calls name it.
func element(i int) string {
	if i <= manyItems {
		return strconv.Itoa(i)
	}
	return fmt.Sprintf("%032d", i)
}

// collection returns the fill function that repeats args after add for n elements, for which # stands, and then runs further lines.
func collection(add string, n int, args string, further ...string) fillFunc {
	return func(key string, from int) [][]string {
		line := []string{add}
		for i := range n {
			line = append(line, strings.ReplaceAll(args, "#", element(from+i)))
		}
		return commands(append([]string{strings.Join(line, " ")}, further...)...)(key, from)
	}
}

func smallAndLarge(kind, suffix, add, args string, further ...string) []*representation {
	return []*representation{
		{kind: kind, name: "small" + suffix, fill: collection(add, few, args, further...)},
		{kind: kind, name: "large" + suffix, fill: collection(add, many, args, further...), large: true},
	}
}

// stream returns the fill function of a stream with n entries, of which the first two are pending.
func stream(n int) fillFunc {
	var lines []string
	for i := range n {
		lines = append(lines, fmt.Sprintf("XADD @ %d-0 field %s", i+1, element(i+1)))
	}
	return commands(append(lines, "XGROUP CREATE @ group 0", "XREADGROUP GROUP group consumer COUNT 2 STREAMS @ >")...)
}

func text(size int) fillFunc {
	return commands("SET @ "+strings.Repeat("text", size/4), "SETRANGE @ 1 E")
}

func document(size int) fillFunc {
	return commands(`JSON.SET @ $ {"n":1,"s":"text","padding":"`+strings.Repeat("x", size)+`","b":true,"rows":[1,2,3],"o":{"a":1}}`, "JSON.NUMINCRBY @ $.n 1")
}

func sketch(create, add, args string) fillFunc {
	return sequence(commands(create), collection(add, 50, args))
}

func sequence(first, second fillFunc) fillFunc {
	return func(key string, from int) [][]string { return append(first(key, from), second(key, from)...) }
}

// inPieces returns the representations of a type whose values are split by a partial write, or by their length. long may be nil.
func inPieces(kind string, split, long fillFunc) []*representation {
	whole := &representation{kind: kind, name: "whole", fill: func(key string, from int) [][]string {
		return append(split(key, from), []string{"EVAL", "return redis.call('RESTORE', KEYS[1], 0, redis.call('DUMP', KEYS[1]), 'REPLACE')", "1", key})
	}}
	const lastLevelWithoutSplits = 9
	unsplit := &representation{kind: kind, name: "unsplit", fill: split, level: lastLevelWithoutSplits}
	list := []*representation{whole, {kind: kind, name: "split", fill: split, large: true, unsplit: unsplit}}
	if long != nil {
		list = append(list, &representation{kind: kind, name: "long", fill: long, large: true})
	}
	return list
}
