package history

import (
	"slices"
	"strconv"
	"strings"
)

// operations maps each Op.Name to the function that executes it. The arguments (Op.In) and results (Op.Out) are:
//
//	get                         Out: value
//	set v [ms]                  Out: OK
//	setnx v [ms], setxx v       Out: OK or Missing
//	getset v                    Out: the previous value
//	del                         Out: 1 or 0
//	cas v [previous]            WATCH, GET, MULTI, SET, EXEC. Out: the previous value
//	                            (appended to In if the outcome is unknown)
//	incr                        Out: the new value
//	push e …                    Out: the new length
//	range                       Out: the elements
//	add m …                     Out: the number of new members
//	members                     Out: the members, sorted
//	transfer from to n          MULTI, two INCRBY, EXEC. Out: both new balances
//	watched from to n [b b]     WATCH, two GET, MULTI, two SET, EXEC. Out: both previous balances, as for cas
//	balances, exec-balances     MGET; GETs within MULTI. Out: all balances
//	blpop, brpop, rotate        BLPOP, BRPOP, BLMOVE to the same key. Out: the element, or Missing on a timeout
//	append v                    XADD. Out: the ID
//	deliver                     XREADGROUP with BLOCK. Out: ID and value, or Missing on a timeout
//	ack [ID v]                  XACK. Out: 1 or 0
//	entries                     XRANGE. Out: the values
//
// Locks, cached values and rate limits (cache_operations.go):
//
//	lock owner ms, lock-wait    CACHE.LOCK. Out: token, milliseconds, owner; token 0 if not acquired
//	holder                      CACHE.LOCK with 0 ms. Out: as for lock
//	unlock owner, break         DELIFEQ, DEL. Out: 1 or 0
//	fetch, fetch-wait           CACHE.FETCH. Out: state, value, token, milliseconds
//	fill token v ms [ms]        CACHE.FILL. Out: 1 or 0
//	fill-none token ms          CACHE.FILL without a value. Out: 1 or 0
//	give-up token               CACHE.FILL that reports a failed build. Out: 1 or 0
//	invalidate v, update v      writes v to the database, then sends DEL or SET
//	limit n …, remaining        CACHE.LIMIT. Out: its five numbers
//
// Scripts and functions (scripts.go):
//
//	evalsha-cas v [expected]    GET, EVALSHA. Out: the previous value, which v replaced if it was the expected one
//	evalsha-release [expected]  GET, EVALSHA. Out: 1 if it deleted the expected value, otherwise 0
//	evalsha-transfer from to n  EVALSHA. Out: both new balances
//	eval-balances               EVAL of a script that only reads. Out: all balances
//	fcall-incr, fcall-get       FCALL, FCALL_RO. Out: the new value; the value
//	evalsha-push e              EVALSHA. Out: the new length
//	evalsha-pending             EVALSHA. Out: the values that were delivered and not acknowledged
var operations = map[string]func(c *client, o *Op) result{
	"get":   get,
	"set":   func(c *client, o *Op) result { return c.send(o, setArgs(o)...) },
	"setnx": func(c *client, o *Op) result { return c.send(o, append(setArgs(o), "NX")...) },
	"setxx": func(c *client, o *Op) result {
		return c.send(o, "SET", o.Key, padded(o.In[0]), "XX", "PX", "36000000")
	},
	"getset": func(c *client, o *Op) result { return unpadded(c.send(o, "GETSET", o.Key, padded(o.In[0]))) },
	"del":    func(c *client, o *Op) result { return c.send(o, "DEL", o.Key) },
	"cas":    compareAndSet,

	"incr":  func(c *client, o *Op) result { return c.send(o, "INCR", o.Key) },
	"push":  func(c *client, o *Op) result { return c.send(o, append([]string{"RPUSH", o.Key}, o.In...)...) },
	"range": func(c *client, o *Op) result { return c.send(o, "LRANGE", o.Key, "0", "-1") },
	"add":   func(c *client, o *Op) result { return c.send(o, append([]string{"SADD", o.Key}, o.In...)...) },
	"members": func(c *client, o *Op) result {
		r := c.send(o, "SMEMBERS", o.Key)
		slices.Sort(r.out)
		return r
	},

	"transfer":      transfer,
	"watched":       watchedTransfer,
	"balances":      balances,
	"exec-balances": execBalances,

	"blpop":   blockingPopOp("BLPOP"),
	"brpop":   blockingPopOp("BRPOP"),
	"rotate":  rotate,
	"append":  func(c *client, o *Op) result { return c.send(o, "XADD", o.Key, "*", "value", o.In[0]) },
	"deliver": deliver,
	"ack":     acknowledge,
	"entries": readEntries,

	"lock":       lockOp(),
	"lock-wait":  lockOp("WAIT", strconv.FormatInt(cacheWaitTimeout.Milliseconds(), 10)),
	"holder":     readHolder,
	"unlock":     func(c *client, o *Op) result { return c.send(o, "DELIFEQ", o.Key, o.In[0]) },
	"break":      func(c *client, o *Op) result { return c.send(o, "DEL", o.Key) },
	"fetch":      fetchOp(),
	"fetch-wait": fetchOp("WAIT", strconv.FormatInt(cacheWaitTimeout.Milliseconds(), 10)),
	"fill":       fill,
	"fill-none":  fill,
	"give-up":    fill,
	"invalidate": changeRowOp(false),
	"update":     changeRowOp(true),
	"limit":      consumeLimit,
	"remaining":  readLimit,

	"evalsha-push":     scriptedPush,
	"evalsha-pending":  readPending,
	"evalsha-cas":      scriptedCompareAndSet,
	"evalsha-release":  scriptedRelease,
	"evalsha-transfer": scriptedTransfer,
	"eval-balances":    scriptedBalances,
	"fcall-incr":       callIncrement,
	"fcall-get":        callRead,
}

func get(c *client, o *Op) result { return unpadded(c.send(o, "GET", o.Key)) }

// setArgs returns the SET command for o, with PX if o has a TTL.
func setArgs(o *Op) []string {
	args := []string{"SET", o.Key, padded(o.In[0])}
	if len(o.In) > 1 {
		args = append(args, "PX", o.In[1])
	}
	return args
}

// readOnlyOps are the operations that change no data. Without a reply they carry no information, so the checker omits them.
var readOnlyOps = map[string]bool{"get": true, "range": true, "members": true, "balances": true, "exec-balances": true,
	"eval-balances": true, "fcall-get": true, "entries": true, "evalsha-pending": true,
	"holder": true, "fetch": true, "fetch-wait": true, "remaining": true}

// paddingBytes is the padding of every tenth value, which makes log segments roll over and stores flush.
const paddingBytes = 8 << 10

// padded pads the values that end in 0.
func padded(value string) string {
	if strings.HasSuffix(value, "0") {
		return value + strings.Repeat(".", paddingBytes)
	}
	return value
}

// unpadded removes the padding from a result. Incomplete padding is kept, so that the model rejects the value.
func unpadded(r result) result {
	for i, value := range r.out {
		if bare := strings.TrimRight(value, "."); padded(bare) == value {
			r.out[i] = bare
		}
	}
	return r
}

// compareAndSet replaces a register's value in a WATCH transaction, and returns the previous value.
func compareAndSet(c *client, o *Op) result {
	if _, r := c.prepare(o, "WATCH", o.Key); r != nil {
		return *r
	}
	value, r := c.prepare(o, "GET", o.Key)
	if r != nil {
		return *r
	}
	read := unpadded(succeeded(flatten(value)...))
	set := c.transaction(o, []string{"SET", o.Key, padded(o.In[0])})
	if set.outcome == OK {
		return read
	}
	o.In = append(o.In[:1:1], read.out...) // if the transaction did commit, it replaced this value
	return set
}

// accounts is the number of accounts in a bank.
const accounts = 5

func accountKey(bank, number string) string { return bank + "." + number }

// transfer moves an amount between two accounts with two INCRBYs in a transaction.
func transfer(c *client, o *Op) result {
	return c.transaction(o,
		[]string{"INCRBY", accountKey(o.Key, o.In[0]), "-" + o.In[2]},
		[]string{"INCRBY", accountKey(o.Key, o.In[1]), o.In[2]})
}

// watchedTransfer reads two balances under WATCH, and writes the new ones in a transaction.
func watchedTransfer(c *client, o *Op) result {
	from, to := accountKey(o.Key, o.In[0]), accountKey(o.Key, o.In[1])
	if _, r := c.prepare(o, "WATCH", from, to); r != nil {
		return *r
	}
	var before [2]int64
	for i, key := range []string{from, to} {
		value, r := c.prepare(o, "GET", key)
		if r != nil {
			return *r
		}
		before[i] = parseInt(flatten(value)[0])
	}
	n := parseInt(o.In[2])
	r := c.transaction(o, []string{"SET", from, strconv.FormatInt(before[0]-n, 10)}, []string{"SET", to, strconv.FormatInt(before[1]+n, 10)})
	if r.outcome != OK {
		// If the transaction did commit, it started from these balances.
		o.In = append(o.In[:3:3], strconv.FormatInt(before[0], 10), strconv.FormatInt(before[1], 10))
		return r
	}
	return succeeded(strconv.FormatInt(before[0], 10), strconv.FormatInt(before[1], 10))
}

// parseInt parses a decimal integer. It returns 0 for anything else, including Missing.
func parseInt(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

// accountKeys returns the keys of a bank's accounts.
func accountKeys(bank string) (keys []string) {
	for i := range accounts {
		keys = append(keys, accountKey(bank, strconv.Itoa(i)))
	}
	return keys
}

// balances reads all accounts with MGET.
func balances(c *client, o *Op) result {
	return c.send(o, append([]string{"MGET"}, accountKeys(o.Key)...)...)
}

// execBalances reads all accounts in a transaction.
func execBalances(c *client, o *Op) result {
	var commands [][]string
	for _, key := range accountKeys(o.Key) {
		commands = append(commands, []string{"GET", key})
	}
	return c.transaction(o, commands...)
}
