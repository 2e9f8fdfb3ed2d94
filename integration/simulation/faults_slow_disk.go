package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// hang is the delay of an operation that lasts until the end of the fault.
const hang = time.Hour

// slowness delays the operations of a disk for a while.
type slowness struct {
	reads, writes, syncs time.Duration
	until                time.Time
	ended                chan struct{} // closed if the fault ends earlier
}

// String describes the delays.
func (s *slowness) String() string {
	return fmt.Sprintf("reads +%v, writes +%v, syncs +%v", s.reads, s.writes, s.syncs)
}

// wait delays an operation. It does not sleep, but waits as a direct read does, which a goroutine dump cannot tell from a
// deadlock.
func (s *slowness) wait(delay time.Duration) {
	if delay = min(delay, time.Until(s.until)); delay > 0 {
		select {
		case <-time.After(delay):
		case <-s.ended:
		}
	}
}

// randomSlowness applies a delay to one kind of operation, or to all.
func randomSlowness(rng *rand.Rand, delay time.Duration) *slowness {
	return pick(rng, &slowness{reads: delay}, &slowness{writes: delay}, &slowness{syncs: delay}, &slowness{reads: delay, writes: delay, syncs: delay})
}

// apply slows down the nodes' disks until undo is called, or for at most the given time. The limit lets other faults wait
// for a node to stop.
func (s *slowness) apply(chosen []*Node, limit time.Duration) (undo func()) {
	s.until, s.ended = time.Now().Add(limit), make(chan struct{})
	for _, n := range chosen {
		n.disk.slow.Store(s)
	}
	return func() { close(s.ended) }
}

// slowDisks slows down or stalls disks briefly. It may overlap with other faults, so only safety is checked.
func slowDisks(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	chosen, names := victims(c, s, rng)
	slow := randomSlowness(rng, pick(rng, 30*time.Millisecond, 200*time.Millisecond, time.Second, hang))
	return fmt.Sprintf("slow disk of %s: %v", names, slow), slow.apply(chosen, s.Duration)
}

const (
	// reactionBound is the time within which a cluster must get around one slow disk, or the bad links of one node.
	reactionBound = 15 * time.Second
	// progressWindow is how long latency and leadership are then observed. With reactionBound, it exceeds the time after
	// which the watchdog reports a deadlock.
	progressWindow = 6 * time.Second
	// maxRestWindows is the number of windows of which one must pass without an election. Moves also transfer leadership.
	maxRestWindows = 3
	// normalLatency is above the delays of healthy machines, and below those of degradeOneDisk.
	normalLatency = 180 * time.Millisecond
	// throttledLatency is above the delays of a full node on the slowest healthy disk, which throttles its writes.
	throttledLatency = time.Second
)

// degradeOneDisk slows down or stalls one disk for a long time, and checks that the cluster gets around it.
func degradeOneDisk(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n, slow := c.Members[s.Nodes[0]], randomSlowness(rng, pick(rng, 200*time.Millisecond, 600*time.Millisecond, hang))
	description := fmt.Sprintf("degraded disk of %s: %v", n.name(), slow)
	if err := c.checkOneSlowDisk(n, slow); err != nil {
		c.fail(fmt.Errorf("%s: %w", description, err))
	}
	return description, noUndo
}

// checkOneSlowDisk returns an error unless, with one slow disk, all nodes soon answer as fast as usual and leadership
// stabilizes.
func (c *Cluster) checkOneSlowDisk(victim *Node, slow *slowness) error {
	victim.makeKeysCold()
	defer slow.apply([]*Node{victim}, hang)()
	time.Sleep(reactionBound)
	witness := c.Members[(victim.index+1)%len(c.Members)]
	var slowClients error
	var probes sync.WaitGroup
	probes.Go(func() { slowClients = checkLatency(c.Members) })
	unstableLeaders := witness.awaitStableLeaders()
	probes.Wait()
	return errors.Join(slowClients, unstableLeaders)
}

// degradeAllDisks slows down or stalls all disks for a long time. No server may exit, and leadership must stabilize
// as long as elections are possible.
func degradeAllDisks(c *Cluster, _ history.Step, rng *rand.Rand) (string, func()) {
	delay := pick(rng, 30*time.Millisecond, 60*time.Millisecond, hang)
	slow := randomSlowness(rng, delay)
	description := fmt.Sprintf("degraded disks of all nodes: %v", slow)
	each(c.Members, (*Node).makeKeysCold)
	defer slow.apply(c.Members, hang)()
	time.Sleep(reactionBound)
	if delay != hang {
		if err := c.Members[0].awaitStableLeaders(); err != nil {
			c.fail(fmt.Errorf("%s: %w", description, err))
		}
	}
	return description, noUndo
}

// makeKeysCold drops the node's keys from memory, so that commands have to read them.
func (n *Node) makeKeysCold() {
	_, _ = n.Command("DEBUG", "RELOAD") // it may be rejected
}

// reloadSomeNode calls makeKeysCold for a workload, and tells the checker if that has ended the leases of a leader.
func (r *Run) reloadSomeNode(rng *rand.Rand) {
	n, from := pick(rng, r.source.Members...), r.history.Now()
	n.makeKeysCold()
	if to := r.history.Now(); n.IsLeader() {
		r.history.AddEvent(history.Event{From: from, To: to, Description: "reload " + n.name(), Impact: history.EndsLeases})
	}
}

// maxHealthyLatency returns a bound for the median write of the cluster without faults.
func (c *Cluster) maxHealthyLatency() time.Duration {
	if c.hasNodeLimit && c.latency.maxSync == slices.Max(maxSyncTimes) {
		return throttledLatency
	}
	return normalLatency
}

// checkLatency returns an error unless the median write through each node takes less than maxHealthyLatency.
func checkLatency(through []*Node) error {
	errs := make([]error, len(through))
	var clients sync.WaitGroup
	for i, n := range through {
		clients.Go(func() {
			for _, key := range []string{"{a}absent", "{b}absent"} { // in both halves of the slots
				if median, err := n.medianWrite(key, progressWindow/2); median >= n.cluster.maxHealthyLatency() {
					errs[i] = fmt.Errorf("after %v, the median write of %s through %s takes %v; last error: %v", reactionBound, key, n.name(), median, err)
				}
			}
		})
	}
	clients.Wait()
	return errors.Join(errs...)
}

// medianWrite deletes a key repeatedly, which is a write that no workload notices. A failure counts as clientTimeout.
func (n *Node) medianWrite(key string, duration time.Duration) (median time.Duration, lastErr error) {
	c := n.cluster.newClient(0)
	defer c.close()
	var times []time.Duration
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(2 * pollInterval) {
		start := time.Now()
		c.node = n.index
		if _, err := c.do("DEL", key); err != nil {
			times, lastErr = append(times, clientTimeout), err
		} else {
			times = append(times, time.Since(start))
		}
	}
	slices.Sort(times)
	return times[len(times)/2], lastErr
}

// awaitStableLeaders returns an error unless the node soon sees a progressWindow in which all groups keep their leaders.
func (n *Node) awaitStableLeaders() error {
	var seen [][]uint64
	for range maxRestWindows + 1 {
		terms, err := n.terms()
		if err == nil && len(seen) > 0 && !slices.Contains(terms, 0) && slices.Equal(terms, seen[len(seen)-1]) {
			return nil
		}
		seen = append(seen, terms)
		time.Sleep(progressWindow)
	}
	return fmt.Errorf("leadership does not stabilize: the groups' terms are %v", seen)
}
