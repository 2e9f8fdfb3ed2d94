package simulation

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/keyspace"
)

var redeliverDirective = []string{"--db-config", "0 redeliver yes"}

// popUnheard pops the jobs a and b through a node whose replies do not reach the client. It returns a function that restores the link.
func (r *region) popUnheard(n *Node) (undo func()) {
	r.t.Helper()
	time.Sleep(time.Second) // until all nodes have the setting
	r.expect("3", "RPUSH", "jobs", "a", "b", "c")
	conn, err := r.Dial(n.index)
	check(r.t, err)
	r.t.Cleanup(func() { _ = conn.Close() })
	undo = r.setLinks(LinkState{Cut: true}, [2]string{n.ip, clientIP})
	if replies, err := conn.Do(time.Second, []string{"BLPOP", "jobs", "0"}, []string{"LPOP", "jobs"}); err == nil {
		r.t.Fatalf("the client has received %v", replies)
	}
	return undo
}

func (r *region) awaitJobs(n *Node, want string) {
	r.t.Helper()
	session := n.session(r.t)
	r.await("the queue has "+want, func() bool { return session("LRANGE jobs 0 -1") == want })
}

func TestJobsReturnWhenTheWorkersNodeDies(t *testing.T) {
	for name, choose := range map[string]func(*region) *Node{"leader": (*region).leader, "follower": (*region).follower} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newRegion(t, 3, 1, redeliverDirective...)
				r.start()
				victim := choose(r)
				survivor := r.Members[(victim.index+1)%3]
				r.popUnheard(victim)
				time.Sleep(6 * time.Second)
				wantText(t, "while the replies are pending", survivor.session(t)("LRANGE jobs 0 -1"), "c")
				victim.Kill()
				r.awaitJobs(survivor, "a b c")
				wantText(t, "the metric", r.leader().info("larder_redelivered_elements"), "2")
			})
		})
	}
}

func TestJobsReturnAfterARestartOrRestoreOfASingleNode(t *testing.T) {
	t.Setenv("LARDER_ADMIN_TOKEN", secret)
	simulate(t, func(t *testing.T) {
		source, location := newSource(t, 1, 1, redeliverDirective...)
		n := source.Members[0]
		undo := source.popUnheard(n)
		time.Sleep(3 * time.Second) // for a restore point
		n.Kill()
		undo()
		restored := newRegion(t, 1, 1, "--restore-from", location)
		restored.start()
		source.start()
		for _, r := range []*region{source, restored} {
			r.awaitJobs(r.Members[0], "a b c")
			wantText(t, "the settings", r.Members[0].session(t)("DB.CONFIG 0"), "maxbytes 0 policy default redeliver yes")
		}
	})
}

// Workers on all nodes drain a queue while its database moves and the nodes restart in turn.
func TestPlannedChangesRepeatNoJob(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1, redeliverDirective...)
		r.start()
		r.reshards = true
		const jobs = 600
		r.pushJobs(jobs)
		received, done := map[string]int{}, make(chan struct{})
		go func() {
			defer close(done)
			c := r.client()
			defer c.close()
			for i := 0; len(received) < jobs && i < 10*jobs; i++ {
				c.node = i % len(r.Members)
				if reply, err := c.do("BLPOP", "jobs", "0.1"); err == nil && len(reply.Elements) == 2 {
					received[reply.Elements[1].Text]++
				}
				time.Sleep(10 * time.Millisecond)
			}
		}()
		move := cluster.MoveDatabasesRequest{PlacementRequest: cluster.PlacementRequest{Databases: keyspace.DatabasesOf(0), Force: true}}
		r.call(http.MethodPost, "/v1/placement/move", move, nil)
		time.Sleep(3 * time.Second)
		for _, n := range r.Members {
			n.Stop()
			r.start()
		}
		<-done
		time.Sleep(7 * time.Second)
		r.expect("0", "LLEN", "jobs")
		for i := range jobs {
			if count := received[fmt.Sprint(i)]; count != 1 {
				t.Errorf("job %d was received %d times", i, count)
			}
		}
	})
}

// The leader dies while the workers of another node pop. Their replica supplies the lost replies, and the next leader confirms them.
func TestFailoverRepeatsNoJobOfASurvivingNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1, redeliverDirective...)
		r.start()
		time.Sleep(time.Second) // until all nodes have the setting
		leader, survivor := r.leader(), r.follower()
		const jobs = 400
		r.pushJobs(jobs)
		var workers sync.WaitGroup
		received := make([][]string, 8)
		for i := range received {
			workers.Go(func() {
				c := r.client()
				defer c.close()
				for range jobs / len(received) {
					c.node = survivor.index
					reply, err := c.do("BLPOP", "jobs", "10")
					if err != nil || len(reply.Elements) != 2 {
						t.Errorf("BLPOP: %v, %v", reply, err)
						return
					}
					received[i] = append(received[i], reply.Elements[1].Text)
				}
			})
		}
		time.Sleep(100 * time.Millisecond)
		leader.Kill()
		workers.Wait()
		time.Sleep(7 * time.Second)
		if all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(received...)))); len(all) != jobs {
			t.Errorf("%d different jobs were received, want %d", len(all), jobs)
		}
		wantText(t, "the rest of the queue", survivor.session(t)("LLEN jobs"), "0")
		wantText(t, "unconfirmed pops", survivor.info("larder_unconfirmed_pops"), "0")
	})
}

// pushJobs pushes the numbers below count.
func (r *region) pushJobs(count int) {
	r.t.Helper()
	push := []string{"RPUSH", "jobs"}
	for i := range count {
		push = append(push, strconv.Itoa(i))
	}
	r.expect(strconv.Itoa(count), push...)
}

// A node that restarts without a leader has only the settings of its checkpoints. It must still give a ticket to a pop that waits for
// the leader, because the client may leave in that time.
func TestJobsReturnAfterAnOutageSoonAfterRedeliverWasSet(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		r.expect("OK", "DB.CONFIG", "0", "REDELIVER", "yes")
		r.expect("2", "RPUSH", "jobs", "a", "b")
		time.Sleep(time.Second) // until all nodes have the setting
		each(r.Members, (*Node).Kill)
		first := r.Members[0]
		first.Start()
		time.Sleep(4 * time.Second) // until the node accepts clients without a leader
		conn, err := r.Dial(first.index)
		check(t, err)
		if replies, err := conn.Do(100*time.Millisecond, []string{"LPOP", "jobs"}); err == nil {
			t.Fatalf("the client has received %v", replies)
		}
		check(t, conn.Close())
		each(r.Members[1:], (*Node).Start)
		time.Sleep(10 * time.Second)
		r.awaitJobs(first, "a b")
	})
}
