package history

import (
	"slices"
	"strconv"
	"strings"
)

// operations carry out an operation over the client's connection, by name. What In and Out hold:
//
//	get                         Out: value
//	set v [ms]                  Out: OK
//	setnx v [ms], setxx v       Out: OK or Missing
//	getset v                    Out: the value before
//	del                         Out: 1 or 0
//	cas v [before]              WATCH, GET, MULTI, SET, EXEC. Out: the value that v took the place of
//	                            (In has it where the outcome is unknown)
//	incr                        Out: the value after
//	push e …                    Out: the length after
//	range                       Out: the elements
//	add m …                     Out: how many are new
//	members                     Out: the members, sorted
//	transfer from to n          MULTI, two INCRBY, EXEC. Out: both balances after
//	watched from to n [b b]     WATCH, two GET, MULTI, two SET, EXEC. Out: both balances before (likewise)
//	balances, exec-balances     MGET; GETs within MULTI. Out: all balances
//	blpop, brpop, rotate        BLPOP, BRPOP, BLMOVE to the same key. Out: the element; Missing: none came in time
//	append v                    XADD. Out: the ID
//	deliver                     XREADGROUP with BLOCK. Out: ID and value; Missing: none came in time
//	ack [ID v]                  XACK. Out: 1 or 0
//	entries                     XRANGE. Out: the values
//
// And what a cache offers (cached.go):
//
//	lock owner ms, lock-wait    CACHE.LOCK. Out: token, milliseconds, owner; token 0: it is another's
//	holder                      CACHE.LOCK with 0 ms. Likewise
//	unlock owner, break         DELIFEQ, DEL. Out: 1 or 0
//	fetch, fetch-wait           CACHE.FETCH. Out: state, value, token, milliseconds
//	fill token v ms [ms]        CACHE.FILL. Out: 1 or 0
//	fill-none token ms          CACHE.FILL of no value. Likewise
//	give-up token               CACHE.FILL that says that building failed. Likewise
//	invalidate v, update v      the data base has v now; DEL, SET
//	limit n …, remaining        CACHE.LIMIT. Out: its five numbers
//
// And by scripts and functions (scripts.go):
//
//	evalsha-cas v [expected]    GET, EVALSHA. Out: the value that was there, which v took the place of if it was expected
//	evalsha-release [expected]  GET, EVALSHA. Out: 1 if the value was expected, and is gone, or else 0
//	evalsha-transfer from to n  EVALSHA. Out: both balances after
//	eval-balances               EVAL of a script that only reads. Out: all balances
//	fcall-incr, fcall-get       FCALL, FCALL_RO. Out: the value after; value
//	evalsha-push e              EVALSHA. Out: the length after
//	evalsha-pending             EVALSHA. Out: the values that were delivered and not acknowledged
var operations = map[string]func(c *client, o *Op) result{
	"get":   get,
	"set":   func(c *client, o *Op) result { return c.single(o, setTo(o)...) },
	"setnx": func(c *client, o *Op) result { return c.single(o, append(setTo(o), "NX")...) },
	"setxx": func(c *client, o *Op) result {
		return c.single(o, "SET", o.Key, padded(o.In[0]), "XX", "PX", "36000000")
	},
	"getset": func(c *client, o *Op) result { return unpadded(c.single(o, "GETSET", o.Key, padded(o.In[0]))) },
	"del":    func(c *client, o *Op) result { return c.single(o, "DEL", o.Key) },
	"cas":    compareAndSet,

	"incr":  func(c *client, o *Op) result { return c.single(o, "INCR", o.Key) },
	"push":  func(c *client, o *Op) result { return c.single(o, append([]string{"RPUSH", o.Key}, o.In...)...) },
	"range": func(c *client, o *Op) result { return c.single(o, "LRANGE", o.Key, "0", "-1") },
	"add":   func(c *client, o *Op) result { return c.single(o, append([]string{"SADD", o.Key}, o.In...)...) },
	"members": func(c *client, o *Op) result {
		r := c.single(o, "SMEMBERS", o.Key)
		slices.Sort(r.out)
		return r
	},

	"transfer":      transfer,
	"watched":       watchedTransfer,
	"balances":      balances,
	"exec-balances": execBalances,

	"blpop":   take("BLPOP"),
	"brpop":   take("BRPOP"),
	"rotate":  rotate,
	"append":  func(c *client, o *Op) result { return c.single(o, "XADD", o.Key, "*", "value", o.In[0]) },
	"deliver": deliver,
	"ack":     acknowledge,
	"entries": entries,

	"lock":       lockFor(),
	"lock-wait":  lockFor("WAIT", strconv.FormatInt(cachePatience.Milliseconds(), 10)),
	"holder":     holder,
	"unlock":     func(c *client, o *Op) result { return c.single(o, "DELIFEQ", o.Key, o.In[0]) },
	"break":      func(c *client, o *Op) result { return c.single(o, "DEL", o.Key) },
	"fetch":      fetch(),
	"fetch-wait": fetch("WAIT", strconv.FormatInt(cachePatience.Milliseconds(), 10)),
	"fill":       fill,
	"fill-none":  fill,
	"give-up":    fill,
	"invalidate": change(false),
	"update":     change(true),
	"limit":      limit,
	"remaining":  remaining,

	"evalsha-push":     scriptedPush,
	"evalsha-pending":  pending,
	"evalsha-cas":      scriptedCompareAndSet,
	"evalsha-release":  scriptedRelease,
	"evalsha-transfer": scriptedTransfer,
	"eval-balances":    scriptedBalances,
	"fcall-incr":       call,
	"fcall-get":        callToRead,
}

func get(c *client, o *Op) result { return unpadded(c.single(o, "GET", o.Key)) }

// setTo is the SET of an operation.
func setTo(o *Op) []string {
	args := []string{"SET", o.Key, padded(o.In[0])}
	if len(o.In) > 1 {
		args = append(args, "PX", o.In[1])
	}
	return args
}

// reads are the operations that change nothing: with no answer they tell nothing, and are left out of what is checked.
var reads = map[string]bool{"get": true, "range": true, "members": true, "balances": true, "exec-balances": true,
	"eval-balances": true, "fcall-get": true, "entries": true, "evalsha-pending": true,
	"holder": true, "fetch": true, "fetch-wait": true, "remaining": true}

// padding is how much one in ten values is padded with, so that logs roll and stores are written.
const padding = 8 << 10

func padded(value string) string {
	if strings.HasSuffix(value, "0") {
		return value + strings.Repeat(".", padding)
	}
	return value
}

// unpadded takes the padding off. Padding that is not whole stays, and no model knows such a value.
func unpadded(r result) result {
	for i, value := range r.out {
		if bare := strings.TrimRight(value, "."); padded(bare) == value {
			r.out[i] = bare
		}
	}
	return r
}

func compareAndSet(c *client, o *Op) result {
	if _, r := c.before(o, "WATCH", o.Key); r != nil {
		return *r
	}
	value, r := c.before(o, "GET", o.Key)
	if r != nil {
		return *r
	}
	read := unpadded(done(words(value)...))
	set := c.transaction(o, []string{"SET", o.Key, padded(o.In[0])})
	if set.outcome == OK {
		return read
	}
	o.In = append(o.In[:1:1], read.out...) // if it was done after all, it took the place of that
	return set
}

// accounts is how many accounts a bank has.
const accounts = 5

func account(bank, number string) string { return bank + "." + number }

func transfer(c *client, o *Op) result {
	return c.transaction(o,
		[]string{"INCRBY", account(o.Key, o.In[0]), "-" + o.In[2]},
		[]string{"INCRBY", account(o.Key, o.In[1]), o.In[2]})
}

func watchedTransfer(c *client, o *Op) result {
	from, to := account(o.Key, o.In[0]), account(o.Key, o.In[1])
	if _, r := c.before(o, "WATCH", from, to); r != nil {
		return *r
	}
	var before [2]int64
	for i, key := range []string{from, to} {
		value, r := c.before(o, "GET", key)
		if r != nil {
			return *r
		}
		before[i] = balance(words(value)[0])
	}
	n := balance(o.In[2])
	r := c.transaction(o, []string{"SET", from, strconv.FormatInt(before[0]-n, 10)}, []string{"SET", to, strconv.FormatInt(before[1]+n, 10)})
	if r.outcome != OK {
		// If it was done after all, it found these balances.
		o.In = append(o.In[:3:3], strconv.FormatInt(before[0], 10), strconv.FormatInt(before[1], 10))
		return r
	}
	return done(strconv.FormatInt(before[0], 10), strconv.FormatInt(before[1], 10))
}

// balance is the number that an account holds; one that is not there holds 0.
func balance(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

// allAccounts are the keys of a bank.
func allAccounts(bank string) (keys []string) {
	for i := range accounts {
		keys = append(keys, account(bank, strconv.Itoa(i)))
	}
	return keys
}

func balances(c *client, o *Op) result {
	return c.single(o, append([]string{"MGET"}, allAccounts(o.Key)...)...)
}

func execBalances(c *client, o *Op) result {
	var commands [][]string
	for _, key := range allAccounts(o.Key) {
		commands = append(commands, []string{"GET", key})
	}
	return c.transaction(o, commands...)
}
