package integration

import (
	"math/rand/v2"
	"strconv"
	"strings"
)

// generator produces random commands of all families. Most are valid and use few keys, so that they interact; some have invalid options,
// numbers or arity. Expiry times are far in the future or the past, so that both servers agree on them.
type generator struct {
	rng *rand.Rand
	db  int // the selected database
}

func newGenerator(seed uint64) *generator {
	return &generator{rng: rand.New(rand.NewPCG(seed, 42))}
}

func (g *generator) oneOf(words ...string) string { return words[g.rng.IntN(len(words))] }

// sometimes appends words to a command with probability 1/n.
func (g *generator) sometimes(n int, args []string, words ...string) []string {
	if g.rng.IntN(n) == 0 {
		return append(args, words...)
	}
	return args
}

func (g *generator) key() string {
	if g.rng.IntN(50) == 0 {
		return g.oneOf("", "a\x00b", "{tag}1", "{tag}2", strings.Repeat("long", 100))
	}
	if g.rng.IntN(8) == 0 {
		return g.collection(g.oneOf("h", "l", "s", "z"))
	}
	return "k" + strconv.Itoa(g.rng.IntN(30))
}

// collection returns a key that usually holds the type that letter stands for.
func (g *generator) collection(letter string) string {
	if g.rng.IntN(30) == 0 {
		return g.key()
	}
	return letter + strconv.Itoa(g.rng.IntN(6))
}

func (g *generator) keys() []string {
	keys := make([]string, 1+g.rng.IntN(4))
	for i := range keys {
		keys[i] = g.key()
	}
	return keys
}

func (g *generator) value() string {
	switch g.rng.IntN(12) {
	case 0:
		return ""
	case 1:
		return g.oneOf("0", "1", "-1", "007", "+5", " 1", "9223372036854775807", "-9223372036854775808", "9223372036854775808")
	case 2:
		return g.oneOf("1.5", "-0.25", "3e5", "inf", "nan", "1e400", "0x10", "1e-30", "5.0")
	case 3:
		return strings.Repeat(g.oneOf("ab", "x", "\x00\xff", "\r\n"), 1+g.rng.IntN(300))
	case 4:
		b := make([]byte, g.rng.IntN(70))
		for i := range b {
			b[i] = byte(g.rng.Uint32())
		}
		return string(b)
	case 5:
		return strings.Repeat("z", 40+g.rng.IntN(8)) // around the limit between two of Redis's string encodings
	default:
		return strconv.FormatInt(int64(g.rng.IntN(20_000))-5_000, 10)
	}
}

// number returns an argument that is usually a valid integer.
func (g *generator) number() string {
	switch g.rng.IntN(15) {
	case 0:
		return g.oneOf("x", "", "1.0", "1e3", " 7", "0x1", "9223372036854775807", "-9223372036854775808", "9223372036854775808", "-0")
	case 1:
		return strconv.Itoa(-g.rng.IntN(1000))
	default:
		return strconv.Itoa(g.rng.IntN(100))
	}
}

func (g *generator) offset() string {
	if g.rng.IntN(40) == 0 {
		return g.oneOf("-1", "536870912", "4294967296", "x", "9223372036854775807")
	}
	return strconv.Itoa(g.rng.IntN(200))
}

// ttl returns a long TTL in seconds, or in milliseconds if scale is 1000.
func (g *generator) ttl(scale int) string {
	switch g.rng.IntN(20) {
	case 0:
		return g.oneOf("0", "-1", "-100000", "x", "9223372036854775807", "99999999999999999999", "")
	default:
		// Equal TTLs are avoided, because their order would depend on the millisecond in which each command arrived.
		return strconv.Itoa((100_000 + g.rng.IntN(10_000_000)) * scale)
	}
}

// timestamp returns a Unix time in seconds, multiplied by scale. It is never in the past, because redis-server keeps a key that was set
// with such a time until it happens to find it.
func (g *generator) timestamp(scale int) string {
	switch g.rng.IntN(20) {
	case 0:
		return g.oneOf("0", "-1", "x", "9223372036854775807")
	default:
		return strconv.Itoa((4_000_000_000 + 1_000_000*g.rng.IntN(5)) * scale)
	}
}

// anyTimestamp may also return a time in the past, for commands that then delete the key.
func (g *generator) anyTimestamp(scale int) string {
	if g.rng.IntN(20) == 0 {
		return strconv.Itoa(1_000_000_000 * scale)
	}
	return g.timestamp(scale)
}

// command returns the next random command.
func (g *generator) command() []string {
	families := []func() []string{
		g.strings, g.strings, g.strings, g.numbers, g.ranges, g.bits, g.bits, g.bitfield,
		g.hashes, g.hashes, g.hashes, g.sets, g.sets, g.sets, g.algebra,
		g.sortedSets, g.sortedSets, g.sortedSets, g.lists, g.lists, g.lists,
		g.keySpace, g.keySpace, g.expiry, g.expiry, g.expiry, g.inspect, g.inspect, g.databases, g.connection,
	}
	args := families[g.rng.IntN(len(families))]()
	if g.rng.IntN(60) == 0 {
		args = g.mangle(args)
	}
	if g.rng.IntN(5) == 0 {
		args[0] = strings.ToLower(args[0])
	}
	return args
}

// mangle makes a command invalid by removing, adding or replacing an argument.
func (g *generator) mangle(args []string) []string {
	switch strings.ToUpper(args[0]) {
	case "SELECT", "FLUSHALL", "FLUSHDB", "SWAPDB", "RANDOMKEY", "SPOP":
		return args // these would invalidate the generator's state, or need a different comparison
	case "BITCOUNT", "ZRANK", "ZREVRANK":
		return args // their arity differs between Redis versions
	}
	switch at := 1 + g.rng.IntN(max(1, len(args)-1)); {
	case g.rng.IntN(3) == 0 && len(args) > 1:
		return args[:len(args)-1]
	case g.rng.IntN(2) == 0 || at >= len(args):
		return append(args, g.oneOf("NX", "GET", "x", "", "EX", "0"))
	default:
		args[at] = g.oneOf("NX", "GET", "x", "", "EX", "0", "-1")
		return args
	}
}

func (g *generator) strings() []string {
	switch g.rng.IntN(16) {
	case 0, 1, 2:
		return []string{"GET", g.key()}
	case 3, 4, 5, 6:
		return g.set()
	case 7:
		return []string{"GETSET", g.key(), g.value()}
	case 8:
		return []string{"GETDEL", g.key()}
	case 9:
		args := []string{"GETEX", g.key()}
		return append(args, g.expiryOption("PERSIST")...)
	case 10:
		return []string{"SETNX", g.key(), g.value()}
	case 11:
		return []string{"SETEX", g.key(), g.ttl(1), g.value()}
	case 12:
		return []string{"PSETEX", g.key(), g.ttl(1000), g.value()}
	case 13:
		return append([]string{"MGET"}, g.keys()...)
	case 14:
		args := []string{g.oneOf("MSET", "MSETNX")}
		for _, key := range g.keys() {
			args = append(args, key, g.value())
		}
		return args
	default:
		args := []string{"LCS", g.key(), g.key()}
		args = g.sometimes(3, args, "LEN")
		args = g.sometimes(2, args, "IDX")
		args = g.sometimes(3, args, "MINMATCHLEN", g.number())
		return g.sometimes(3, args, "WITHMATCHLEN")
	}
}

// expiryOption returns an expiry option of SET and GETEX, the given other option, or nothing.
func (g *generator) expiryOption(other string) []string {
	switch g.rng.IntN(6) {
	case 0:
		return []string{"EX", g.ttl(1)}
	case 1:
		return []string{"px", g.ttl(1000)}
	case 2:
		return []string{"EXAT", g.timestamp(1)}
	case 3:
		return []string{"PXAT", g.timestamp(1000)}
	case 4:
		return []string{other}
	default:
		return nil
	}
}

func (g *generator) set() []string {
	args := append([]string{"SET", g.key(), g.value()}, g.expiryOption("KEEPTTL")...)
	args = g.sometimes(4, args, g.oneOf("NX", "XX", "nx"))
	args = g.sometimes(4, args, "GET")
	return g.sometimes(50, args, g.oneOf("NX", "EX", "KEEPTTL", "bogus"))
}

func (g *generator) numbers() []string {
	switch g.rng.IntN(5) {
	case 0:
		return []string{g.oneOf("INCR", "DECR"), g.key()}
	case 1, 2:
		return []string{g.oneOf("INCRBY", "DECRBY"), g.key(), g.number()}
	case 3:
		return []string{"INCRBYFLOAT", g.key(), g.oneOf("1.5", "-0.1", "3", "1e10", "x", "inf", "0.000001", "-5e-3")}
	default:
		return []string{"SET", g.key(), g.number()}
	}
}

func (g *generator) ranges() []string {
	switch g.rng.IntN(5) {
	case 0:
		return []string{"APPEND", g.key(), g.value()}
	case 1:
		return []string{"STRLEN", g.key()}
	case 2:
		return []string{"SETRANGE", g.key(), g.offset(), g.value()}
	default:
		return []string{g.oneOf("GETRANGE", "SUBSTR"), g.key(), g.number(), g.oneOf("-1", "5", "-3", "100", g.number())}
	}
}

func (g *generator) bits() []string {
	switch g.rng.IntN(6) {
	case 0, 1:
		return []string{"SETBIT", g.key(), g.offset(), g.oneOf("0", "1", "1", "2")}
	case 2:
		return []string{"GETBIT", g.key(), g.offset()}
	case 3:
		args := []string{"BITCOUNT", g.key()}
		if g.rng.IntN(2) == 0 {
			args = g.sometimes(2, append(args, g.number(), g.oneOf("-1", g.number())), g.oneOf("BIT", "BYTE", "bit"))
		}
		return args
	case 4:
		args := []string{"BITPOS", g.key(), g.oneOf("0", "1")}
		if g.rng.IntN(2) == 0 {
			args = append(args, g.number())
			if g.rng.IntN(2) == 0 {
				args = g.sometimes(2, append(args, g.oneOf("-1", g.number())), g.oneOf("BIT", "BYTE"))
			}
		}
		return args
	default:
		return append([]string{"BITOP", g.oneOf("AND", "OR", "XOR", "NOT", "nor"), g.key()}, g.keys()...)
	}
}

func (g *generator) bitfield() []string {
	width := func() string { return g.oneOf("u8", "i5", "u1", "i64", "u63", "i16", "u64", "i0", "x") }
	offset := func() string { return g.oneOf("0", "#1", "3", "#7", "100", "-1", "#") }
	args := []string{"BITFIELD", g.key()}
	if g.rng.IntN(4) == 0 {
		args[0] = "BITFIELD_RO"
		return append(args, "GET", width(), offset())
	}
	for range g.rng.IntN(4) {
		switch g.rng.IntN(4) {
		case 0:
			args = append(args, "GET", width(), offset())
		case 1:
			args = append(args, "SET", width(), offset(), g.number())
		case 2:
			args = append(args, "INCRBY", width(), offset(), g.number())
		default:
			args = append(args, "OVERFLOW", g.oneOf("WRAP", "SAT", "FAIL", "fail", "x"))
		}
	}
	return args
}

// field returns one of so few fields that a hash keeps its insertion order, unless a long value converts it to the large encoding.
func (g *generator) field() string {
	if g.rng.IntN(40) == 0 {
		return g.oneOf("", "a\x00b", "\r\n", "7")
	}
	return "f" + strconv.Itoa(g.rng.IntN(60))
}

func (g *generator) hashes() []string {
	h := g.collection("h")
	fields := func(args ...string) []string {
		for range 1 + g.rng.IntN(5) {
			args = append(args, g.field())
		}
		return args
	}
	switch g.rng.IntN(18) {
	case 0, 1, 2:
		args := []string{g.oneOf("HSET", "HSET", "HMSET"), h}
		for range 1 + g.rng.IntN(6) {
			args = append(args, g.field(), g.value())
		}
		return args
	case 3:
		return []string{"HSETNX", h, g.field(), g.value()}
	case 4, 5:
		return []string{g.oneOf("HGET", "HEXISTS", "HSTRLEN"), h, g.field()}
	case 6:
		return fields("HMGET", h)
	case 7, 8:
		return fields("HDEL", h)
	case 9, 10:
		return []string{"HINCRBY", h, g.field(), g.number()}
	case 11:
		return []string{"HINCRBYFLOAT", h, g.field(), g.oneOf("1.5", "-0.1", "3", "1e10", "x", "inf", "0.000001", "-5e-3")}
	case 12:
		return []string{"HLEN", h}
	case 13:
		args := g.sometimes(3, []string{"HRANDFIELD", h}, g.number())
		return g.sometimes(3, args, "WITHVALUES")
	case 14:
		return g.scan("HSCAN", h)
	default:
		return []string{g.oneOf("HGETALL", "HGETALL", "HKEYS", "HVALS"), h}
	}
}

// scan returns an HSCAN, SSCAN or ZSCAN command.
func (g *generator) scan(command, key string) []string {
	args := g.sometimes(2, []string{command, key, g.oneOf("0", "0", "0", "", "x", "-")}, "MATCH", g.oneOf("*", "f1*", "[1-3]*", ""))
	return g.sometimes(2, args, "COUNT", g.oneOf("1", "10", "1000", "0", "x"))
}

func (g *generator) member() string {
	switch g.rng.IntN(60) {
	case 0:
		return g.value()
	case 1, 2, 3:
		return "m" + strconv.Itoa(g.rng.IntN(100))
	}
	return strconv.Itoa(g.rng.IntN(200) - 50)
}

func (g *generator) sets() []string {
	s := g.collection("s")
	members := func(args ...string) []string {
		for range 1 + g.rng.IntN(8) {
			args = append(args, g.member())
		}
		return args
	}
	switch g.rng.IntN(16) {
	case 0, 1, 2, 3:
		return members("SADD", s)
	case 4, 5:
		return members("SREM", s)
	case 6:
		return []string{"SISMEMBER", s, g.member()}
	case 7:
		return members("SMISMEMBER", s)
	case 8:
		return []string{"SMOVE", s, g.collection("s"), g.member()}
	case 9:
		return []string{"SCARD", s}
	case 10:
		return []string{"SPOP", s, g.oneOf("0", "-1", "x", "1000000")} // other counts would leave different sets on the two servers
	case 11:
		return g.sometimes(2, []string{"SRANDMEMBER", s}, g.number())
	case 12:
		return g.scan("SSCAN", s)
	default:
		return []string{"SMEMBERS", s}
	}
}

func (g *generator) algebra() []string {
	var args, sources []string
	for range 1 + g.rng.IntN(4) {
		sources = append(sources, g.collection("s"))
	}
	switch g.rng.IntN(3) {
	case 0:
		args = []string{g.oneOf("SINTER", "SUNION", "SDIFF")}
	case 1:
		args = []string{g.oneOf("SINTERSTORE", "SUNIONSTORE", "SDIFFSTORE"), g.collection("s")}
	default:
		args = append([]string{"SINTERCARD", strconv.Itoa(len(sources))}, sources...)
		return g.sometimes(2, args, "LIMIT", g.number())
	}
	return append(args, sources...)
}

func (g *generator) keySpace() []string {
	switch g.rng.IntN(10) {
	case 0:
		return append([]string{g.oneOf("DEL", "UNLINK")}, g.key())
	case 1:
		return append([]string{"DEL"}, g.keys()...)
	case 2:
		return append([]string{g.oneOf("EXISTS", "TOUCH")}, g.keys()...)
	case 3:
		return []string{"TYPE", g.key()}
	case 4:
		return []string{g.oneOf("RENAME", "RENAMENX"), g.key(), g.key()}
	case 5, 6:
		args := g.sometimes(3, []string{"COPY", g.key(), g.key()}, "DB", g.oneOf("0", "1", "2", "15", "16", "x"))
		return g.sometimes(2, args, "REPLACE")
	case 7:
		return []string{"MOVE", g.key(), g.oneOf("0", "1", "2", "3", "16", "-1", "x")}
	case 8:
		return []string{"KEYS", g.oneOf("*", "k1*", "k?", "k[1-3]", "k[^1]", "*1", "nothing", "\\k1", "[")}
	default:
		return []string{"RANDOMKEY"}
	}
}

func (g *generator) expiry() []string {
	switch g.rng.IntN(8) {
	case 0, 1:
		args := []string{"EXPIRE", g.key(), g.ttl(1)}
		return g.sometimes(2, args, g.oneOf("NX", "XX", "GT", "LT", "gt", "bogus"))
	case 2:
		args := []string{"PEXPIRE", g.key(), g.ttl(1000)}
		return g.sometimes(2, args, g.oneOf("NX", "XX"))
	case 3:
		args := []string{"EXPIREAT", g.key(), g.anyTimestamp(1)}
		return g.sometimes(2, g.sometimes(2, args, g.oneOf("NX", "XX", "GT", "LT")), g.oneOf("GT", "LT"))
	case 4:
		args := []string{"PEXPIREAT", g.key(), g.anyTimestamp(1000)}
		return g.sometimes(2, args, g.oneOf("NX", "XX", "GT", "LT"))
	case 5:
		return []string{"PERSIST", g.key()}
	default:
		return []string{g.oneOf("TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME"), g.key()}
	}
}

func (g *generator) inspect() []string {
	switch g.rng.IntN(7) {
	case 0, 1:
		return []string{"OBJECT", "ENCODING", g.key()}
	case 2:
		return []string{"OBJECT", g.oneOf("IDLETIME", "FREQ", "bogus"), g.key()}
	case 3:
		return []string{"DBSIZE"}
	case 4:
		return []string{"DEBUG", "DIGEST-VALUE", g.key(), g.key()}
	case 5:
		return []string{"DUMP", g.key()}
	default:
		return []string{"RESTORE", g.key(), g.oneOf("0", "-1", "x"), g.oneOf("", "garbage", "\x00\x01a\x0a\x00")}
	}
}

func (g *generator) databases() []string {
	switch g.rng.IntN(20) {
	case 0:
		return []string{"FLUSHDB"}
	case 1:
		if g.rng.IntN(5) == 0 {
			return []string{"FLUSHALL", g.oneOf("SYNC", "ASYNC")}
		}
		return []string{"FLUSHDB", g.oneOf("ASYNC", "SYNC", "bogus")}
	case 2, 3:
		return []string{"SWAPDB", g.oneOf("0", "1", "2", "16", "x"), g.oneOf("0", "1", "2", "-1")}
	case 4, 5, 6:
		db := g.oneOf("0", "0", "0", "1", "2")
		g.db, _ = strconv.Atoi(db)
		return []string{"SELECT", db}
	case 7:
		return []string{"SELECT", g.oneOf("16", "-1", "x", "")}
	default:
		return []string{"DBSIZE"}
	}
}

func (g *generator) connection() []string {
	switch g.rng.IntN(6) {
	case 0:
		return []string{"PING"}
	case 1:
		return []string{"PING", g.value()}
	case 2:
		return []string{"ECHO", g.value()}
	case 3:
		return []string{"CLIENT", g.oneOf("GETNAME", "bogus", "SETNAME")}
	case 4:
		return []string{"CLIENT", "SETNAME", g.oneOf("name", "", "with space", "x\ny")}
	default:
		return []string{g.oneOf("NOSUCHCOMMAND", "GETT", "set1"), g.value()}
	}
}
