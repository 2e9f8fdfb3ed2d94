package paths

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/test/redistest"
)

// call is a command with its arguments.
type call struct {
	desc  *command.Command
	words []string
}

func (c call) String() string {
	line := strconv.Quote(strings.Join(c.words, " "))
	return line[:min(len(line), 150)]
}

func newCall(words ...string) call {
	args := argsOf(words)
	return call{command.Lookup(args[0]).Resolve(args), words}
}

func argsOf(words []string) (args [][]byte) {
	for _, word := range words {
		args = append(args, []byte(word))
	}
	return args
}

// kindsOfGroup has the types on which the commands of a documentation group run, unless that is the type of the same name.
var kindsOfGroup = map[string]string{"bitmap": "string", "cache": "string", "geo": "sorted-set", "scripting": "set"}

// suits reports whether the call is worth running on values of a type. Every call runs on missing keys.
func (c call) suits(kind string) bool {
	if other, ok := kindsOfGroup[c.desc.Group]; ok {
		return kind == other || kind == "missing"
	}
	hasOwnType := slices.ContainsFunc(representations, func(r *representation) bool { return r.kind == c.desc.Group })
	switch {
	case hasOwnType:
		return kind == c.desc.Group || kind == "missing"
	case len(c.desc.Keys) == 0:
		return kind == "hash" || kind == "missing"
	}
	return true
}

// listedCalls are added to the generated ones, for commands that do not succeed with those, or have further modes.
var listedCalls = []string{
	`SET k 1 GET`, `SET k 1 NX`, `SET k 1 IFEQ 10`, `GETEX k PERSIST`, `GETEX k EX 100`, `BITOP XOR dst k k2`, `BITFIELD k INCRBY u8 0 1`,
	`PFDEBUG GETREG k`, `CACHE.LOCK dst owner 1000`, `CACHE.LIMIT dst 1 BUCKET 1 1000 1`, `CACHE.LIMIT dst 5 BUCKET 1 1000 1`,
	`SORT k LIMIT 0 5 BY k* GET k*`, `SORT k STORE dst`, `COPY k k2 REPLACE`, `RENAME k k2`, `RESTORE k 0 @payload REPLACE`,
	`LREM k 0 missing`, `SREM k missing`, `HDEL k missing`, `SRANDMEMBER k -3`, `HRANDFIELD k -3 WITHVALUES`, `ZRANDMEMBER k -3`,
	`ZRANGEBYLEX k - +`, `ZREVRANGEBYLEX k + -`, `ZLEXCOUNT k - +`, `ZREMRANGEBYLEX k - (3`, `ZRANGESTORE dst k 0 -1`,
	`GEOSEARCH k BYPOLYGON 3 -180 -85.05 -100 -85.05 -180 0 ASC COUNT 3`, `GEOSEARCHSTORE dst k BYPOLYGON 3 -180 -85.05 -100 -85.05 -180 0`,
	`XSETID k 99999`, `XGROUP CREATE k new 0`, `XREADGROUP GROUP group other COUNT 3 STREAMS k >`, `XINFO STREAM k FULL`, `XCFGSET k IDMP-DURATION 10`,
	`JSON.NUMINCRBY k $.n 1`, `JSON.NUMMULTBY k $.n 2`, `JSON.STRAPPEND k $.s "\"more\""`, `JSON.TOGGLE k $.b`, `JSON.OBJKEYS k $`, `JSON.STRLEN k $.s`,
	`BF.RESERVE k 0.01 100`, `BF.SCANDUMP k 0`, `CF.RESERVE k 100`, `CF.SCANDUMP k 0`, `CMS.INITBYPROB k 0.01 0.1`, `CMS.MERGE k 2 k k2`,
	`TDIGEST.TRIMMED_MEAN k 0.1 0.9`, `TDIGEST.QUANTILE k 0.5`,
	`EVAL "if math.random() < 0.5 then return redis.call('INCR', KEYS[1]) end" 1 dst`,
	`EVAL "if redis.call('TIME')[1] % 2 == 0 then return redis.call('INCR', KEYS[1]) end" 1 dst`,
	`EVAL "if math.random() < 0.5 then return redis.call(ARGV[1], KEYS[1]) end" 1 dst INCR`,
	`EVAL_RO "if math.random() < 0.5 then for i = 1, 30000 do end return 1 end" 0`,
	`FCALL maybe 1 dst`, `FCALL_RO draw 0`, `FUNCTION LOAD REPLACE @library`, `FUNCTION DELETE paths`,
}

// library is loaded before all calls.
const library = `#!lua name=paths
	redis.register_function('maybe', function(keys) if math.random() < 0.5 then return redis.call('INCR', keys[1]) end end)
	redis.register_function{function_name = 'draw', flags = {'no-writes'}, callback = function() return math.random(1000) end}`

// allCalls returns the listed calls, and up to two for each command that clients can send.
func allCalls(t *testing.T) (calls []call) {
	t.Helper()
	payload, err := rdb.AppendDump(nil, rdb.Object{Kind: value.String, String: []byte("1")})
	if err != nil {
		t.Fatal(err)
	}
	add := func(words []string) {
		for i, word := range words {
			words[i] = strings.NewReplacer("@payload", string(payload), "@library", library).Replace(word)
		}
		c := newCall(words...)
		if c.desc.ArityOK(len(words)) && !slices.ContainsFunc(calls, func(other call) bool { return slices.Equal(other.words, words) }) {
			calls = append(calls, c)
		}
	}
	eachRow(nil, command.Table(), func(name []string, desc *command.Command) {
		syntax, err := command.ParseSyntax(desc.Syntax)
		if err != nil {
			t.Fatal(err)
		}
		for _, withCounts := range []bool{false, true} {
			add(slices.Concat(name, generator{desc, withCounts}.wordsOfAll(syntax)))
		}
	})
	for _, line := range listedCalls {
		add(redistest.Words(t, line))
	}
	return calls
}

// eachRow calls visit for each command and subcommand that clients can send to the engine.
func eachRow(container []string, descs []command.Command, visit func(name []string, desc *command.Command)) {
	for i := range descs {
		desc, name := &descs[i], append(slices.Clip(container), descs[i].Name)
		switch {
		case desc.Internal():
		case len(desc.Sub) > 0:
			eachRow(name, desc.Sub, visit)
		case desc.Do != nil:
			visit(name, desc)
		}
	}
}

// generator derives a call from the syntax of its command. It has the required arguments and, with withCounts, the optional counts
// and paths.
type generator struct {
	desc       *command.Command
	withCounts bool
}

// A repeated argument has two values, or manyItems if it is the item of a filter or sketch.
const manyItems = 20

// valueByName has the values of the arguments that are not numbered.
var valueByName = map[string]string{
	"count": "3", "start": "0", "stop": "-1", "end": "-1", "min": "0", "max": "4", "cursor": "0", "pattern": "*", "path": "$.rows",
	"seconds": "100", "milliseconds": "100000", "unix-time-seconds": farFuture, "unix-time-milliseconds": farFuture + "999",
	"numkeys": "2", "numfields": "2", "nummembers": "2", "num-members": "2", "numids": "2", "member2": "2", "key2": secondKey,
	"destination": newKey, "destkey": newKey, "dst": newKey, "newkey": newKey, "radius": "30000000", "serialized-value": "@payload",
	"group": "group", "groupname": "group", "consumer": "other", "consumername": "consumer", "min-idle-time": "0",
}

// valueInStream has the values that differ for streams.
var valueInStream = map[string]string{"start": "-", "end": "+"}

func (g generator) wordsOfAll(syntax []command.Argument) (words []string) {
	for i := range syntax {
		words = append(words, g.words(&syntax[i], 1)...)
	}
	return words
}

// words returns the words of an argument, for the n-th repetition of the block that contains it.
func (g generator) words(a *command.Argument, n int) (words []string) {
	if a.Optional && !(g.withCounts && isCountOrPath(a)) {
		return nil
	}
	if a.HasToken {
		words = append(words, a.Token)
	}
	if !a.Multiple {
		return append(words, g.value(a, n)...)
	}
	repetitions := 2
	if a.Name == "item" || len(a.Parts) > 0 && a.Parts[0].Name == "item" {
		repetitions = manyItems
	}
	for i := range repetitions {
		words = append(words, g.value(a, i+1)...)
	}
	return words
}

func isCountOrPath(a *command.Argument) bool {
	return a.Name == "count" || a.Name == "path" || a.Token == "COUNT" || a.Type == "block" && isCountOrPath(&a.Parts[0])
}

// value returns the n-th value of an argument, without its token.
func (g generator) value(a *command.Argument, n int) (words []string) {
	switch {
	case a.Type == "pure-token":
		return nil
	case a.Type == "oneof":
		return g.words(&a.Parts[0], n)
	case a.Type == "block":
		for i := range a.Parts {
			words = append(words, g.words(&a.Parts[i], n)...)
		}
		return words
	case g.desc.Group == "stream" && valueInStream[a.Name] != "":
		return []string{valueInStream[a.Name]}
	case valueByName[a.Name] != "":
		return []string{valueByName[a.Name]}
	case a.Type == "key":
		return []string{[]string{firstKey, secondKey}[n-1]}
	}
	return []string{strconv.Itoa(n)}
}
