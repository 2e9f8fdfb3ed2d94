package command

import (
	"errors"
	"fmt"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/limiter"
)

// Commands that let a bounded number of requests through. Their counters are in a string with a layout of its own
// (engine/value/limiter), so everything else that works on strings works on it. Its key ends when all of its limits may be had again.
var limitCommands = []Command{
	{
		Name: "CACHE.LIMIT", Arity: -6, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: cacheLimit, Tried: true,
		Group: "cache", Since: "0.2.0", Summary: "Takes tokens under up to eight limits, all or none.",
		Syntax: "key tokens:integer limit{bucket(BUCKET count:integer milliseconds burst:integer)|window(WINDOW count:integer milliseconds)|" +
			"fixed(FIXED count:integer milliseconds)}... [FORCE]",
		Complexity: "O(N)",
	},
	{
		Name: "CL.THROTTLE", Arity: -5, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: clThrottle, Tried: true,
		Group: "cache", Since: "0.2.0", Summary: "Takes tokens from a bucket that refills steadily.",
		Syntax: "key max-burst:integer count:integer seconds [tokens:integer]", Complexity: "O(1)",
	},
}

// cacheLimit is CACHE.LIMIT key tokens limit [limit ...] [FORCE]; a limit is BUCKET count ms burst, WINDOW count ms or FIXED count ms.
func cacheLimit(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	r, wrong := parseLimits(args[2:])
	if wrong != "" {
		w.Error(wrong)
		return
	}
	v, ok := decideLimits(tx, args[1], r, w)
	if !ok {
		return
	}
	w.Array(5)
	if v.Granted {
		w.Int(r.Tokens)
	} else {
		w.Int(0)
	}
	w.Int(v.Remaining)
	w.Int(v.Retry)
	w.Int(v.Reset)
	w.Int(int64(v.Which) + 1)
}

// limitKinds are the words of CACHE.LIMIT, with the number of arguments that each has.
var limitKinds = []struct {
	word string
	kind limiter.Kind
	args int
}{{"BUCKET", limiter.Bucket, 3}, {"WINDOW", limiter.Window, 2}, {"FIXED", limiter.Fixed, 2}}

// parseLimits reads what follows CACHE.LIMIT's key; wrong is the error, if there is one.
func parseLimits(args [][]byte) (r limiter.Request, wrong string) {
	var ok bool
	if r.Tokens, ok = tokensArg(args[0]); !ok {
		return r, reply.NotInteger
	}
	for args = args[1:]; len(args) > 0; {
		if len(args) == 1 && isWord(args[0], "FORCE") {
			r.Force = true
			break
		}
		l, rest, wrong := parseLimit(args)
		if wrong != "" {
			return r, wrong
		}
		if r.Limits = append(r.Limits, l); len(r.Limits) > limiter.MostLimits {
			return r, fmt.Sprintf("ERR more than %d limits", limiter.MostLimits)
		}
		args = rest
	}
	if len(r.Limits) == 0 {
		return r, reply.Syntax
	}
	return r, ""
}

func parseLimit(args [][]byte) (l limiter.Limit, rest [][]byte, wrong string) {
	for _, k := range limitKinds {
		if !isWord(args[0], k.word) {
			continue
		}
		if len(args) <= k.args {
			return l, nil, reply.Syntax
		}
		l.Kind = k.kind
		for i, to := range []*int64{&l.Count, &l.Every, &l.Burst}[:k.args] {
			var ok bool
			if *to, ok = value.ParseInt(args[1+i]); !ok {
				return l, nil, reply.NotInteger
			}
		}
		if err := l.Validate(); err != nil {
			return l, nil, "ERR " + err.Error()
		}
		return l, args[1+k.args:], ""
	}
	return l, nil, reply.Syntax
}

// tokensArg reads how many tokens are asked for, or given back.
func tokensArg(arg []byte) (n int64, ok bool) {
	n, ok = value.ParseInt(arg)
	return n, ok && n <= limiter.MostTokens && n >= -limiter.MostTokens
}

// decideLimits answers a request on the limits that a key counts, and stores what it counts then. ok is false where the error has been
// answered, or nothing may be changed here.
func decideLimits(tx *keyspace.Tx, key []byte, r limiter.Request, w reply.Writer) (v limiter.Verdict, ok bool) {
	e, found, ok := lookupShortString(tx, key, w)
	if !ok {
		return v, false
	}
	r.Now = tx.Now()
	v, next, until, changed, err := limiter.Decide(e.Value, r)
	switch {
	case errors.Is(err, limiter.ErrNotOurs), found && len(e.Value) == 0:
		w.Error(reply.WrongType)
		return v, false
	case !changed:
		return v, true
	case holdsBack(tx):
		return v, false
	case len(next) > 0:
		putString(tx, key, next, until, false)
	case tx.Delete(tx.DB(), key):
		tx.Tell(tx.DB(), key, keyspace.Deleted)
	}
	return v, true
}

// clThrottle is redis-cell's CL.THROTTLE key max-burst count seconds [tokens]. One more than max-burst may be had at once.
func clThrottle(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args) > 6 {
		w.Error("ERR wrong number of arguments for 'cl.throttle' command")
		return
	}
	l := limiter.Limit{Kind: limiter.Bucket}
	r := limiter.Request{Tokens: 1}
	for i, to := range []*int64{&l.Burst, &l.Count, &l.Every, &r.Tokens}[:len(args)-2] {
		var ok bool
		if *to, ok = tokensArg(args[2+i]); !ok {
			w.Error(reply.NotInteger)
			return
		}
	}
	l.Burst++
	l.Every *= 1000
	if err := l.Validate(); err != nil || l.Burst == 0 || r.Tokens < 0 {
		w.Error("ERR limit is out of range")
		return
	}
	r.Limits = []limiter.Limit{l}
	v, ok := decideLimits(tx, args[1], r, w)
	if !ok {
		return
	}
	refused := int64(1)
	if v.Granted || r.Tokens == 0 && v.Retry == 0 {
		refused, v.Retry = 0, -1
	}
	w.Array(5)
	w.Int(refused)
	w.Int(l.Burst)
	w.Int(v.Remaining)
	w.Int(fullSeconds(v.Retry))
	w.Int(fullSeconds(v.Reset))
}

// fullSeconds rounds up, or else a client would try again too early; -1 stays.
func fullSeconds(ms int64) int64 {
	if ms < 0 {
		return ms
	}
	return (ms + 999) / 1000
}
