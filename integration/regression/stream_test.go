package regression

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/integration/paths"
	"github.com/larder-db/larder/internal/test/redistest"
)

// role identifies one of the clients that send pipelines.
type role int

const (
	resp2    role = iota
	resp3         // speaks RESP3
	tracking      // speaks RESP3, and has CLIENT TRACKING on
	limited       // has the permissions of limitedUser
	roles
)

func (r role) String() string { return [roles]string{"resp2", "resp3", "tracking", "limited"}[r] }

const limitedUser = "ACL SETUSER limited on >secret ~k ~dst %R~k2 &news +@all -@dangerous -@sortedset -incr"

// request is a command, and the mask that removes the nondeterministic parts of its reply. The mask may be nil.
type request struct {
	words []string
	mask  mask
}

func (r request) String() string { return fmt.Sprintf("%.60q", r.words) }

// pipeline is sent in one write. Its replies are read before the next pipeline is sent.
type pipeline struct {
	role     role
	requests []request
}

// round is the unit after which the observations are compared. It starts on empty databases.
type round struct {
	number           int
	value            *paths.ExampleValue
	isCold           bool // the keys are only in the store when the first pipeline arrives
	besideLongWrites bool // a long script precedes each pipeline, on another connection
	notifiesMisses   bool // key misses have events, so that followers forward all reads
	expiredKey       string
	pipelines        []pipeline
}

func (r *round) String() string {
	return fmt.Sprintf("%s, cold: %t, long writes: %t, miss events: %t, expired key: %q",
		r.value.Name, r.isCold, r.besideLongWrites, r.notifiesMisses, r.expiredKey)
}

// leaseToken stands for the token of the latest lease that CACHE.FETCH has granted in an earlier pipeline.
const leaseToken = "@token"

// sequences add what the examples of integration/paths lack. Each is sent as a whole, and @ stands for a random key.
var sequences = []string{
	// plain commands, which share batches
	"GET @", "SET @ 10", "INCR @; GET @", "MGET k k2 dst", "MSET k 1 dst 2", "EXISTS k k2 dst", "TYPE @", "DEL @", "PING", "ECHO text",
	// writes that change nothing
	"SET @ 1 NX; SET @ 2 NX", "SADD @ 1; SADD @ 1", "HSETNX @ 1 1; HSETNX @ 1 2", "ZADD @ NX 1 1; ZADD @ NX 2 1", "PFADD @ 1; PFADD @ 1",
	"DEL nothing", "LPOP nothing", "EXPIRE nothing 100", "SET nothing 1 XX", "SREM @ nothing", "PERSIST @; PERSIST @",
	// errors
	"GET", "NOSUCHCOMMAND @", "SET @ 1 EX text", "OBJECT NOSUCHSUBCOMMAND @", "EXEC", "DISCARD", "SELECT 99", "AUTH limited wrong",
	// blocking pops that find an element
	"DEL dst; RPUSH dst a b; BLPOP dst 10", "DEL dst; ZADD dst 1 a; BZPOPMIN dst 10", "DEL k dst; RPUSH k a; BLMOVE k dst LEFT RIGHT 10",
	"DEL dst; XADD dst 1-1 f v; XREAD BLOCK 10000 STREAMS dst 0",
	// messages
	"PUBLISH news text", "PUBLISH other text", "SET @ 1; PUBLISH news after-write", "MULTI; INCR @; PUBLISH news in-transaction; EXEC",
	"MULTI; GET @; PUBLISH news after-read; EXEC", `EVAL "redis.call('SET', KEYS[1], 1) return redis.call('PUBLISH', 'news', 'in-script')" 1 @`,
	// transactions
	"WATCH @; GET @; MULTI; SET @ 1; EXEC", "WATCH @; SET @ 2; MULTI; GET @; EXEC", "WATCH @", "UNWATCH", "MULTI; EXEC",
	"MULTI; SET @ 1; DISCARD", "MULTI; SET @ 1; GET; EXEC", "MULTI; MULTI; WATCH @; GET @; EXEC",
	// scripts
	`EVAL "return redis.call('GET', KEYS[1])" 1 @`, `EVAL_RO "return redis.call('SET', KEYS[1], 1)" 1 @`, `EVAL "return redis.call('INCR', 'dst')" 0`,
	`EVAL "redis.call('SET', KEYS[1], 1) error('failed')" 1 @`, `EVAL "not Lua" 0`, `EVAL_RO "for i = 1, 30000 do end return redis.call('TYPE', KEYS[1])" 1 @`,
	`SCRIPT LOAD "return 1"; EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0`, "EVALSHA 0000000000000000000000000000000000000000 0",
	// the cache
	"CACHE.FETCH @ LEASE 100000 WAIT 0", "CACHE.FETCH dst LEASE 100000 WAIT 0", "CACHE.FILL dst " + leaseToken + " 1000000 built",
	"CACHE.FILL @ 0 1000000 built GRACE 1000000; CACHE.FETCH @ WAIT 0", "CACHE.FILL @ 0 1000000; CACHE.FETCH @ WAIT 0; GET @",
	"CACHE.LOCK dst owner 1000000; CACHE.LOCK dst other 1000000; DELIFEQ dst owner",
	"CACHE.LIMIT dst 1 BUCKET 1 1000000 1; CACHE.LIMIT dst 1 BUCKET 1 1000000 1; DEL dst", // its value contains the time
	// another database
	"SELECT 1; SET @ 1; GET @; SELECT 0",
}

// The limits of a round.
const maxPipelines, maxStepsPerPipeline, maxCallsPerTransaction = 6, 12, 4

// stream generates rounds.
type stream struct {
	t        *testing.T
	random   *rand.Rand
	examples []paths.Example
	values   []*paths.ExampleValue
	byValue  map[*paths.ExampleValue][]paths.Example
	rounds   int
	entryID  int // of the latest XADD
}

func newStream(t *testing.T, seed uint64) *stream {
	s := &stream{t: t, random: rand.New(rand.NewPCG(seed, 0)), byValue: map[*paths.ExampleValue][]paths.Example{}, entryID: 1000}
	s.examples = slices.DeleteFunc(paths.Examples(t), isExempt)
	for _, e := range s.examples {
		if s.byValue[e.Value] == nil {
			s.values = append(s.values, e.Value)
		}
		s.byValue[e.Value] = append(s.byValue[e.Value], e)
	}
	return s
}

func pick[T any](s *stream, list []T) T { return list[s.random.IntN(len(list))] }

func (s *stream) oneIn(n int) bool { return s.random.IntN(n) == 0 }

func (s *stream) nextRound() *round {
	r := &round{number: s.rounds, value: pick(s, s.values), isCold: s.oneIn(3), besideLongWrites: s.oneIn(4)}
	r.notifiesMisses = s.rounds%100 >= 80 // in blocks, because the directive takes long to spread
	s.rounds++
	if s.oneIn(4) {
		r.expiredKey = pick(s, paths.ExampleKeys[:2])
	}
	for range 1 + s.random.IntN(maxPipelines) {
		p := pipeline{role: role(s.random.IntN(int(roles)))}
		onlyReads := s.oneIn(4) // reads behind a write take another path
		for range 1 + s.random.IntN(maxStepsPerPipeline) {
			p.requests = append(p.requests, s.nextStep(r.value, onlyReads)...)
		}
		r.pipelines = append(r.pipelines, p)
	}
	return r
}

// nextStep returns a sequence, a transaction, or a call with or without a script around it.
func (s *stream) nextStep(value *paths.ExampleValue, onlyReads bool) []request {
	switch n := s.random.IntN(10); {
	case n < 3 && !onlyReads:
		return s.sequence()
	case n == 3:
		return s.transaction(value, onlyReads)
	}
	return s.call(value, onlyReads)
}

func (s *stream) sequence() (requests []request) {
	key := pick(s, paths.ExampleKeys)
	for line := range strings.SplitSeq(pick(s, sequences), "; ") {
		words := redistest.Words(s.t, line)
		for i := range words {
			if words[i] == "@" {
				words[i] = key
			}
		}
		requests = append(requests, request{words, maskOf(words)})
	}
	return requests
}

func (s *stream) transaction(value *paths.ExampleValue, onlyReads bool) []request {
	requests := []request{{words: []string{"MULTI"}}}
	var masks []mask
	for range 1 + s.random.IntN(maxCallsPerTransaction) {
		for _, r := range s.call(value, onlyReads) {
			requests, masks = append(requests, request{words: r.words}), append(masks, r.mask)
		}
	}
	return append(requests, request{[]string{"EXEC"}, maskElements(masks)})
}

// call returns an example, which usually suits the value, and what must follow it.
func (s *stream) call(value *paths.ExampleValue, onlyReads bool) []request {
	e := s.example(value)
	for onlyReads && !e.Descriptor.IsRead() {
		e = s.example(value)
	}
	r := request{s.deterministicWords(e), maskOf(e.Words)}
	if s.oneIn(6) && e.Descriptor.Flags&command.NoScript == 0 {
		eval := "EVAL"
		if e.Descriptor.IsRead() && s.oneIn(2) {
			eval = "EVAL_RO"
		}
		keys := slices.DeleteFunc(slices.Clone(paths.ExampleKeys), func(key string) bool { return !slices.Contains(e.Words, key) })
		r.words = slices.Concat([]string{eval, "return redis.call(unpack(ARGV))", strconv.Itoa(len(keys))}, keys, r.words)
	}
	if leavesRandomValue(e.Descriptor) {
		return []request{r, {words: []string{"DEL", e.Words[1]}}}
	}
	return []request{r}
}

func (s *stream) example(value *paths.ExampleValue) paths.Example {
	if s.oneIn(4) {
		return pick(s, s.examples)
	}
	return pick(s, s.byValue[value])
}

// deterministicWords returns the words of an example, with an explicit ID for a stream entry, no TTL for a restored key,
// and a short timeout for a blocking pop.
func (s *stream) deterministicWords(e paths.Example) []string {
	const shortTimeout = "0.001"
	words := slices.Clone(e.Words)
	switch {
	case e.Descriptor.Name == "XADD":
		s.entryID++
		words[2] = strconv.Itoa(s.entryID) + "-*"
	case strings.HasPrefix(e.Descriptor.Name, "RESTORE"):
		words[2] = "0"
	case strings.HasPrefix(e.Descriptor.Syntax, "timeout"):
		words[1] = shortTimeout
	case e.Descriptor.Flags&command.Blocking != 0 && strings.Contains(e.Descriptor.Syntax, "timeout"):
		words[len(words)-1] = shortTimeout
	}
	return words
}
