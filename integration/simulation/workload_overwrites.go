package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

const (
	overwritesDB       = 11
	overwrittenKeys    = 200
	overwrittenSlots   = 20
	overwritesPerStep  = 12
	overwritesInterval = 150 * time.Millisecond
	overwritesPerCount = 5 // steps
	overwritesPrefix   = "overwritten:"
	overwritesSumKey   = overwritesPrefix + "{0}sum"

	// overwritesCountScript adds the number of keys to KEYS[1], so that replicas which count differently get different digests. With
	// ARGV[1], it returns by how much that number differs from a listing.
	overwritesCountScript = `redis.call('INCR', KEYS[1])
	local count = redis.call('DBSIZE')
	redis.call('INCRBY', KEYS[1], count)
	return tostring(ARGV[1] and count - #redis.call('KEYS', '*') or 0)`
)

// lookupsHook returns the server's server.Options.ResolvesLookups. Each node resolves its deferred lookups at its own rate, and some
// leave them all to checkpoints and counts.
func (n *Node) lookupsHook() func() bool {
	c := n.cluster
	if c.lookupSeed == 0 {
		return nil
	}
	rng := newRand(c.lookupSeed, fmt.Sprint("lookups of ", n.name(), " at ", c.lookupPolls.Load()))
	percent := pick(rng, 0, 2, 10, 50)
	return func() bool {
		c.lookupPolls.Add(1)
		return rng.IntN(100) < percent
	}
}

// overwrites replaces, deletes and counts keys that keep leaving the memory of single nodes, so that each replica defers other lookups.
// awaitSameData compares the replicas.
type overwrites struct {
	owner  *Run
	client *client
	dump   map[string]string
	err    error
}

func newOverwrites(r *Run) workload { return &overwrites{owner: r} }

func overwrittenKey(i int) string {
	return fmt.Sprint(overwritesPrefix, "{", i%overwrittenSlots, "}", i)
}

// ownsDatabase reports whether no other workload has keys in the database.
func (w *overwrites) ownsDatabase() bool { return w.client.number == overwritesDB }

func (w *overwrites) setup() error {
	w.client = w.owner.source.newClient(w.owner.durableDB(overwritesDB))
	if err := w.owner.protect(w.client.number); err != nil {
		return err
	}
	for slot := range overwrittenSlots {
		args := []string{"MSET"}
		for i := slot; i < overwrittenKeys; i += overwrittenSlots {
			args = append(args, overwrittenKey(i), "first")
		}
		if _, err := w.client.retry(args...); err != nil {
			return err
		}
	}
	return nil
}

func (w *overwrites) run(stop <-chan struct{}) {
	defer w.client.close()
	rng := newRand(w.owner.Seed, "overwrites")
	every(overwritesInterval, stop, func() {
		if rng.IntN(stepsPerReload) == 0 {
			w.owner.reloadSomeNode(rng)
		}
		var writes [][]string
		for range overwritesPerStep {
			writes = append(writes, randomOverwrite(rng))
		}
		w.client.pipeline(writes...) // faults explain failed commands
		if rng.IntN(overwritesPerCount) == 0 && w.err == nil {
			w.err, _ = w.count()
		}
	})
}

func randomOverwrite(rng *rand.Rand) []string {
	key, value := overwrittenKey(rng.IntN(overwrittenKeys)), strings.Repeat("v", rng.IntN(300))
	switch rng.IntN(6) {
	case 0:
		return []string{"DEL", key}
	case 1, 2:
		return []string{"SET", key, value, "PX", longTTL}
	}
	return []string{"SET", key, value}
}

// count runs overwritesCountScript. wrong describes a reply that cannot be right, and failed an error reply.
func (w *overwrites) count() (wrong, failed error) {
	args := eval(overwritesCountScript, overwritesSumKey)
	if w.ownsDatabase() {
		args = append(args, "list")
	}
	reply, err := w.client.do(args...)
	if err == nil && reply.Text != "0" {
		return fmt.Errorf("after overwrites, DBSIZE is off by %s", reply.Text), nil
	}
	return nil, err
}

func (w *overwrites) verify() (err error) {
	defer w.client.close()
	w.dump, err = w.client.dump(overwritesPrefix + "*")
	return errors.Join(w.err, err)
}

func (w *overwrites) checkLiveness() error {
	if w.owner.settings.hasNodeLimit() { // the node may be full
		return nil
	}
	defer w.client.close()
	var wrong error
	err := eventually("overwritten keys cannot be counted", func() (failed error) {
		wrong, failed = w.count()
		return failed
	})
	return errors.Join(wrong, err)
}

func (w *overwrites) verifyCopy(c *Cluster) error {
	return database{c, w.client.number}.compareDump(overwritesPrefix+"*", w.dump)
}
