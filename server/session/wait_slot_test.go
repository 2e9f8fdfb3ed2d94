package session

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/agent"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/node"
)

// twoShards is a server with two shards, between which slots can be migrated. It implements cluster.MigrationDocument.
type twoShards struct {
	*testServer
	shards [2]*node.Shard

	mu sync.Mutex
	d  metadata.Cluster
}

func startTwoShards(t *testing.T, directives ...string) *twoShards {
	t.Helper()
	return startShards(t, servertest.Timeout, directives)
}

// startShards starts a server with two shards, whose commands wait up to retryTimeout for slots and leaders.
func startShards(t *testing.T, retryTimeout time.Duration, directives []string) *twoShards {
	t.Helper()
	ts := startHost(t, retryTimeout, append([]string{"cluster-enabled yes", "enable-debug-command yes"}, directives...))
	x := &twoShards{testServer: ts, shards: [2]*node.Shard{ts.host.Node.Sole(), servertest.OpenExtraShard(ts.t, ts.host.Node, 2)}}
	self := metadata.Node{ID: metadata.NodeID(strings.Repeat("a", 40)), Client: "here:1", Peer: "here:2", FeatureLevel: 1, State: metadata.NodeUp}
	d, err := metadata.Found(strings.Repeat("c", 40), 1, self, 2, 1)
	if err != nil {
		t.Fatal(err)
	}
	for i := range d.Shards {
		d.Shards[i].Born = true
		if err := ts.host.Node.Member.Endow(t.Context(), x.shards[i], &d.Shards[i]); err != nil {
			t.Fatal(err)
		}
	}
	x.d = d
	x.route()
	return x
}

// route installs the routing for the current cluster metadata.
func (x *twoShards) route() { x.host.Node.SetRouting(x.routes()) }

// routes returns the routing for the current cluster metadata.
func (x *twoShards) routes() *node.Routing {
	d := x.d.Clone()
	r := node.ViewRouting(metadata.NewView(&d), x.shards[:], d.Nodes[0].ID)
	r.View, r.List = x.host.Node.Member.View(), x.host.Node.Shards.Load()
	return r
}

// View implements cluster.MigrationDocument.
func (x *twoShards) View() *metadata.View {
	x.mu.Lock()
	defer x.mu.Unlock()
	d := x.d.Clone()
	return metadata.NewView(&d)
}

// Do implements cluster.MigrationDocument.
func (x *twoShards) Do(_ context.Context, o metadata.Op) (*metadata.View, error) {
	x.mu.Lock()
	d, err := o.Apply(x.d)
	if err == nil {
		x.d = d
		x.route()
	}
	x.mu.Unlock()
	return x.View(), err
}

// step applies a migration step to the slot of key in a shard.
func (x *twoShards) step(sh *node.Shard, step, key string) {
	x.t.Helper()
	slot := keyspace.Slot([]byte(key))
	args := command.SlotsArgs(step, 7, 1, []keyspace.SlotRange{{From: slot, To: slot}})
	replies, err := control.GroupLog{Group: sh.Group, Loop: membership.MigrationLoop}.Propose(x.t.Context(), [][][]byte{args})
	if err == nil {
		err = replies[0].Err()
	}
	if err != nil {
		x.t.Fatal(step, err)
	}
}

// waits waits until a session waits for a slot.
func (x *twoShards) waits() {
	x.t.Helper()
	servertest.Eventually(x.t, "a session waits", func() bool {
		for _, n := range Ask(x.host, func(l *Loop) int { return l.poller.Len() }) {
			if n > 0 {
				return true
			}
		}
		return false
	})
}

// migrate moves slots from one shard to the other.
func (x *twoShards) migrate(from int, slots metadata.Range) error {
	v, err := x.Do(x.t.Context(), metadata.MigrateSlots{From: uint32(1 + from), To: uint32(2 - from), Slots: []metadata.Range{slots}})
	if err != nil {
		return err
	}
	log := func(id uint32) control.ShardLog {
		return control.GroupLog{Group: x.shards[id-1].Group, Loop: membership.MigrationLoop}
	}
	source := x.shards[from]
	return agent.NewMigrator(agent.MigratorOptions{
		Metadata: x, Source: log(uint32(1 + from)), ExportIn: source.Engine.SlotExportIn, Seed: source.Engine.Keys().Seed, Target: log, Few: 16,
	}).Run(x.t.Context(), v.Metadata.Migrations[0].ID)
}

func TestWatchFollowsItsSlotToAnotherLocalShard(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	c.Must("WATCH b", "+OK\r\n")
	if err := x.migrate(0, metadata.Range{From: 3300, To: 3300}); err != nil {
		t.Fatal(err)
	}
	c.Must("WATCH b", "+OK\r\n")
	c.Must("MULTI", "+OK\r\n")
	c.Must("SET b 1", "+QUEUED\r\n")
	c.Must("EXEC", "*-1\r\n")
}

// Commands on a frozen slot are answered once it is thawed.
func TestCommandsWaitForFrozenSlots(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c, watching := x.dial(), x.dial()
	const key = "b" // slot 3300, in the first shard
	c.Must("SET b 1", "+OK\r\n")
	watching.Must("WATCH b", "+OK\r\n")
	for _, test := range []struct{ commands, want string }{
		{"SET b 2", "+OK\r\n"},
		{"GET b", servertest.Bulk("2")},
		{"INCR b\nGET b\nGET c", ":3\r\n" + servertest.Bulk("3") + "$-1\r\n"},
		{"SORT b", "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"},
		{"MULTI\nSET b 4\nEXEC", "+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n"},
		{"WATCH b\nMULTI\nINCR b\nEXEC", "+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n:5\r\n"},
		{"FLUSHALL", "+OK\r\n"},
	} {
		x.step(x.shards[0], command.SlotsFreeze, key)
		c.Send(servertest.Pipeline(test.commands))
		if test.commands != "FLUSHALL" { // FLUSHALL waits on a worker
			x.waits()
		}
		x.step(x.shards[0], command.SlotsThaw, key)
		var got strings.Builder
		for range strings.Count(test.commands, "\n") + 1 {
			got.WriteString(c.Reply())
		}
		if got.String() != test.want {
			t.Errorf("%s: got %q, want %q", test.commands, got.String(), test.want)
		}
	}
	watching.Must("MULTI", "+OK\r\n")
	watching.Must("SET b 9", "+QUEUED\r\n")
	watching.Must("EXEC", "*-1\r\n") // the slot was frozen after WATCH
}

// A command that was in flight when its slot was frozen is retried.
func TestCommandsInFlightAreRetriedAfterThaw(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	c.Must("SET b 1", "+OK\r\n")
	sh := x.shards[0]
	release := x.holdCommands(c, sh)
	x.step(sh, command.SlotsFreeze, "b")
	release()
	sh.Node.Serving().Room()
	x.waits()
	x.step(sh, command.SlotsThaw, "b")
	for _, want := range []string{":2\r\n", servertest.Bulk("2"), "+OK\r\n", "+QUEUED\r\n", "+QUEUED\r\n", "*2\r\n:3\r\n" + servertest.Bulk("3"), "+OK\r\n"} {
		c.Want(want)
	}
	c.Must("GET b", servertest.Bulk("9"))
}

// holdCommands sends commands that stay in a shard's open batch until release.
func (x *twoShards) holdCommands(c *servertest.Client, sh *node.Shard) (release func()) {
	x.t.Helper()
	holdBatches(sh)
	c.Send(servertest.Pipeline("INCR b\nGET b\nMULTI\nINCR b\nGET b\nEXEC\nSET b 9"))
	x.awaitOpen(sh, 4)
	return func() { releaseBatches(sh) }
}

// awaitOpen waits until a loop's open batch for the shard has the given number of calls.
func (x *twoShards) awaitOpen(sh *node.Shard, calls int) {
	x.t.Helper()
	servertest.Eventually(x.t, "the commands are in a batch", func() bool {
		return slices.Contains(Ask(x.host, func(l *Loop) int {
			if ls := l.findShardState(sh); ls != nil && ls.open != nil {
				return len(ls.open.pending)
			}
			return 0
		}), calls)
	})
}

// Scripts that a frozen slot rejected are retried in a batch that has fewer scripts than their original one.
func TestRejectedScriptsAreRetriedInAnotherBatch(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t, "io-threads 1")
	sh, refused, other := x.shards[0], x.dial(), x.dial()
	const incr = "EVAL return(redis.call('incr',KEYS[1])) 1 "
	other.Must(incr+"c", ":1\r\n") // a new script would have a batch to itself
	release := func() {
		releaseBatches(sh)
		sh.Node.Serving().Room()
	}

	holdBatches(sh)
	refused.Send(servertest.Pipeline(incr + "b\n" + incr + "b"))
	x.awaitOpen(sh, 2)
	x.step(sh, command.SlotsFreeze, "b")
	release()
	x.waits()

	holdBatches(sh)
	other.Send(servertest.Pipeline(incr + "c"))
	x.awaitOpen(sh, 1)
	x.step(sh, command.SlotsThaw, "b")
	x.awaitOpen(sh, 3)
	release()
	other.Want(":2\r\n")
	refused.Want(":1\r\n")
	refused.Want(":2\r\n")
}

// A command that times out while waiting for a frozen slot gets TRYAGAIN.
func TestFrozenSlotWaitTimesOut(t *testing.T) {
	t.Parallel()
	x := startShards(t, defaultRetryTimeout, nil)
	c := x.dial()
	c.Must("SET b 1", "+OK\r\n")
	x.step(x.shards[0], command.SlotsFreeze, "b")
	c.Send(servertest.Pipeline("SET b 2\nGET b\nGET c"))
	c.Want("-" + TryAgain.Error() + "\r\n")
	c.Want("-" + TryAgain.Error() + "\r\n")
	c.Want("$-1\r\n")
	c.Must("FLUSHALL", "-"+TryAgain.Error()+"\r\n")
}

// Once one shard has been flushed, FLUSHALL must not return an error that implies that it had no effect.
func TestPartialFlushIsIndeterminate(t *testing.T) {
	t.Parallel()
	x := startShards(t, defaultRetryTimeout, nil)
	c := x.dial()
	c.Must("MSET b 1", "+OK\r\n")
	c.Must("MSET a 1", "+OK\r\n")
	x.shards[1].Checkpoints.Failing.Store(true)
	c.Must("FLUSHALL", "-"+command.Misconf+"\r\n")
	c.Must("GET b", servertest.Bulk("1"))
	x.shards[1].Checkpoints.Failing.Store(false)
	x.step(x.shards[1], command.SlotsFreeze, "a")
	c.Must("FLUSHALL", string(IndeterminateReply))
	c.Must("GET b", "$-1\r\n")
	x.step(x.shards[1], command.SlotsThaw, "a")
	c.Must("GET a", servertest.Bulk("1"))
}

// Slots migrate back and forth under pipelines of counters. Every reply is correct and in order, and no command runs twice.
func TestPipelinesWhileSlotsMove(t *testing.T) {
	t.Parallel()
	for _, policy := range []string{"always", "everysec"} {
		x := startTwoShards(t, "appendfsync "+policy)
		ended := make(chan error, 4)
		stop, cancel := context.WithCancel(t.Context())
		defer cancel()
		for n := range cap(ended) {
			c := x.dial()
			go func() { ended <- countUp(stop, c, "client"+strconv.Itoa(n)+":") }()
		}
		for i := range long.Or(12, 2) {
			if err := x.migrate(i%2, metadata.Range{From: 1000, To: 7000}); err != nil {
				t.Error(err)
			}
		}
		cancel()
		for range cap(ended) {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}
	}
}

// countUp increments and reads counters in pipelines, and checks the replies.
func countUp(ctx context.Context, c *servertest.Client, prefix string) error {
	random := rand.New(rand.NewPCG(5, 6))
	counts := map[string]int{}
	for ctx.Err() == nil {
		var text strings.Builder
		var keys []string
		for range 200 {
			key := prefix + strconv.Itoa(random.IntN(60))
			verb := []string{"INCR", "GET"}[random.IntN(2)]
			keys = append(keys, verb+" "+key)
			text.WriteString(servertest.Line(verb + " " + key))
		}
		if _, err := c.Write([]byte(text.String())); err != nil {
			return err
		}
		for _, sent := range keys {
			verb, key, _ := strings.Cut(sent, " ")
			got := c.Reply()
			if strings.HasPrefix(got, "-TRYAGAIN") { // overtaken by a later command of the same pipeline
				continue
			}
			want := servertest.Bulk(strconv.Itoa(counts[key]))
			switch {
			case verb == "INCR":
				counts[key]++
				want = fmt.Sprintf(":%d\r\n", counts[key])
			case counts[key] == 0:
				want = "$-1\r\n"
			}
			if got != want {
				return errors.New(sent + ": got " + got + ", want " + want)
			}
		}
	}
	return nil
}
