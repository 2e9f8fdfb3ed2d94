package simulation

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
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

// Celery and Huey drop a job if their next command fails. It returns if the node dies in that time, but not long after.
func TestJobReturnsWhenTheNodeDiesRightAfterItsReply(t *testing.T) {
	for delay, want := range map[time.Duration]string{500 * time.Millisecond: "a b", 2 * time.Second: "b"} {
		simulate(t, func(t *testing.T) {
			r := newRegion(t, 3, 1, redeliverDirective...)
			r.start()
			time.Sleep(time.Second) // until all nodes have the setting
			leader, victim := r.leader(), r.follower()
			worker := victim.session(t)
			worker("RPUSH jobs a b")
			wantText(t, "the pop", worker("BLPOP jobs 0"), "jobs a")
			worker("HGET revoked a")
			time.Sleep(delay)
			victim.Kill()
			time.Sleep(15 * time.Second)
			wantText(t, fmt.Sprint("after a crash ", delay, " later"), leader.session(t)("LRANGE jobs 0 -1"), want)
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
		move := admin.MoveDatabasesRequest{PlacementRequest: admin.PlacementRequest{Databases: keyspace.DatabasesOf(0), Force: true}}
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

// A node that restarts without a leader has only the settings of its checkpoints. A pop that waits for the leader must still get a ticket,
// because the client may leave in that time.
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

// With REDELIVER yes, a crash of the workers' node loses no job, and repeats at most one for each worker.
func TestCrashRepeatsOneJobPerWorker(t *testing.T) {
	for name, choose := range map[string]func(*region) *Node{"leader": (*region).leader, "follower": (*region).follower} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				const jobs, workers = 400, 4
				r := newRegion(t, 3, 1, redeliverDirective...)
				r.start()
				r.pushJobs(jobs)
				victim := choose(r)
				taken := make(chan string, jobs)
				var running sync.WaitGroup
				for range workers {
					conn, err := r.Dial(victim.index)
					check(t, err)
					running.Go(func() {
						defer conn.Close()
						for {
							replies, err := conn.Do(time.Second, []string{"BLPOP", "jobs", "0"})
							if err != nil {
								return
							}
							taken <- replies[0].Elements[1].Text
						}
					})
				}
				counts := map[string]int{}
				for range jobs / 2 {
					counts[<-taken]++
				}
				victim.Kill()
				running.Wait()
				close(taken)
				for job := range taken {
					counts[job]++
				}
				time.Sleep(15 * time.Second)
				left := strings.Fields(r.Members[(victim.index+1)%3].session(t)("LRANGE jobs 0 -1"))
				repeats := len(counts) + len(left) - jobs
				for _, job := range left {
					counts[job]++
				}
				if len(counts) != jobs || repeats > workers {
					t.Errorf("%d jobs are lost, and %d are repeated", jobs-len(counts), repeats)
				}
			})
		})
	}
}

// The leader asks for a ticket if the client's node has not learned of the setting yet.
func TestRedeliverCoversTheFirstPopOfEveryNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		victim, leader := r.follower(), r.leader().session(t)
		wantText(t, "RPUSH", leader("RPUSH jobs a b"), "2")
		conn, err := r.Dial(victim.index)
		check(t, err)
		defer conn.Close()
		_, err = conn.Do(time.Second, []string{"PING"})
		check(t, err)
		r.setLinks(LinkState{Cut: true}, [2]string{victim.ip, clientIP})
		wantText(t, "DB.CONFIG", leader("DB.CONFIG 0 REDELIVER yes"), "OK")
		if replies, err := conn.Do(2*time.Second, []string{"LPOP", "jobs"}); err == nil {
			t.Fatalf("the client has received %v", replies)
		}
		wantText(t, "while the reply is pending", leader("LRANGE jobs 0 -1"), "b")
		victim.Kill()
		r.awaitJobs(r.leader(), "a b")
	})
}

// A pop gets a ticket when it is sent to the next leader. By default, that must not make a non-blocking one redeliverable.
func TestResentPlainPopIsNotRedelivered(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		leader, victim := r.leader(), r.follower()
		conn, err := r.Dial(victim.index)
		check(t, err)
		defer conn.Close()
		_, err = conn.Do(time.Second, []string{"RPUSH", "jobs", "a", "b"})
		check(t, err)
		r.setLinks(LinkState{Cut: true}, [2]string{victim.ip, clientIP})
		reconnect := r.cutOff(leader)
		if replies, err := conn.Do(time.Second, []string{"LPOP", "jobs"}); err == nil {
			t.Fatalf("the client has received %v", replies)
		}
		time.Sleep(10 * time.Second)
		reconnect()
		time.Sleep(5 * time.Second)
		r.awaitJobs(leader, "b")
		victim.Kill()
		time.Sleep(15 * time.Second)
		wantText(t, "after the crash", leader.session(t)("LRANGE jobs 0 -1"), "b")
	})
}

// crashes are the ways in which a node ends without warning.
var crashes = map[string]func(*Node){"kill": (*Node).Kill, "power failure": func(n *Node) { n.crash(0, 0) }}

// Clients take turns with a lock that is a list with one token, until their node crashes.
func TestCrashMultipliesNoToken(t *testing.T) {
	for name, crash := range crashes {
		for _, setting := range []string{"default", "yes"} {
			t.Run(name+" "+setting, func(t *testing.T) {
				simulate(t, func(t *testing.T) {
					r := newRegion(t, 3, 1)
					r.start()
					r.expect("OK", "DB.CONFIG", "0", "REDELIVER", setting)
					r.expect("1", "RPUSH", "lock", "token")
					for _, choose := range []func() *Node{r.follower, r.leader} {
						time.Sleep(time.Second) // until all nodes have the setting
						victim := choose()
						for range 5 {
							client := victim.session(t)
							wantText(t, "BLPOP", client("BLPOP lock 1"), "lock token")
							wantText(t, "RPUSH", client("RPUSH lock token"), "1")
						}
						crash(victim)
						time.Sleep(10 * time.Second)
						r.start()
						check(t, r.awaitConfirmedPops())
						r.expect("1", "LLEN", "lock")
					}
				})
			})
		}
	}
}

// By default, a node that restarts tells which of its pops were not answered. After a power failure it cannot.
func TestUnansweredPopAfterACrash(t *testing.T) {
	for name, want := range map[string]struct {
		jobs       string
		isDoubtful bool
	}{"kill": {"b c", false}, "power failure": {"c", true}} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newRegion(t, 3, 1)
				r.start()
				leader, victim := r.leader(), r.follower()
				r.expect("3", "RPUSH", "jobs", "a", "b", "c")
				wantText(t, "the first pop", victim.session(t)("BLPOP jobs 0"), "jobs a")
				conn, err := r.Dial(victim.index)
				check(t, err)
				defer conn.Close()
				undo := r.setLinks(LinkState{Delay: 200 * time.Millisecond}, [2]string{leader.ip, victim.ip})
				if replies, err := conn.Do(time.Millisecond, []string{"BLPOP", "jobs", "0"}); err == nil {
					t.Fatalf("the client has received %v", replies)
				}
				observer, deadline := leader.session(t), time.Now().Add(time.Minute)
				for observer("LLEN jobs") != "1" { // the reply then needs the link's delay
					if time.Now().After(deadline) {
						t.Fatal("the pop does not run")
					}
				}
				crashes[name](victim)
				undo()
				time.Sleep(20 * time.Second)
				wantText(t, "while the node is down", leader.session(t)("LRANGE jobs 0 -1"), "c")
				r.start()
				check(t, r.awaitConfirmedPops())
				wantText(t, "the jobs", leader.session(t)("LRANGE jobs 0 -1"), want.jobs)
				if doubtful := sumInfo(r.Members, "larder_doubtful_pops"); (doubtful > 0) != want.isDoubtful {
					t.Errorf("%d pops are doubtful, want any: %t", doubtful, want.isDoubtful)
				}
			})
		})
	}
}

// A pop has a ticket after it was sent to the next leader. With REDELIVER no, that must not return its element.
func TestResentPopStaysWithRedeliverNo(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		r.expect("OK", "DB.CONFIG", "0", "REDELIVER", "no")
		time.Sleep(2 * time.Second) // until all nodes have the setting
		first := r.leader()
		for _, n := range r.Members {
			conn, err := r.Dial(n.index)
			check(t, err)
			defer conn.Close()
			if replies, err := conn.Do(100*time.Millisecond, []string{"BLPOP", fmt.Sprint("jobs", n.index), "0"}); err == nil {
				t.Fatalf("the client has received %v", replies)
			}
		}
		first.Kill()
		time.Sleep(5 * time.Second)
		r.start()
		time.Sleep(5 * time.Second)
		leader := r.leader()
		victim := r.Members[slices.IndexFunc(r.Members, func(n *Node) bool { return n != first && n != leader })]
		key, observer := fmt.Sprint("jobs", victim.index), leader.session(t)
		undo := r.setLinks(LinkState{Delay: 200 * time.Millisecond}, [2]string{leader.ip, victim.ip})
		wantText(t, "RPUSH", observer("RPUSH "+key+" a b"), "2")
		for deadline := time.Now().Add(time.Minute); observer("LLEN "+key) != "1"; {
			if time.Now().After(deadline) {
				t.Fatal("the pop does not run")
			}
		}
		victim.Kill()
		undo()
		r.start()
		check(t, r.awaitConfirmedPops())
		wantText(t, "the jobs", leader.session(t)("LRANGE "+key+" 0 -1"), "b")
	})
}

func TestRestoreUndoesNoPopByDefault(t *testing.T) {
	t.Setenv("LARDER_ADMIN_TOKEN", secret)
	simulate(t, func(t *testing.T) {
		source, location := newSource(t, 1, 1)
		undo := source.popUnheard(source.Members[0])
		time.Sleep(3 * time.Second) // for a restore point
		source.Members[0].Kill()
		undo()
		restored := newRegion(t, 1, 1, "--restore-from", location)
		restored.start()
		n := restored.Members[0]
		restored.await("the pop is reported", func() bool { return n.info("larder_doubtful_pops") == "1" })
		wantText(t, "the jobs", n.session(t)("LRANGE jobs 0 -1"), "c")
	})
}

func TestRedeliverNoOutlastsTheFinalization(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 1, 1)
		n := r.Members[0]
		n.featureLevel.Store(metadata.MinLevel)
		r.start()
		r.expect("OK", "DB.CONFIG", "0", "REDELIVER", "no")
		n.Stop()
		n.featureLevel.Store(engine.FeatureLevel)
		r.start()
		r.await("the upgrade is finalized", func() bool { return n.call(http.MethodPost, "/v1/finalize", nil, nil) == nil })
		wantText(t, "the settings", n.session(t)("DB.CONFIG 0"), "maxbytes 0 policy default redeliver no")
	})
}

// Before the finalization, the client's node may be unable to tell whether it has sent a reply.
func TestForwardedJobInDoubtReturnsBeforeTheFinalization(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		each(r.Members, func(n *Node) { n.featureLevel.Store(metadata.MinLevel) })
		r.start()
		leader, victim := r.leader(), r.follower()
		r.popUnheard(victim)
		victim.Kill()
		r.awaitJobs(leader, "a c") // the default does not cover LPOP
	})
}
