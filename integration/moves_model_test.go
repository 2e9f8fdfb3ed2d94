package integration

import (
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// modelKind is a type of value with deterministic commands. In them, @ is the key, and # a number. The part in brackets is repeated
// for consecutive numbers.
type modelKind struct {
	create  string // may be empty
	changes []string
	reads   []string
}

var (
	modelPadding = strings.Repeat("x", 100)
	modelTTL     = "9999999999" // a Unix time
)

var modelKinds = []modelKind{
	{"", []string{"APPEND @ #" + modelPadding, "SETRANGE @ #00 patch", "SETBIT @ #000 1"}, []string{"GET @"}},
	{"", []string{"PFADD @ [#]"}, []string{"PFCOUNT @"}},
	{"", []string{"RPUSH @ [#" + modelPadding + "]", "LPOP @ 90", "LTRIM @ 0 150"}, []string{"LRANGE @ 0 -1"}},
	{"", []string{"SADD @ [#" + modelPadding + "]", "SREM @ [#" + modelPadding + "]"}, []string{"SMEMBERS @"}},
	{"", []string{"HSET @ [f# #" + modelPadding + "]", "HDEL @ [f#]", "HEXPIREAT @ " + modelTTL + " FIELDS 1 f#"},
		[]string{"HGETALL @", "HEXPIRETIME @ FIELDS 3 f100 f200 f300"}},
	{"", []string{"ZADD @ [# #" + modelPadding + "]", "ZPOPMIN @ 90", "GEOADD @ 1.# 2 #"}, []string{"ZRANGE @ 0 -1 WITHSCORES"}},
	{"XGROUP CREATE @ group 0 MKSTREAM", []string{"XADD @ 1-* [f# #]", "XTRIM @ MAXLEN 5", "XREADGROUP GROUP group reader COUNT 1 STREAMS @ >"},
		[]string{"XRANGE @ - +", "XPENDING @ group"}},
	{`JSON.SET @ $ {"n":0,"s":""}`, []string{"JSON.NUMINCRBY @ $.n #", `JSON.STRAPPEND @ $.s "#` + strings.Repeat(modelPadding, 100) + `"`},
		[]string{"JSON.GET @"}},
	{"BF.RESERVE @ 0.001 22000", []string{"BF.MADD @ [#]"}, []string{"BF.CARD @", "BF.MEXISTS @ 100 200 300"}},
	{"CF.RESERVE @ 40000", []string{"CF.INSERTNX @ ITEMS [#]", "CF.DEL @ #"}, []string{"CF.INFO @", "CF.MEXISTS @ 100 200 300"}},
	{"CMS.INITBYDIM @ 2500 4", []string{"CMS.INCRBY @ [# 1]"}, []string{"CMS.INFO @", "CMS.QUERY @ 100 200 300"}},
	{"TOPK.RESERVE @ 5 1250 4 0.9", []string{"TOPK.INCRBY @ only #1"}, []string{"TOPK.LIST @ WITHCOUNT"}},
	{"TDIGEST.CREATE @", []string{"TDIGEST.ADD @ [#]"}, []string{"TDIGEST.QUANTILE @ 0 0.5 1"}},
}

// modelKey is a key with the kind of its value.
type modelKey struct {
	name string
	kind *modelKind
}

// modelPair sends the same commands to a cluster, and to a server whose keys never move or leave memory.
type modelPair struct {
	t              *testing.T
	rng            *rand.Rand
	cluster, model *respConn
	pending        [][]string

	lasting    []modelKey
	shortLived [][]string // the commands that delete them, oldest first
	names      int        // that have been used; none is used twice, so no later write can hide a lost deletion
}

// enqueue expands a command of a modelKind, and queues it for both servers.
func (p *modelPair) enqueue(line, key string) {
	const repeats, numbers = 80, 300
	first := 1 + p.rng.IntN(numbers)
	before, rest, _ := strings.Cut(line, "[")
	part, _, _ := strings.Cut(rest, "]")
	text := []string{strings.NewReplacer("@", key, "#", strconv.Itoa(first)).Replace(before)}
	for i := 0; part != "" && i < repeats; i++ {
		text = append(text, strings.ReplaceAll(part, "#", strconv.Itoa(first+i)))
	}
	p.pending = append(p.pending, strings.Fields(strings.Join(text, " ")))
}

// compare sends the queued commands, and fails the test at the first difference between the replies.
func (p *modelPair) compare() {
	p.t.Helper()
	for commands := range slices.Chunk(p.pending, 100) {
		got, want := p.exchange(p.cluster, commands), p.exchange(p.model, commands)
		for i, args := range commands {
			if args[0] == "SMEMBERS" || args[0] == "HGETALL" {
				got[i], want[i] = inAnyOrder(p.t, got[i]), inAnyOrder(p.t, want[i])
			}
			if got[i] != want[i] || want[i][0] == '-' {
				p.t.Fatalf("%.200s: got %s, and from the model %s", quoteArgs(args), shorten(got[i]), shorten(want[i]))
			}
		}
	}
	p.pending = nil
}

func (p *modelPair) exchange(conn *respConn, commands [][]string) (replies []string) {
	p.t.Helper()
	for _, args := range commands {
		conn.enqueue(args...)
	}
	err := conn.flush()
	for err == nil && len(replies) < len(commands) {
		var reply string
		reply, err = conn.readReply()
		replies = append(replies, reply)
	}
	if err != nil {
		p.t.Fatal(err)
	}
	return replies
}

// createKey queues the commands that create a key of a random kind, which is often large enough to have nodes.
func (p *modelPair) createKey() modelKey {
	p.names++
	k := modelKey{fmt.Sprint("key:", p.names), &modelKinds[p.rng.IntN(len(modelKinds))]}
	if k.kind.create != "" {
		p.enqueue(k.kind.create, k.name)
	}
	for range 1 + p.rng.IntN(3) {
		p.enqueue(k.kind.changes[0], k.name)
	}
	if p.rng.IntN(3) == 0 {
		p.enqueue("EXPIREAT @ "+modelTTL, k.name)
	}
	return k
}

// step changes a lasting key, creates short-lived ones, and deletes those of an earlier step.
func (p *modelPair) step() {
	const lifetime = 12 // in steps, during which more keys change than a migration leaves pending
	k := p.lasting[p.rng.IntN(len(p.lasting))]
	p.enqueue(k.kind.changes[p.rng.IntN(len(k.kind.changes))], k.name)

	deletion := []string{"DEL", p.createKey().name}
	for i := range 100 {
		deletion = append(deletion, fmt.Sprint("string:", p.names, ":", i))
		p.pending = append(p.pending, []string{"SET", deletion[len(deletion)-1], "v"})
	}
	p.enqueue("SET @ v PX #", fmt.Sprint("expiring:", p.names))
	p.shortLived = append(p.shortLived, deletion)
	if len(p.shortLived) > lifetime {
		p.pending, p.shortLived = append(p.pending, p.shortLived[0]), p.shortLived[1:]
	}
	p.compare()
}

// compareData compares the names of all keys, and the values and deadlines of the lasting ones.
func (p *modelPair) compareData(after string) {
	p.t.Helper()
	eventually(p.t, "the keys with short TTLs expire", func() bool {
		return p.cluster.do(p.t, "KEYS", "expiring:*") == "*0\r\n" && p.model.do(p.t, "KEYS", "expiring:*") == "*0\r\n"
	})
	got, want := p.cluster.do(p.t, "KEYS", "*"), p.model.do(p.t, "KEYS", "*")
	if inAnyOrder(p.t, got) != inAnyOrder(p.t, want) {
		p.t.Fatalf("after %s, the cluster has other keys than the model: got %s, want %s", after, shorten(got), shorten(want))
	}
	for _, k := range p.lasting {
		for _, line := range append([]string{"TYPE @", "EXPIRETIME @"}, k.kind.reads...) {
			p.enqueue(line, k.name)
		}
	}
	p.compare()
}

func TestMovingDatabaseMatchesModel(t *testing.T) {
	long.Test(t, "moves, spreads and merges a database that exceeds the memory, under load")
	const coldKeys, coldValueBytes = 30_000, 400
	members := startMembers(t, 3, "--maxmemory", "12mb", "--appendfsync", "no")
	model := startLarder(t, "--appendfsync", "no")
	p := &modelPair{t: t, rng: rand.New(rand.NewPCG(1, 0)), cluster: connect(t, members[1]), model: connect(t, model)}
	plain := &modelKinds[0]
	for i := range coldKeys {
		k := modelKey{fmt.Sprint("cold:", i), plain}
		p.pending = append(p.pending, []string{"SET", k.name, fmt.Sprintf("%0*d", coldValueBytes, i)})
		if i%200 == 0 {
			p.lasting = append(p.lasting, k, p.createKey())
		}
	}
	p.compare()

	for _, change := range []string{
		"move-database 0 --to new",
		"spread-database 0 --shards 3 --split-transactions",
		"move-database 0 --to new", // merges the pieces
	} {
		args := clusterArgs(members[0], append(strings.Fields(change), "--force", "--watch"))
		mover := nodes.StartProcess(t, exec.Command(larderProgram, args...))
		for !mover.HasExited() {
			p.step()
		}
		if err := mover.Err(); err != nil {
			t.Fatalf("%s: %v: %s", change, err, mover.Output())
		}
		p.compareData(change)
	}
	for i := range coldKeys {
		p.enqueue(plain.reads[0], fmt.Sprint("cold:", i))
	}
	p.compare()
	for _, m := range members {
		if strings.Contains(m.Output(), "differs from the source") {
			t.Errorf("a migration had to copy again: %s", m.Output())
		}
	}
}
