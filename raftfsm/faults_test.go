package raftfsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/test/long"
)

var errInjected = errors.New("injected")

// faultSource is a random source for fault injection that is safe for concurrent use.
type faultSource struct {
	mu     sync.Mutex
	random *rand.Rand
	off    atomic.Bool
}

// oneIn returns true with probability 1/n, unless faults are turned off.
func (c *faultSource) oneIn(n int) bool {
	if c.off.Load() {
		return false
	}
	return c.below(n) == 0
}

func (c *faultSource) below(n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.random.IntN(n)
}

// faultyLog wraps a real log and injects errors and delays.
type faultyLog struct {
	*aof.ShardLog
	faults  *faultSource
	applied func() uint64
	open    atomic.Bool // enables read errors, which would make Open fail
}

func (l *faultyLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

func (l *faultyLog) StoreLogs(logs []*raft.Log) error {
	switch {
	case l.faults.oneIn(60):
		return errInjected
	case l.faults.oneIn(20):
		time.Sleep(time.Duration(l.faults.below(10)) * time.Millisecond)
	case l.faults.oneIn(150):
		time.Sleep(shortTimeouts.Heartbeat * 5) // the disk counts as stalled
	}
	return l.ShardLog.StoreLogs(logs)
}

func (l *faultyLog) GetLog(index uint64, e *raft.Log) error {
	if l.open.Load() && index <= l.applied() && l.faults.oneIn(100) {
		return errInjected
	}
	return l.ShardLog.GetLog(index, e)
}

func (l *faultyLog) DeleteRange(from, to uint64) error {
	if l.faults.oneIn(5) {
		return errInjected
	}
	return l.ShardLog.DeleteRange(from, to)
}

// faultyReplica is a replica with a real engine and a faultyLog on its own file system.
type faultyReplica struct {
	*node
	fs      *vfs.MemFS
	storage *replicaStorage
	log     *faultyLog
	net     *network
	dead    atomic.Bool // Fatal was called
}

func (u *faultyReplica) load(c *faultSource) {
	f, err := openStorage(u.fs, func(err error) { u.t.Error(err) })
	if err != nil {
		u.t.Fatal(err)
	}
	u.storage = f
	f.attach(u.node)
	u.log = &faultyLog{ShardLog: f.aof.Shard(7), faults: c, applied: f.engine.AppliedIndex}
	u.opts.Log = u.log
	u.opts.Fatal = func(error) {
		u.net.isolate(raft.ServerAddress(u.opts.ID))
		u.dead.Store(true)
	}
}

// restart simulates a new process on the same disk.
func (u *faultyReplica) restart(c *faultSource) {
	u.close()
	u.storage.close(u.t)
	old, _ := u.opts.Transport.(*faultyTransport)
	_, inner := raft.NewInmemTransportWithTimeout(old.LocalAddr(), time.Second)
	mine := &faultyTransport{inner, u.net}
	u.net.mu.Lock()
	for _, other := range u.net.nodes {
		w, _ := other.opts.Transport.(*faultyTransport)
		if other == u.node {
			w = mine
		}
		mine.Connect(w.LocalAddr(), w.InmemTransport)
		w.Connect(mine.LocalAddr(), inner)
	}
	delete(u.net.cut, old.LocalAddr())
	u.net.mu.Unlock()
	u.opts.Transport, u.opts.Stable = mine, u.stable.Group(7)
	u.opts.Opening += 10
	u.load(c)
	u.dead.Store(false)
	u.node.open()
	u.log.open.Store(true)
}

// TestRandomFaultsLoseNoAcknowledgedWrite drops requests and responses, delays and stalls disks, fails log operations,
// and restarts replicas. Afterwards all replicas must have the same state, including every acknowledged write.
func TestRandomFaultsLoseNoAcknowledgedWrite(t *testing.T) {
	if !lock.Checked { // restarts sleep while they hold Group.swap
		long.Costly(t, "depends on real time in a build without lock checks")
		randomFaults(t)
		return
	}
	synctest.Test(t, randomFaults)
}

func randomFaults(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	c := &faultSource{random: rand.New(rand.NewPCG(seed, 0))}
	c.off.Store(true)
	replicas := map[*node]*faultyReplica{}
	net, leader, others := threeVoters(t, shortLog, func(n *node) {
		n.opts.Timeouts.Stuck = 10 * time.Millisecond
		n.opts.Timeouts.Proposal = 2 * time.Second
		u := &faultyReplica{node: n, fs: vfs.NewMem()}
		u.net = &network{cut: map[raft.ServerAddress]bool{}} // replaced once threeVoters returns
		u.load(c)
		replicas[n] = u
	})
	all := append(others, leader)
	net.mu.Lock()
	net.packetLoss = func() (lost, answerLost bool) { return c.oneIn(40), c.oneIn(40) }
	net.mu.Unlock()
	for _, u := range replicas {
		u.net = net
	}
	for _, u := range replicas {
		u.log.open.Store(true)
	}
	c.off.Store(false)
	var acknowledged []int
	steps := 600
	switch {
	case lock.Checked:
		steps = 2000 // simulated
	case long.RaceEnabled:
		steps = 200
	}
	for i := range steps {
		var leaders []*node
		for _, n := range all {
			u := replicas[n]
			if u.dead.Load() || c.oneIn(150) {
				u.restart(c)
			}
			if n.group.CanRead() {
				leaders = append(leaders, n)
			}
		}
		if c.oneIn(50) {
			_ = all[c.below(3)].group.Checkpoint() // may fail because of an injected fault
		}
		for _, n := range leaders {
			if writeNumbered(n, i) == nil {
				acknowledged = append(acknowledged, i)
			}
		}
		if len(leaders) == 0 {
			time.Sleep(2 * time.Millisecond)
		}
	}
	c.off.Store(true)
	for _, u := range replicas {
		if u.dead.Load() {
			u.restart(c)
		}
	}
	eventually(t, "a final write succeeds", func() bool { return writeNumbered(waitForLeader(t, all), steps) == nil })
	at := waitForLeader(t, all).opts.Engine.AppliedIndex()
	for _, n := range all {
		eventually(t, "every replica catches up", func() bool { return n.opts.Engine.AppliedIndex() >= at })
	}
	eventually(t, "the applied indexes match", func() bool {
		a, b, c := all[0].opts.Engine.AppliedIndex(), all[1].opts.Engine.AppliedIndex(), all[2].opts.Engine.AppliedIndex()
		return a == b && b == c
	})
	for _, n := range all {
		f := replicas[n].storage
		if digest(t, f.engine) != digest(t, replicas[all[0]].storage.engine) {
			t.Fatal("E8: digests differ")
		}
		have := setMembers(t, f.engine)
		for _, i := range acknowledged {
			if !slices.Contains(have, strconv.Itoa(i)) {
				t.Errorf("%s lacks %d, which was acknowledged", n.opts.ID, i)
			}
		}
	}
	t.Logf("%d of %d writes acknowledged, %d members", len(acknowledged), steps, len(setMembers(t, replicas[all[0]].storage.engine)))
	if len(acknowledged) < steps/10 {
		t.Errorf("only %d writes were acknowledged", len(acknowledged))
	}
	for _, n := range all {
		n.close()
		replicas[n].storage.close(t)
	}
}

// writeNumbered proposes a batch on n that sets a key to i and adds i to a set.
func writeNumbered(n *node, i int) error {
	b := &engine.Batch{Replies: discardReplies{}}
	b.AddWrite(command.Lookup([]byte("SET")), 0, [][]byte{[]byte("SET"), fmt.Append(nil, "key", i%50), fmt.Append(nil, i)})
	b.AddWrite(command.Lookup([]byte("SADD")), 0, [][]byte{[]byte("SADD"), []byte("set"), strconv.AppendInt(nil, int64(i), 10)})
	result := make(chan error, 1)
	n.group.Propose(&Proposal{Batch: b, Done: func(_ *Proposal, err error) { result <- err }})
	return <-result
}

// setMembers returns the members of the set that writeNumbered fills.
func setMembers(t *testing.T, e *engine.Engine) (list []string) {
	t.Helper()
	err := e.Keys().Each(func(tx *keyspace.Tx, db int, key []byte, x keyspace.Entry) error {
		if x.Kind != value.String {
			for m := range tx.Set(db, key).All() {
				list = append(list, string(m))
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return list
}
