package history

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// fake is an in-memory System with at most one flaw, which occasionally breaks a guarantee. Even without a flaw it delays replies,
// rejects commands and reports unknown outcomes, all of which a correct system may do.
type fake struct {
	flaw string // protected by mu
	// sharded splits the keys between the two nodes, which redirect with MOVED. The keys change nodes periodically.
	sharded bool

	mu struct {
		sync.Mutex
		data          map[string][]string // a string is stored as one element
		deadline      map[string]time.Time
		versions      map[string]int
		scripts       map[string]bool // by digest
		rng           *rand.Rand
		commands      int
		entries       int        // stream entries added
		redirects     int        // MOVED replies sent
		flawCount     int        // times that the flaw was triggered
		snapshots     []snapshot // newest last
		delayedWrites [][]string // rejected writes that the flaw executes later
		cache         fakeCache
	}
}

// snapshot is a copy of the fake's data.
type snapshot map[string][]string

func newFake(flaw string) *fake {
	f := &fake{flaw: flaw}
	f.mu.data, f.mu.versions, f.mu.deadline = map[string][]string{}, map[string]int{}, map[string]time.Time{}
	f.mu.scripts = map[string]bool{}
	f.mu.rng = rand.New(rand.NewPCG(1, 2))
	return f
}

func (f *fake) NodeCount() int { return 2 }
func (f *fake) NodeIndex(addr string) int {
	return slices.Index([]string{"10.0.0.1:7001", "10.0.0.2:7002"}, addr)
}

func (f *fake) Dial(node int) (Conn, error) {
	if f.chance(50) {
		return nil, errors.New("refused")
	}
	return &fakeConn{fake: f, node: node, watched: map[string]int{}}, nil
}

// commandsPerMigration is the number of commands after which all keys change nodes.
const commandsPerMigration = 5000

// redirectLocked returns a MOVED reply and true if the other node owns the command's key.
func (f *fake) redirectLocked(node int, args []string) (nodes.Reply, bool) {
	if !f.sharded || len(args) < 2 || args[0] == "ECHO" || args[0] == "INFO" || args[0] == "DB.CONFIG" {
		return nodes.Reply{}, false
	}
	keys, _ := splitKeys(args)
	tag, _, _ := strings.Cut(keys[0], "}")
	owner := (len(tag) + int(tag[len(tag)-1]) + f.mu.commands/commandsPerMigration) % 2
	if owner == node {
		return nodes.Reply{}, false
	}
	f.mu.redirects++
	return errorReply("MOVED 7 " + []string{"10.0.0.1:7001", "10.0.0.2:7002"}[owner]), true
}

// chance returns true with a probability of 1/n.
func (f *fake) chance(n int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.rng.IntN(n) == 0
}

// triggerFlawLocked reports whether the fake should misbehave now: with a probability of 1/oneIn if it has the flaw, and otherwise
// never.
func (f *fake) triggerFlawLocked(flaw string, oneIn int) bool {
	if f.flaw == flaw && f.mu.rng.IntN(oneIn) == 0 {
		f.mu.flawCount++
		return true
	}
	return false
}

type fakeConn struct {
	fake    *fake
	node    int
	aborted bool       // a queued command was rejected, so EXEC will fail
	queue   [][]string // the commands queued since MULTI
	multi   bool
	watched map[string]int
}

// Close releases the connection's leases.
func (c *fakeConn) Close() error {
	c.fake.mu.Lock()
	defer c.fake.mu.Unlock()
	c.fake.releaseLeasesLocked(c)
	return nil
}

var errLost = errors.New("connection lost")

func (c *fakeConn) Do(_ time.Duration, commands ...[]string) ([]nodes.Reply, error) {
	var replies []nodes.Reply
	for _, args := range commands {
		c.fake.randomDelay()
		reply := c.command(args)
		c.fake.randomDelay()
		if slices.Contains(args, "WAIT") {
			time.Sleep(time.Millisecond)
		}
		if c.fake.chance(300) {
			return replies, errLost // the command was executed
		}
		replies = append(replies, reply)
	}
	c.fake.mu.Lock()
	defer c.fake.mu.Unlock()
	if len(replies) == 3 && c.fake.triggerFlawLocked("mismatched replies", 5) {
		replies[0], replies[1] = replies[1], replies[0]
	}
	return replies, nil
}

// randomDelay sleeps briefly, so that operations overlap.
func (f *fake) randomDelay() {
	f.mu.Lock()
	d := time.Duration(f.mu.rng.IntN(40)) * time.Microsecond
	f.mu.Unlock()
	time.Sleep(d)
}

func errorReply(text string) nodes.Reply  { return nodes.Reply{Kind: '-', Text: text} }
func statusReply(text string) nodes.Reply { return nodes.Reply{Kind: '+', Text: text} }
func intReply(n int) nodes.Reply          { return nodes.Reply{Kind: ':', Text: strconv.Itoa(n)} }

const indeterminate = "INDETERMINATE the outcome is unknown"

func (c *fakeConn) command(args []string) nodes.Reply {
	f := c.fake
	f.mu.Lock()
	defer f.mu.Unlock()
	f.tickLocked()
	if reply, redirected := f.redirectLocked(c.node, args); redirected {
		c.aborted = c.aborted || c.multi
		return reply
	}
	switch {
	case args[0] == "DB.CONFIG":
		return statusReply("OK")
	case args[0] == "EXEC":
		return c.execLocked()
	case args[0] == "MULTI":
		c.multi, c.queue = true, nil
		return statusReply("OK")
	case c.multi && !f.triggerFlawLocked("executes commands inside MULTI", 50):
		c.queue = append(c.queue, args)
		return statusReply("QUEUED")
	case args[0] == "WATCH":
		for _, key := range args[1:] {
			c.watched[key] = f.mu.versions[key]
		}
		return statusReply("OK")
	}
	f.mu.cache.client = c
	return f.singleLocked(args)
}

// tickLocked runs before each command. It takes snapshots, and triggers the flaws that do not depend on the command.
func (f *fake) tickLocked() {
	f.mu.commands++
	if f.mu.commands%20 == 0 {
		now := snapshot{}
		for key, value := range f.mu.data {
			now[key] = slices.Clone(value)
		}
		f.mu.snapshots = append(f.mu.snapshots[max(0, len(f.mu.snapshots)-2):], now)
		for _, args := range f.mu.delayedWrites {
			f.doLocked(args)
		}
		f.mu.delayedWrites = nil
	}
	if len(f.mu.snapshots) == 0 {
		return
	}
	if f.triggerFlawLocked("loses recent writes", 1000) {
		f.mu.data = maps.Clone(f.mu.snapshots[0])
	}
	if f.triggerFlawLocked("loses all data", 1000) {
		clear(f.mu.data)
	}
}

// singleLocked executes a command outside MULTI. It sometimes rejects a write or replies INDETERMINATE.
func (f *fake) singleLocked(args []string) nodes.Reply {
	write := !slices.Contains([]string{"GET", "MGET", "LRANGE", "SMEMBERS", "ECHO", "FCALL_RO", "XRANGE", "CACHE.FETCH", "INFO"}, args[0])
	switch {
	case !f.hasScriptLocked(args):
		if f.triggerFlawLocked("NOSCRIPT after running the script", 2) {
			f.scriptLocked(args)
		}
		return errorReply("NOSCRIPT No matching script. Please use EVAL.")
	case !write && len(f.mu.snapshots) > 0 && f.triggerFlawLocked("stale reads", 50):
		now := f.mu.data
		f.mu.data = f.mu.snapshots[0]
		defer func() { f.mu.data = now }()
	case !write:
	case f.mu.rng.IntN(100) == 0:
		if f.mu.rng.IntN(2) == 0 {
			f.doLocked(args)
		}
		return errorReply(indeterminate)
	case f.mu.rng.IntN(100) == 0:
		if f.triggerFlawLocked("applies rejected writes later", 1) {
			f.mu.delayedWrites = append(f.mu.delayedWrites, args)
		}
		return errorReply("CLUSTERDOWN no leader")
	case f.triggerFlawLocked("acknowledges unapplied writes", 60):
		return f.dryRunLocked(args)
	case f.triggerFlawLocked("applies writes twice", 60):
		f.doLocked(args)
	case f.triggerFlawLocked("rejects applied writes", 60):
		f.doLocked(args)
		return errorReply("TRYAGAIN later")
	}
	return f.doLocked(args)
}

// dryRunLocked returns a command's reply and discards its changes to the data.
func (f *fake) dryRunLocked(args []string) nodes.Reply {
	before := map[string][]string{}
	for key, value := range f.mu.data {
		before[key] = slices.Clone(value)
	}
	reply := f.doLocked(args)
	f.mu.data = before
	return reply
}

func (c *fakeConn) execLocked() nodes.Reply {
	f := c.fake
	queue, watched, aborted := c.queue, c.watched, c.aborted
	c.multi, c.aborted, c.queue, c.watched = false, false, nil, map[string]int{}
	if aborted {
		return errorReply("EXECABORT Transaction discarded because of previous errors.")
	}
	if len(queue) > 0 {
		if reply, redirected := f.redirectLocked(c.node, queue[0]); redirected {
			return reply
		}
	}
	for key, version := range watched {
		if f.mu.versions[key] != version && !f.triggerFlawLocked("ignores WATCH", 2) {
			return nodes.Reply{Kind: '*', Nil: true}
		}
	}
	if f.mu.rng.IntN(100) == 0 {
		return errorReply("EXECABORT no leader")
	}
	r := nodes.Reply{Kind: '*'}
	for i, args := range queue {
		if i > 0 && f.triggerFlawLocked("non-atomic transactions", 20) {
			f.mu.Unlock()
			time.Sleep(time.Millisecond)
			f.mu.Lock()
		}
		r.Elements = append(r.Elements, f.doLocked(args))
	}
	if f.triggerFlawLocked("aborts applied transactions", 50) {
		return errorReply("EXECABORT no leader")
	}
	return r
}

// expireLocked deletes the key if it has expired. Flaws make it do so too early or never.
func (f *fake) expireLocked(key string) {
	deadline, hasTTL := f.mu.deadline[key]
	if !hasTTL || f.mu.data[key] == nil {
		return
	}
	left := time.Until(deadline)
	switch {
	case left > 2*clockMargin && f.triggerFlawLocked("expires keys early", 20):
	case left > 0:
		return
	case f.flaw == "keeps expired keys":
		if left < -2*clockMargin { // the checker tolerates a shorter delay
			f.mu.flawCount++
		}
		return
	}
	f.mu.versions[key]++
	delete(f.mu.data, key)
}

// doLocked executes a command as Redis does.
func (f *fake) doLocked(args []string) nodes.Reply {
	if isScript(args) {
		return f.scriptLocked(args)
	}
	if reply, handled := f.messageLocked(args); handled {
		return reply
	}
	if reply, handled := f.cacheLocked(args); handled {
		return reply
	}
	f.expireLocked(args[1])
	key, value := args[1], f.mu.data[args[1]]
	put := func(elements ...string) {
		f.mu.versions[key]++
		f.mu.data[key] = elements
	}
	text := func(value []string) nodes.Reply {
		if value == nil {
			return nodes.Reply{Kind: '$', Nil: true}
		}
		return nodes.Reply{Kind: '$', Text: value[0]}
	}
	switch args[0] {
	case "ECHO":
		return nodes.Reply{Kind: '$', Text: key}
	case "GET":
		return text(value)
	case "SET":
		if last := args[len(args)-1]; last == "NX" && value != nil || slices.Contains(args[3:], "XX") && value == nil {
			return nodes.Reply{Kind: '$', Nil: true}
		}
		put(args[2])
		delete(f.mu.deadline, key)
		if at := slices.Index(args, "PX"); at > 0 {
			f.mu.deadline[key] = time.Now().Add(time.Duration(parseInt(args[at+1])) * time.Millisecond)
		}
		return statusReply("OK")
	case "GETSET":
		delete(f.mu.deadline, key)
		put(args[2])
		return text(value)
	case "DEL":
		if value == nil {
			return intReply(0)
		}
		f.mu.versions[key]++
		delete(f.mu.data, key)
		return intReply(1)
	case "INCR", "INCRBY":
		n := 1
		if args[0] == "INCRBY" {
			n, _ = strconv.Atoi(args[2])
		}
		if value != nil {
			n += int(parseInt(value[0]))
		}
		put(strconv.Itoa(n))
		return intReply(n)
	case "RPUSH":
		put(append(slices.Clone(value), args[2:]...)...)
		return intReply(len(value) + len(args) - 2)
	case "SADD":
		added := slices.DeleteFunc(slices.Clone(args[2:]), func(m string) bool { return slices.Contains(value, m) })
		put(append(slices.Clone(value), added...)...)
		return intReply(len(added))
	case "LRANGE", "SMEMBERS":
		r := nodes.Reply{Kind: '*'}
		for _, e := range value {
			r.Elements = append(r.Elements, nodes.Reply{Kind: '$', Text: e})
		}
		return r
	case "MGET":
		r := nodes.Reply{Kind: '*'}
		for _, k := range args[1:] {
			r.Elements = append(r.Elements, text(f.mu.data[k]))
		}
		return r
	}
	return errorReply("ERR unknown command " + args[0])
}

// checkFake is checkSystem in simulated time. The check itself runs in real time, which its timeouts need.
func checkFake(t *testing.T, f *fake) (h *History, v *Verdict) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { h = recordHistory(t, f) })
	return h, h.Check()
}

// checkSystem records a history on a system and checks it.
func checkSystem(t *testing.T, system System) (*History, *Verdict) {
	t.Helper()
	h := recordHistory(t, system)
	return h, h.Check()
}

// recordHistory runs a workload until 3000 operations have succeeded and, on a fake, its flaw has been exercised. It then reads
// all keys.
func recordHistory(t *testing.T, system System) *History {
	t.Helper()
	h := New()
	w := &Workload{System: system, History: h, Clients: 8, Seed: 1, Timeout: time.Second}
	f, isFake := system.(*fake)
	if isFake && !f.sharded {
		w.Redeliver = "no"
	}
	if isFake && f.flaw == "keeps expired keys" {
		w.Pause = 3 * clientPause // so that keys are still in use when they should expire
	}
	if err := w.Setup(time.Minute); err != nil {
		t.Fatal(err)
	}
	defer h.Watch(system)()
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		w.Run(stop)
		close(stopped)
	}()
	for deadline := time.Now().Add(5 * recoveryTimeout); w.Acknowledged() < 3000 || isFake && !f.flawExercised(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Errorf("only %d operations were acknowledged, or the flaw was not triggered often enough", w.Acknowledged())
			break
		}
	}
	close(stop)
	<-stopped
	if isFake {
		f.disableFlaw()
	}
	if err := w.ReadAll(time.Minute); err != nil {
		t.Fatal(err)
	}
	return h
}

// minFlawCount is how often a flaw must be triggered. Some occurrences are unobservable, such as a lost write that is overwritten
// before any read.
const minFlawCount = 8

// flawExercised reports whether the fake has no flaw or has triggered it minFlawCount times.
func (f *fake) flawExercised() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.flaw == "" || f.mu.flawCount >= minFlawCount
}

// disableFlaw makes the fake correct, so that the final reads show the earlier damage without adding any.
func (f *fake) disableFlaw() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.flaw = ""
}

func TestCorrectSystemPasses(t *testing.T) {
	for _, sharded := range []bool{false, true} {
		t.Run(fmt.Sprintf("sharded=%v", sharded), func(t *testing.T) {
			t.Parallel()
			f := newFake("")
			f.sharded = sharded
			h, v := checkFake(t, f)
			if len(v.Violations) > 0 {
				t.Errorf("%d violations, the first: %s", len(v.Violations), v.Violations[0])
			}
			if len(v.Undecided) > 0 {
				t.Errorf("%d of %d keys are undecided", len(v.Undecided), v.Keys)
			}
			all := map[Outcome]int{}
			for _, outcomes := range h.CountOutcomes() {
				for outcome, n := range outcomes {
					all[outcome] += n
				}
			}
			if all[OK] == 0 || all[Failed] == 0 || all[Unknown] == 0 {
				t.Errorf("not all outcomes occurred: %v", all)
			}
			if sharded && (f.mu.redirects == 0 || f.mu.redirects > len(h.Ops())/3) {
				t.Errorf("%d of %d operations were redirected: MOVED is not followed", f.mu.redirects, len(h.Ops()))
			}
		})
	}
}

func TestCheckersDetectFlaws(t *testing.T) {
	for _, flaw := range []string{"stale reads", "acknowledges unapplied writes", "applies writes twice",
		"rejects applied writes", "applies rejected writes later", "mismatched replies", "ignores WATCH",
		"non-atomic transactions", "aborts applied transactions", "executes commands inside MULTI", "loses recent writes", "loses all data",
		"expires keys early", "keeps expired keys", "non-atomic scripts", "does not compare in scripts",
		"NOSCRIPT after running the script", "delivers twice", "acknowledges twice", "grants a lock twice", "reuses old lock tokens",
		"fills outdated values", "grants a lease twice", "keeps leases of closed connections", "exceeds rate limits",
		"rejects requests within rate limits"} {
		t.Run(flaw, func(t *testing.T) {
			t.Parallel()
			var h *History
			var v *Verdict
			for seed := uint64(0); v == nil || len(v.Violations) == 0; seed++ { // with some seeds, no occurrence of the flaw is observable
				if seed == 20 {
					t.Fatal("the flaw was not detected with any seed")
				}
				f := newFake(flaw)
				f.mu.rng = rand.New(rand.NewPCG(seed, 2))
				h, v = checkFake(t, f)
			}
			t.Logf("%d violations, the first: %s", len(v.Violations), truncate(v.Violations[0]))
			dir := t.TempDir()
			if err := Save(dir, h, v); err != nil {
				t.Errorf("saving the history: %v", err)
			}
		})
	}
}
