package bounds

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"strconv"
	"strings"
)

const (
	elementSize = 400
	manyKeys    = 200 // strings m:0, m:1 and so on, which have the size of one large key together
)

// element returns the i-th element of every collection. It is incompressible enough, and SORT reads it as the number i.
func element(i int) string {
	b := fmt.Appendf(make([]byte, 0, elementSize), "%d.", i)
	for r := rand.NewPCG(uint64(i), 0); len(b) < elementSize; {
		b = strconv.AppendUint(b, r.Uint64(), 10)
	}
	return string(b[:elementSize])
}

func randomText(seed, n int) string {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(b)
	return string(b)
}

// keyOfGroup names the large key on which the commands of a documentation group run. Commands of other groups run on several.
var keyOfGroup = map[string]string{
	"string": "string", "bitmap": "string", "cache": "string", "hyperloglog": "hll", "list": "list", "hash": "hash", "set": "set",
	"sorted-set": "zset", "geo": "zset", "stream": "stream", "json": "json", "bloom": "bloom", "cuckoo": "cuckoo", "cms": "cms",
	"topk": "topk", "tdigest": "tdigest",
}

// dataKeys are the keys that fill can create. set2 and zset2 share half of their members with set and zset. The list "numbers" has the
// numbers of the many keys.
var dataKeys = []string{
	"string", "hll", "list", "hash", "set", "set2", "zset", "zset2", "stream", "json", "bloom", "cuckoo", "cms", "topk", "tdigest", "numbers", "many",
}

// batches yields commands that begin with head, and together have the arguments of the elements from <= i < to.
func batches(from, to int, args func(i int) []string, head ...string) iter.Seq[[]string] {
	return func(yield func([]string) bool) {
		for ; from < to; from += 500 {
			command := head[:len(head):len(head)]
			for i := from; i < min(from+500, to); i++ {
				command = append(command, args(i)...)
			}
			if !yield(command) {
				return
			}
		}
	}
}

// fill returns the commands that create one of dataKeys with a value of about size bytes.
func fill(key string, size int) iter.Seq[[]string] {
	n, itoa := size/elementSize, strconv.Itoa
	one := func(i int) []string { return []string{element(i)} }
	item := func(i int) []string { return []string{itoa(i)} }
	scored := func(i int) []string { return []string{itoa(i), element(i)} }
	switch key {
	case "list":
		return batches(0, n, one, "RPUSH", key)
	case "hash":
		return batches(0, n, func(i int) []string { return []string{itoa(i), element(i)} }, "HSET", key)
	case "set":
		return batches(0, n, one, "SADD", key)
	case "set2":
		return batches(n/2, n/2+n, one, "SADD", key)
	case "zset":
		return batches(0, n/2, scored, "ZADD", key) // each member is stored twice
	case "zset2":
		return batches(n/4, n/4+n/2, scored, "ZADD", key)
	case "numbers":
		return batches(0, manyKeys, item, "RPUSH", key)
	case "hll":
		return batches(0, 5000, item, "PFADD", key)
	}
	return func(yield func([]string) bool) {
		do := func(command ...string) { yield(command) } // the callers never stop early
		// touchAll writes to each piece of 16 KiB about eight times, given the number of pieces that one item changes.
		touchAll := func(piecesPerItem int, args func(int) []string, command string) {
			batches(0, size/2000/piecesPerItem, args, command, key)(yield)
		}
		switch key {
		case "string":
			for i := range size >> 19 {
				do("APPEND", key, randomText(i, 1<<19))
			}
		case "many":
			for i := range manyKeys {
				do("SET", "m:"+itoa(i), randomText(i, size/manyKeys))
			}
		case "stream":
			for i := range n {
				do("XADD", key, itoa(i+1)+"-0", "field", element(i))
			}
			do("XGROUP", "CREATE", key, "group", "0")
			do("XGROUP", "CREATE", key, "unread", "0")
			for range n/500 + 1 {
				do("XREADGROUP", "GROUP", "group", "consumer", "COUNT", "500", "STREAMS", key, ">")
			}
		case "json": // a document has a limit of its own
			rows := strings.Repeat(`"`+element(0)+`",`, min(size/4, maxDocument)/elementSize)
			do("JSON.SET", key, "$", `{"n":1,"s":"text","b":true,"rows":[`+rows+`0]}`)
		case "bloom":
			do("BF.RESERVE", key, "0.001", itoa(size/2))
			touchAll(10, item, "BF.MADD")
		case "cuckoo":
			do("CF.RESERVE", key, itoa(size*5/8))
			batches(0, size/2000, item, "CF.INSERT", key, "ITEMS")(yield)
		case "cms":
			do("CMS.INITBYDIM", key, itoa(size/16), "4")
			touchAll(4, func(i int) []string { return []string{itoa(i), "1"} }, "CMS.INCRBY")
		case "topk":
			do("TOPK.RESERVE", key, "50", itoa(size/32), "4", "0.9")
			touchAll(4, item, "TOPK.ADD")
		case "tdigest":
			do("TDIGEST.CREATE", key, "COMPRESSION", itoa(min(size/100, maxCompression)))
			touchAll(1, item, "TDIGEST.ADD")
		}
	}
}

const (
	maxDocument    = 8 << 20 // below proto-max-bulk-len under "ulimit -d"
	maxCompression = 100_000
)
