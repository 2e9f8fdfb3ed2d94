package simulation

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/recovery"
)

// patient keeps the planner from replacing a node that no recovery has given up.
var patient = []string{"--replace-after", "600"}

// outageTest is a cluster with keys in all shards, whose nodes are about to be lost.
type outageTest struct {
	*region
	before status.Report
	keys   map[uint32][]string // by shard; the value of a key is its name
}

// newOutageTest starts a cluster. With spread, it has no cluster mode, and database 0 is spread over the shards.
func newOutageTest(t *testing.T, nodes, shards int, spread bool, directives ...string) *outageTest {
	directives = slices.Concat(patient, directives)
	o := &outageTest{}
	if !spread {
		o.region = newRegion(t, nodes, shards, directives...)
		o.start()
	} else {
		o.region = newRegion(t, nodes, 1, directives...)
		o.reshards = true
		o.start()
		q := admin.SpreadDatabasesRequest{PlacementRequest: admin.PlacementRequest{Databases: keyspace.DatabasesOf(0), Force: true}, Shards: shards}
		check(t, eventually("the spread is refused", func() error { return o.Members[0].call(http.MethodPost, "/v1/placement/spread", q, nil) }))
		check(t, o.AwaitHealthy())
	}
	o.fill("key", 15*shards)
	return o
}

// fill writes keys, and waits until all replicas have them.
func (o *outageTest) fill(prefix string, count int) {
	c := o.client()
	defer c.close()
	o.before = o.status()
	if o.keys == nil {
		o.keys = map[uint32][]string{}
	}
	for i := range count {
		key := prefix + strconv.Itoa(i)
		_, err := c.retry("SET", key, key)
		check(o.t, err)
		o.keys[o.shardOf(key)] = append(o.keys[o.shardOf(key)], key)
	}
	time.Sleep(time.Second)
}

func (o *outageTest) shardOf(key string) uint32 {
	slot := keyspace.Slot([]byte(key))
	i := slices.IndexFunc(o.before.Groups, func(g status.GroupReport) bool {
		return slices.ContainsFunc(g.Slots, func(r metadata.Range) bool { return r.From <= slot && slot <= r.To })
	})
	return o.before.Groups[i].Group
}

func (o *outageTest) voters(shard uint32) []*Node { return o.votersOf(&o.before, shard) }

// split returns the shards that lose their quorum with some nodes, and the others.
func (o *outageTest) split(lost ...*Node) (dead, alive []uint32) {
	for _, g := range o.before.Groups[1:] {
		voters := o.voters(g.Group)
		if left := slices.DeleteFunc(slices.Clone(voters), func(n *Node) bool { return slices.Contains(lost, n) }); 2*len(left) > len(voters) {
			alive = append(alive, g.Group)
		} else {
			dead = append(dead, g.Group)
		}
	}
	return dead, alive
}

// lose kills nodes, and returns a running one after the elections that follow.
func (o *outageTest) lose(lost ...*Node) *Node {
	each(lost, (*Node).Kill)
	time.Sleep(3 * time.Second)
	return o.running()[0]
}

func (o *outageTest) running() []*Node {
	return slices.DeleteFunc(slices.Clone(o.Members), func(n *Node) bool { return !n.up })
}

// clientOf returns a client that starts with a running node.
func (o *outageTest) clientOf(n *Node) *client {
	c := o.client()
	c.node = n.index
	o.t.Cleanup(c.close)
	return c
}

// recover begins a recovery, and waits for its end.
func (o *outageTest) recover(q status.RecoverRequest) status.RecoveryPlan {
	o.t.Helper()
	q.AcceptDataLoss = true
	via := o.running()[0]
	plan, err := via.recoverShards(q)
	check(o.t, err)
	check(o.t, via.awaitRecoveries())
	return plan
}

func (o *outageTest) expectRefusal(q status.RecoverRequest, want string) {
	o.t.Helper()
	q.AcceptDataLoss = true
	if _, err := o.running()[0].recoverShards(q); err == nil || !strings.Contains(err.Error(), want) {
		o.t.Errorf("%+v: got the error %v, want one with %q", q, err, want)
	}
}

// expectKeys checks that the keys of some shards are missing, and that those of all others have their values.
func (o *outageTest) expectKeys(emptied ...uint32) {
	o.t.Helper()
	c := o.clientOf(o.running()[0])
	for shard, keys := range o.keys {
		for _, key := range keys {
			reply, err := c.retry("GET", key)
			check(o.t, err)
			if missing := slices.Contains(emptied, shard); reply.Nil != missing || !missing && reply.Text != key {
				o.t.Fatalf("%s of shard %d is %+v, and the shards %v should be empty", key, shard, reply, emptied)
			}
		}
	}
}

// awaitRedundancy waits until each shard has three voters that answer.
func (o *outageTest) awaitRedundancy() {
	o.t.Helper()
	check(o.t, eventually("a shard lacks voters", func() error {
		report, err := o.running()[0].status()
		for _, g := range report.Groups[min(len(report.Groups), 1):] {
			if len(slices.DeleteFunc(g.Replicas, func(r status.ReplicaReport) bool { return !r.Votes() || !r.Answers })) < 3 || len(report.Migrations) > 0 {
				return fmt.Errorf("shard %d: %s %+v %+v", g.Group, report.Verdict, report.Moves, report.Migrations)
			}
		}
		return err
	}))
}

// keepWriting writes to some shards until stop is called. Any reply but OK and MOVED fails the test.
func (o *outageTest) keepWriting(shards []uint32) (stop func()) {
	done, c := make(chan struct{}), o.clientOf(o.running()[0])
	var writer sync.WaitGroup
	writer.Go(func() {
		every(pollInterval, done, func() {
			for _, shard := range shards {
				key := o.keys[shard][0]
				_, errs := c.pipeline([]string{"SET", key, key})
				if hasCode(errs[0], "MOVED") {
					_, errs = c.pipeline([]string{"SET", key, key})
				}
				if errs[0] != nil && !hasCode(errs[0], "MOVED") {
					o.t.Errorf("a write to shard %d, which has a quorum: %v", shard, errs[0])
				}
			}
		})
	})
	return sync.OnceFunc(func() {
		close(done)
		writer.Wait()
	})
}

// Whichever two of six disks are lost, every key is recovered, while the other shards serve.
func TestRecoveryAfterEveryPairOfLostDisks(t *testing.T) {
	long.Costly(t, "starts clusters of six nodes")
	for _, spread := range []bool{false, true} {
		for pair := range long.Or(15, 1) {
			t.Run(fmt.Sprintf("spread=%t/%d", spread, pair), func(t *testing.T) {
				simulate(t, func(t *testing.T) { testLostPair(newOutageTest(t, 6, 6, spread), pair) })
			})
		}
	}
}

// testLostPair loses one of the pairs of nodes. The first pair stops a shard.
func testLostPair(o *outageTest, pair int) {
	var pairs [][]*Node
	for i, a := range o.Members {
		for _, b := range o.Members[:i] {
			pairs = append(pairs, []*Node{a, b})
		}
	}
	lost := pairs[pair]
	if long.Or(false, true) {
		lost = o.voters(2)[:2]
	}
	dead, alive := o.split(lost...)
	via := o.lose(lost...)
	stop := o.keepWriting(alive)
	defer stop()
	if report, _ := via.status(); len(dead) > 0 && !strings.Contains(report.Verdict, fmt.Sprint("larder cluster recover-shard ", dead[0])) && len(dead) < 5 {
		o.t.Errorf("the shards %v are dead, and the status is %q", dead, report.Verdict)
	}
	plan := o.recover(status.RecoverRequest{All: true})
	if len(plan.Shards) != len(dead) || len(dead) > 0 && len(plan.Lost) != 2 {
		o.t.Errorf("the shards %v are dead, and the plan is %+v", dead, plan)
	}
	o.expectKeys()
	if len(dead) > 0 {
		o.awaitRedundancy()
	}
	stop()
	o.expectKeys()
}

// lock takes a lock in the slot of a key, and returns its token.
func (o *outageTest) lock(key, name string) uint64 {
	o.t.Helper()
	reply, err := o.clientOf(o.running()[0]).retry("CACHE.LOCK", "{"+key+"}"+name, "owner", "3600000")
	check(o.t, err)
	token, _ := strconv.ParseUint(reply.Elements[0].Text, 10, 64)
	return token
}

// Two lost nodes return together, and cannot reach the leader of the meta group. They would form a quorum.
func TestLostNodesReturnToARecoveredShard(t *testing.T) {
	simulate(t, func(t *testing.T) {
		o := newOutageTest(t, 5, 2, false)
		lost, key := o.voters(1)[:2], o.keys[1][0]
		o.expectRefusal(status.RecoverRequest{Shards: []uint32{1}}, "has a quorum")
		o.compact() // with a checkpoint of the metadata, a starting node opens its shards at once
		via := o.lose(lost...)

		plan, err := via.recoverShards(status.RecoverRequest{Shards: []uint32{1}})
		check(t, err)
		if s := plan.Shards[0]; s.Source != metadata.FromSurvivor || s.Client != o.voters(1)[2].addr(clientPort) || time.Since(time.UnixMilli(s.State.Time)).Abs() > time.Minute {
			t.Errorf("the plan is %+v", plan)
		}
		if report, _ := via.status(); report.Groups[1].Recovery != nil || report.Groups[1].Leader != "" {
			t.Fatalf("the plan alone has changed the shard to %+v", report.Groups[1])
		}
		plan = o.recover(status.RecoverRequest{All: true})
		o.awaitRedundancy()

		heal, err := via.withholdMetadata(lost)
		check(t, err)
		returned := time.Now()
		each(lost, (*Node).Start)
		time.Sleep(5 * time.Second)
		check(t, checkOldGroupsAreFenced(lost, &plan, returned))
		for _, n := range lost {
			// The meta group may have chosen another leader, and the node may then lead the new group.
			if _, err := n.Command("SET", "{"+key+"}late", n.name()); err == nil {
				if reply, err := o.clientOf(via).retry("GET", "{"+key+"}late"); err != nil || reply.Text != n.name() {
					t.Errorf("%s has accepted a write that the shard lacks", n.name())
				}
			}
		}
		heal()
		check(t, o.AwaitHealthy())
		o.expectKeys()
		for _, n := range lost {
			if names, err := n.disk.List(filepath.Join(n.dataDir(), "fenced-shard-1")); !slices.Contains(names, "log") || !slices.Contains(names, "shard-1") {
				t.Errorf("%s has set %v aside (%v), want its log and its store", n.name(), names, err)
			}
		}

		o.kill() // each node replays the recovery in its metadata
		o.start()
		o.expectKeys()
		check(t, awaitSameData(o.Members))
	})
}

// The operator is wrong: the nodes are only cut off, and keep serving. They stop once they are reachable.
func TestCutOffNodesAreFenced(t *testing.T) {
	simulate(t, func(t *testing.T) {
		o := newOutageTest(t, 5, 2, false)
		lost, key := o.voters(1)[:2], o.keys[1][0]
		others := slices.DeleteFunc(slices.Clone(o.Members), func(n *Node) bool { return slices.Contains(lost, n) })
		cut := func(from ...*Node) (heal func()) {
			var links [][2]string
			for _, n := range from {
				links = append(links, o.links(n.index, []int{lost[0].index, lost[1].index}, true, true)...)
			}
			defer time.Sleep(5 * time.Second)
			return o.setLinks(LinkState{Cut: true}, links...)
		}
		q := status.RecoverRequest{Shards: []uint32{1}, AcceptDataLoss: true}
		via := o.voters(1)[2]
		cut(via)
		if _, err := via.recoverShards(q); err == nil {
			t.Fatal("nodes that others reach were given up")
		}
		heal := cut(others...)
		q = status.RecoverRequest{All: true, AcceptDataLoss: true}
		_, err := via.recoverShards(q)
		check(t, err)
		check(t, via.awaitRecoveries())
		for _, n := range lost {
			_, _ = n.Command("SET", key, "stale") // one of them leads
		}
		heal()
		check(t, o.AwaitHealthy())
		o.expectKeys()
		if !strings.Contains(lost[0].output.String(), "has been set aside") {
			t.Error("the node has not reported its old replica")
		}
	})
}

// The survivor lacks the last writes. Feeds, client-side caches and fencing tokens must allow for that.
func TestRecoveryIsARollback(t *testing.T) {
	simulate(t, func(t *testing.T) {
		o := &outageTest{region: newRegion(t, 5, 1, patient...)}
		o.start()
		o.expect("OK", "FEED.CREATE", "changes")
		o.fill("key", 5)
		lost, survivor := o.voters(1)[:2], o.voters(1)[2]
		survivor.Kill()
		time.Sleep(3 * time.Second)
		reader := o.running()[slices.IndexFunc(o.running(), func(n *Node) bool { return !slices.Contains(lost, n) })]
		c := o.clientOf(reader)
		_, err := c.retry("SET", "undone", "1")
		check(t, err)
		cache := newSharedCache(database{o.Cluster, 0}, reader.index, 1)
		defer cache.disconnect()
		check(t, cache.send(get("undone")))
		before := o.lock("undone", "a")

		each(lost, (*Node).Kill)
		survivor.Start()
		time.Sleep(3 * time.Second)
		o.recover(status.RecoverRequest{Shards: []uint32{1}})
		o.expectKeys()
		if reply, err := c.retry("GET", "undone"); err != nil || !reply.Nil {
			t.Errorf("the lost write has left %+v (%v)", reply, err)
		}
		// A token counts 4096 per millisecond.
		if after, lead := o.lock("undone", "a"), uint64(time.Minute.Milliseconds())*4096; after < before+lead {
			t.Errorf("the token %d follows the lost token %d by less than a minute", after, before)
		}
		if got := survivor.session(t)("XRANGE changes - +"); !strings.Contains(got, "event reset slots 0-16383 cause recovery") {
			t.Errorf("the feed has %q", got)
		}
		if _ = cache.send([]string{"PING"}); len(cache.values) > 0 { // a closed connection empties it too
			t.Errorf("a client still caches %v", cache.values)
		}
	})
}

// A shard without a survivor returns from its backup and archived log, or empty. The latest state, one from before the loss
// and one from the outage can be restored afterwards.
func TestRecoveryWithoutASurvivor(t *testing.T) {
	long.Costly(t, "takes and restores backups")
	for _, spread := range []bool{false, true} {
		for _, source := range []metadata.RecoverySource{metadata.FromBackup, metadata.FromNothing} {
			t.Run(fmt.Sprintf("spread=%t/%s", spread, source), func(t *testing.T) {
				simulate(t, func(t *testing.T) { testRecoveryWithoutASurvivor(t, spread, source) })
			})
		}
	}
}

func testRecoveryWithoutASurvivor(t *testing.T, spread bool, source metadata.RecoverySource) {
	location := t.TempDir()
	o := newOutageTest(t, 3, 3, spread, "--backup-to", location, "--backup-log-interval", "1")
	o.expect("OK", "FEED.CREATE", "changes")
	o.expect("OK", "FT.CREATE", "documents", "PREFIX", "1", "doc:", "SCHEMA", "title", "TAG")
	o.takeBackup()
	o.call(http.MethodPut, "/v1/replication-factor", admin.SetReplicas{Replicas: 1}, nil)
	o.call(http.MethodPost, "/v1/rebalance", nil, nil)
	o.await("one replica per shard", func() bool {
		report := o.status()
		return report.Settled && !slices.ContainsFunc(report.Groups[1:], func(g status.GroupReport) bool { return len(g.Replicas) > 1 })
	})
	o.fill("archived", 20)
	earlierKeys := maps.Clone(o.keys)
	const shard = 2
	token := o.lock(o.keys[shard][0], "a")
	time.Sleep(time.Second)
	earlier := time.Now()
	time.Sleep(time.Second)
	o.fill("last", 20)
	o.awaitRestorePoint(location)
	time.Sleep(3 * time.Second)
	lost := o.voters(shard)[0]
	dead, alive := o.split(lost)
	o.lose(lost)
	stop := o.keepWriting(alive)
	defer stop()

	o.expectRefusal(status.RecoverRequest{All: true}, "no replica has survived")
	o.expectRefusal(status.RecoverRequest{All: true, Empty: true}, "backup-to may have the shard")
	begun, q := time.Now(), status.RecoverRequest{All: true, FromBackup: true}
	if source == metadata.FromNothing {
		q = status.RecoverRequest{Shards: dead, Empty: true}
	}
	plan := o.recover(q)
	if len(plan.Shards) != len(dead) || plan.Shards[0].Source != source {
		t.Errorf("the plan is %+v", plan)
	}
	if source == metadata.FromBackup {
		dead = nil
	}
	o.expectKeys(dead...)
	if next := o.lock(o.keys[shard][0], "b"); next <= token {
		t.Errorf("the token %d follows %d", next, token)
	}
	o.expectFeedAndIndex(shard)
	stop()
	lost.wipeAndRejoin(o.running()[0])
	o.await("the node rejoins", func() bool { _, err := o.Members[0].status(); return err == nil })
	o.awaitBackup(begun)
	o.kill()

	for _, at := range []time.Time{{}, earlier, begun} {
		directives, keys, emptied := []string{"--restore-from", location}, o.keys, dead
		if !at.IsZero() {
			directives, keys, emptied = append(directives, "--restore-at", at.UTC().Format(time.RFC3339Nano)), earlierKeys, nil
		}
		if at.Equal(begun) { // during the outage
			keys = o.keys
		}
		restored := &outageTest{region: newRegion(t, 1, o.shards, directives...), keys: keys}
		restored.reshards = true
		restored.start()
		restored.expectKeys(emptied...)
	}
}

// expectFeedAndIndex checks that a recovered shard indexes a new key, and that its feed has a reset record before that key's.
func (o *outageTest) expectFeedAndIndex(shard uint32) {
	o.t.Helper()
	c, key := o.clientOf(o.running()[0]), "doc:{"+o.keys[shard][0]+"}"
	do := func(args ...string) string {
		o.t.Helper()
		reply, err := c.retry(args...)
		check(o.t, err)
		return strings.Join(strings.Fields(flatten(reply)), " ")
	}
	do("HSET", key, "title", "new")
	if found := do("FT.SEARCH", "documents", "@title:{new}"); !strings.Contains(found, key) {
		o.t.Errorf("the search has found %q, want %s", found, key)
	}
	var records string
	for _, stream := range regexp.MustCompile(`changes(\{\d+\})?`).FindAllString(do("FEED.INFO", "changes"), -1) {
		if records = do("XRANGE", stream, "-", "+"); strings.Contains(records, key) {
			break
		}
	}
	if before, _, found := strings.Cut(records, key); !found || !strings.Contains(before, "cause recovery") {
		o.t.Errorf("the feed has %q, want a reset and then %s", records, key)
	}
}

// The survivor was down while slots left its shard and others arrived.
func TestRecoveryFromBeforeMigrations(t *testing.T) {
	simulate(t, func(t *testing.T) {
		o := newOutageTest(t, 5, 2, false)
		lost, survivor := o.voters(1)[:2], o.voters(1)[2]
		survivor.Kill()
		via := o.lose()
		for _, m := range []admin.StartMigration{{From: 1, To: 2, Slots: []metadata.Range{{From: 0, To: 4095}}}, {From: 2, To: 1, Slots: []metadata.Range{{From: 12288, To: 16383}}}} {
			check(t, via.call(http.MethodPost, "/v1/migrations", m, nil))
			o.await("the migration ends", func() bool { report, err := via.status(); return err == nil && len(report.Migrations) == 0 })
		}
		each(lost, (*Node).Kill)
		survivor.Start()
		time.Sleep(5 * time.Second)
		o.recover(status.RecoverRequest{All: true})
		o.awaitRedundancy()

		each(lost, (*Node).Start)
		check(t, o.AwaitHealthy())

		// Shard 2 may have been recovered from that node too.
		c := o.clientOf(survivor)
		found, err := c.keys("*")
		check(t, err)
		for key := range found {
			if reply, err := c.retry("GET", key); err != nil || reply.Text != key {
				t.Errorf("%s is listed, but is %+v (%v)", key, reply, err)
			}
		}
		for _, key := range slices.Concat(o.keys[1], o.keys[2]) {
			if slot := keyspace.Slot([]byte(key)); !found[key] && slot > 4095 && slot < 12288 {
				t.Errorf("%s has not moved, and is missing", key)
			}
			if _, err := c.retry("SET", key, key); err != nil {
				t.Error(err)
			}
		}
		o.expectKeys()
	})
}

// A recovery cannot finish, because its backup is unreachable. Meanwhile the meta group changes its leader, and the founder restarts.
// The survivor has kept its replica, so that another recovery can replace the first.
func TestUnfinishedRecoveryIsReplaced(t *testing.T) {
	long.Costly(t, "takes a backup")
	simulate(t, func(t *testing.T) {
		location := t.TempDir()
		o := newOutageTest(t, 5, 1, false, "--backup-to", location, "--backup-log-interval", "1")
		o.takeBackup()
		via := o.lose(o.voters(1)[:2]...)
		plan, err := via.recoverShards(status.RecoverRequest{Shards: []uint32{1}, FromBackup: true, AcceptDataLoss: true})
		check(t, err)
		check(t, os.Rename(location, location+"-away"))
		defer func() { check(t, os.RemoveAll(location+"-away")) }()
		hasFailed := func() bool {
			report, _ := via.status()
			return strings.Contains(report.Verdict, "The recovery of shard 1 has failed")
		}
		o.await("the status reports the failure", hasFailed)
		survivors := o.running()
		each(survivors, (*Node).Kill)
		each(survivors, (*Node).Start)
		o.await("the recovery continues", hasFailed)

		if again := o.recover(status.RecoverRequest{All: true}); again.Shards[0].Source != metadata.FromSurvivor {
			t.Errorf("the plans are %+v and %+v", plan, again)
		}
		o.expectKeys()
		o.awaitRedundancy()
	})
}

// Three of five disks are lost, and with them the quorum of the meta group.
func TestRecoveryOfTheMetaGroupKeepsAllSurvivors(t *testing.T) {
	long.Costly(t, "recovers five nodes offline")
	for _, spread := range []bool{false, true} {
		t.Run(fmt.Sprint("spread=", spread), func(t *testing.T) {
			simulate(t, func(t *testing.T) { testRecoveryOfTheMetaGroup(t, spread) })
		})
	}
}

func testRecoveryOfTheMetaGroup(t *testing.T, spread bool) {
	o := newOutageTest(t, 5, 5, spread, "--backup-to", t.TempDir(), "--backup-log-interval", "1")
	o.takeBackup()
	o.fill("archived", 20)
	time.Sleep(3 * time.Second)
	lost := o.voters(1)
	o.lose(lost...)
	o.expectRefusal(status.RecoverRequest{All: true}, "larder cluster recover first")
	survivors := o.running()
	each(survivors, (*Node).Stop)

	printed, err := survivors[0].recoverOffline(recovery.RecoverOptions{})
	check(t, err)
	ticket := regexp.MustCompile(`--join (\S+)-\d+`).FindStringSubmatch(printed)
	if _, err := survivors[1].recoverOffline(recovery.RecoverOptions{Join: ticket[1] + "-1"}); err == nil || !strings.Contains(err.Error(), "had only version 1") {
		t.Errorf("joining a node with older metadata: %v", err)
	}
	for range 2 {
		_, err = survivors[1].recoverOffline(recovery.RecoverOptions{Join: strings.TrimPrefix(ticket[0], "--join ")})
		check(t, err)
	}
	each(survivors, (*Node).Start)
	time.Sleep(10 * time.Second)

	for _, s := range o.recover(status.RecoverRequest{All: true, FromBackup: true}).Shards {
		hasSurvivor := slices.ContainsFunc(o.voters(s.Shard), func(n *Node) bool { return n.up })
		if hasSurvivor != (s.Source == metadata.FromSurvivor) {
			t.Errorf("the plan has %+v, and a survivor exists: %t", s, hasSurvivor)
		}
	}
	o.expectKeys()
	for _, n := range lost {
		n.wipeAndRejoin(survivors[0])
	}
	check(t, o.AwaitHealthy())
	o.expectKeys()
}

// recoverOffline runs larder cluster recover on a stopped node, and returns its output.
func (n *Node) recoverOffline(o recovery.RecoverOptions) (string, error) {
	<-n.process.done // a killed server still holds the lock of its directory for a while
	c, _, err := config.Load(config.Options{Version: node.Version, Args: n.arguments(), Memory: 4 << 30})
	if err != nil {
		return "", err
	}
	c.Load().LogSegmentSize = segmentSize
	var out strings.Builder
	o.AcceptLoss, o.Out, o.Files = true, &out, n.disk
	err = recovery.Recover(context.Background(), c, o, slog.New(slog.NewTextHandler(&n.output, nil)))
	return out.String(), err
}

// With everysec, a shard waits for all voters after a power failure, although a majority is running.
func TestRecoveryOfAShardThatWaitsForAllVoters(t *testing.T) {
	simulate(t, func(t *testing.T) {
		o := newOutageTest(t, 5, 1, false, "--appendfsync", "everysec")
		time.Sleep(3 * time.Second)
		voters := o.voters(1)
		voters[0].crash(0, 0)
		voters[1].crash(0, 0)
		voters[0].Start()
		time.Sleep(5 * time.Second)
		if report, err := voters[2].status(); !strings.Contains(report.Verdict, "all of its voters answer") || !strings.Contains(report.Verdict, "recover-shard 1") {
			t.Errorf("the status is %q (%v)", report.Verdict, err)
		}
		o.recover(status.RecoverRequest{Shards: []uint32{1}})
		o.expectKeys()
		o.awaitRedundancy()
	})
}

// A standby follows its source through a recovery that has lost no archived write, and recovers a shard of its own.
func TestRecoveryWithAStandby(t *testing.T) {
	long.Costly(t, "starts two clusters of five nodes")
	simulate(t, func(t *testing.T) {
		location := t.TempDir()
		source := newOutageTest(t, 5, 1, false, "--backup-to", location, "--backup-log-interval", "1")
		source.takeBackup()
		standby := &outageTest{region: newRegion(t, 5, 1, append([]string{"--follow-from", location}, patient...)...)}
		standby.start()
		standby.before = standby.status()
		for _, o := range []*outageTest{source, standby} {
			lost := o.voters(1)[:2]
			o.lose(lost...)
			o.recover(status.RecoverRequest{All: true})
			each(lost, (*Node).Start)
			check(t, o.AwaitHealthy())
			source.fill(fmt.Sprint("after", len(source.keys[1]), ":"), 5)
			standby.catchUp()
		}
		standby.keys = source.keys
		standby.expectKeys()

		lost := source.voters(1)[:2]
		source.lose(lost...)
		source.recover(status.RecoverRequest{Shards: []uint32{1}, Empty: true})
		standby.await("the standby reports a gap", func() bool { return slices.ContainsFunc(standby.Members, reportsArchiveGap) })
	})
}

// The swarm's recovery takes effect, and the workloads notice nothing but the outage.
func TestRecoveryUnderLoad(t *testing.T) {
	long.Costly(t, "simulates two seeds of five nodes")
	requireSimulatedLocks(t)
	for name, others := range map[string]string{"recover-shard": "histories locks restore", "recover-database": "tracking queues feeds"} {
		features, err := DrawFeatures(1, "only "+name+" "+others)
		check(t, err)
		r := &Run{Seed: 1, Features: features, MinDuration: 3 * time.Second, CopyObservation: time.Second, Dir: t.TempDir(), FailureDir: t.ArtifactDir()}
		if !r.Execute(t)[name] {
			t.Errorf("%s was skipped:\n%s", name, r.describeEvents())
		}
	}
}
