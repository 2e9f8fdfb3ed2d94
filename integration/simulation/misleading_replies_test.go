package simulation

import (
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// A load balancer that checks for role:master must find only the leader.
func TestNodeWithoutAReplicaIsNoMaster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 4, 1)
		r.start()
		r.await("one node has no replica", func() bool {
			return r.status().Settled && slices.ContainsFunc(r.Members, func(n *Node) bool { return n.info("shards") == "0" })
		})
		var masters []string
		for _, n := range r.Members {
			if n.info("role") == "master" || n.IsLeader() {
				masters = append(masters, n.name())
			} else if link := n.info("master_link_status"); link != "up" {
				t.Errorf("%s has master_link_status:%s, want up", n.name(), link)
			}
		}
		if len(masters) != 1 {
			t.Errorf("the masters are %v, want one", masters)
		}
	})
}

func TestDelayedPopDoesNotClaimThatTheListIsEmpty(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 1, 1)
		r.start()
		n := r.Members[0]
		r.expect("1", "RPUSH", "first", "job")
		r.expect("1", "RPUSH", "second", "job")
		r.expect("OK", "DEBUG", "RELOAD") // pops of keys in memory would join a batch
		ahead, behind := r.dialStrict(n, "ahead"), r.dialStrict(n, "behind")
		undo := sync.OnceFunc((&slowness{syncs: hang}).apply([]*Node{n}, hang))
		var popping sync.WaitGroup
		defer popping.Wait()
		defer undo()
		popping.Go(func() { _, _ = ahead.Do(time.Minute, []string{"BLPOP", "first", "0"}) }) // its pop delays all others
		time.Sleep(100 * time.Millisecond)
		replies, err := behind.Do(time.Minute, []string{"BLPOP", "second", "0.1"})
		if err != nil || !strings.HasPrefix(replies[0].Text, "TRYAGAIN") {
			t.Errorf("BLPOP returned %v and error %v, want TRYAGAIN", replies, err)
		}
		undo()
		r.expect("1", "LLEN", "second")
	})
}

func TestPopInAStalledBatchLosesNoElement(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 1, 1)
		r.start()
		n := r.Members[0]
		r.expect("1", "RPUSH", "jobs", "job")
		worker := r.dialStrict(n, "worker")
		undo := (&slowness{syncs: hang}).apply([]*Node{n}, hang)
		replies, err := worker.Do(time.Minute, []string{"BLPOP", "jobs", "0.1"})
		undo()
		if !errors.Is(err, io.EOF) {
			t.Errorf("BLPOP returned %v and error %v, want a closed connection", replies, err)
		}
		r.expect("OK", "SET", "behind", "the pop")
		time.Sleep(time.Second)
		r.expect("1", "LLEN", "jobs")
	})
}
