package simulation

import (
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// In these tests each round of roundsScript takes maxPause, so the script is long after ten seconds.
const (
	endlessRounds = 3 * longRounds // more than any test lets it run
	timeToBeLong  = longRounds * maxPause
)

// newScriptRegion starts a cluster whose commands can take time.
func newScriptRegion(t *testing.T, count int, directives ...string) *region {
	r := newRegion(t, count, 1, append([]string{"--replace-after", "0"}, directives...)...)
	r.longCommands = true
	r.start()
	return r
}

// slowDown makes the nodes' commands take maxPause at each safe point, until the limit is lowered.
func (r *region) slowDown() {
	for _, n := range r.Members {
		n.prolongCommands(time.Hour)
	}
}

// lowerLimit lowers script-max-steps on the running nodes, and lets them work at full speed again.
func (r *region) lowerLimit() {
	r.broadcast("CONFIG", "SET", "script-max-steps", "1000000")
	r.speedUp()
}

func (r *region) speedUp() {
	for _, n := range r.Members {
		n.prolongCommands(0)
	}
}

// send sends a pipeline in the background. result waits for its last reply, and hangUp closes its connection.
func (r *region) send(n *Node, commands ...[]string) (result func() nodes.Reply, hangUp func()) {
	conn, err := r.Dial(n.index)
	check(r.t, err)
	var last nodes.Reply
	var sending sync.WaitGroup
	sending.Go(func() {
		if replies, _ := conn.Do(time.Hour, commands...); len(replies) == len(commands) {
			last = replies[len(replies)-1]
		}
	})
	hangUp = func() {
		_ = conn.Close()
		sending.Wait()
	}
	r.t.Cleanup(hangUp)
	return func() nodes.Reply {
		sending.Wait()
		return last
	}, hangUp
}

func runRounds(key string, rounds int) []string { return eval(roundsScript, key, strconv.Itoa(rounds)) }

// awaitCount waits until the cluster accepts writes again, and returns the number in a key.
func (r *region) awaitCount(key string) int {
	r.t.Helper()
	r.eventuallyOn(r.leader(), "SET", "after", "1")
	count, _ := strconv.Atoi(r.mustDo("GET", key).Text)
	return count
}

func (r *region) wantStopped(reply nodes.Reply) {
	r.t.Helper()
	if !isStopped(replyError(reply.Text)) {
		r.t.Errorf("the script's reply is %q, want that it was stopped", reply.Text)
	}
}

// TestStoppedScriptIsTheSameEverywhere ends a long script beside a fault. All replicas, their replays, a standby, and a restore to a time
// between the script's entry and its verdict must then have the same data, which is that from before the script if it was stopped.
func TestStoppedScriptIsTheSameEverywhere(t *testing.T) {
	const overrunRounds = longRounds + 20 // those of the first leader before the fault
	cases := []struct {
		name   string
		nodes  int
		rounds int
		want   int // the rounds that count
		end    func(r *region, leader *Node, result func() nodes.Reply)
	}{
		{"the leader is cut off", 3, endlessRounds, 0, func(r *region, leader *Node, _ func() nodes.Reply) {
			undo := r.setLinks(LinkState{Cut: true}, r.links(leader.index, r.others(leader), true, true)...)
			r.awaitNextLeader(leader)
			r.lowerLimit()
			r.eventuallyOn(r.leaderOtherThan(leader), "SET", "after", "1")
			undo()
			r.await("the former leader undoes its rounds", func() bool { return strings.Contains(leader.output.String(), "given up a long script") })
		}},
		{"a single node restarts", 1, endlessRounds, 0, func(r *region, n *Node, _ func() nodes.Reply) {
			n.Kill()
			n.Start()
			r.await("INFO names the script", func() bool { return n.info("larder_busy_script") == script.Hash([]byte(roundsScript)) })
			r.lowerLimit()
		}},
		{"SCRIPT KILL", 3, endlessRounds, 0, killScript},
		{"no fault", 3, endlessRounds, 0, stopAtOnce},
		{"no fault on a single node", 1, endlessRounds, 0, stopAtOnce},
		{"the leader is killed", 3, endlessRounds, 0, func(r *region, leader *Node, _ func() nodes.Reply) {
			leader.Kill()
			r.awaitNextLeader(leader)
			r.lowerLimit()
			leader.Start()
			r.eventuallyOn(leader, "PING")
		}},
		{"the next leader lets it finish", 3, overrunRounds + 30, overrunRounds + 30, func(r *region, leader *Node, _ func() nodes.Reply) {
			r.freeze(leader)
			r.speedUp()
		}},
		{"a single node is shut down", 1, endlessRounds, 0, func(r *region, n *Node, _ func() nodes.Reply) {
			n.process.savesAtStop.Store(true)
			n.Stop()
			r.speedUp()
			directives := n.extraArgs
			n.extraArgs = append([]string{"--script-max-steps", "1000000"}, directives...)
			r.start()
			n.extraArgs = directives
		}},
	}
	for _, c := range long.Shrink(cases, cases[:2]) {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				location := t.TempDir()
				r := newScriptRegion(t, c.nodes, "--backup-to", location, "--backup-log-interval", "1", "--checkpoint-interval", "0")
				r.awaitBackup(time.Time{})
				standby := newRegion(t, 1, 1, "--follow-from", location)
				standby.start()

				leader := r.leader()
				r.mustDo("SET", "rounds", "0")
				before := r.mustDo("DEBUG", "DIGEST").Text
				r.slowDown()
				result, _ := r.send(leader, runRounds("rounds", c.rounds))
				time.Sleep(time.Second)
				during := time.Now()
				time.Sleep(overrunRounds*maxPause - time.Second)
				c.end(r, leader, result)

				count := r.awaitCount("rounds")
				if count != c.want {
					t.Errorf("%d rounds count, want %d", count, c.want)
				}
				// DEBUG DIGEST reads one replica, which may still be running the script.
				check(t, awaitSameData(r.Members))
				digest := r.mustDo("DEBUG", "DIGEST").Text
				r.broadcast("CONFIG", "SET", "script-max-steps", "0")
				r.on(leader, "DEBUG", "RELOAD", "NOSAVE")
				check(t, awaitSameData(r.Members))
				r.expect(digest, "DEBUG", "DIGEST")

				standby.catchUp()
				standby.expect(digest, "DEBUG", "DIGEST")
				r.kill()
				r.start()
				r.expect(strconv.Itoa(count), "GET", "rounds")
				check(t, awaitSameData(r.Members))
				r.expect(digest, "DEBUG", "DIGEST")

				restored := newRegion(t, 1, 1, "--restore-from", location, "--restore-at", during.UTC().Format(time.RFC3339Nano))
				restored.start()
				restored.expect("0", "EXISTS", "after")
				if c.want == 0 {
					restored.expect(before, "DEBUG", "DIGEST")
				}
				restored.mustDo("SET", "after", "1")
				restored.expect(digest, "DEBUG", "DIGEST")
			})
		})
	}
}

func killScript(r *region, leader *Node, result func() nodes.Reply) {
	r.on(leader, "SCRIPT", "KILL")
	r.speedUp()
	r.wantStopped(result())
}

// stopAtOnce stops the script although another change of the configuration waits for its end.
func stopAtOnce(r *region, leader *Node, result func() nodes.Reply) {
	r.send(leader, []string{"CONFIG", "SET", "maxmemory", "65mb"})
	time.Sleep(maxPause)
	r.lowerLimit()
	r.wantStopped(result())
}

// TestArchiveCarriesVerdictsFromBeforeARestart lets the archive catch up only after a checkpoint and a restart, when the verdict is
// no longer in the part of the log that Raft reads.
func TestArchiveCarriesVerdictsFromBeforeARestart(t *testing.T) {
	long.Costly(t, "runs a long script on two clusters")
	simulate(t, func(t *testing.T) {
		location := t.TempDir()
		r := newScriptRegion(t, 1, "--backup-to", location, "--backup-log-interval", "3600")
		r.awaitBackup(time.Time{})
		n := r.Members[0]
		r.slowDown()
		result, _ := r.send(n, runRounds("rounds", 2*longRounds))
		time.Sleep(time.Second)
		r.lowerLimit()
		r.wantStopped(result())
		r.mustDo("SAVE")
		n.Kill()
		r.start()
		n.Stop() // archives the rest of the log

		restored := newRegion(t, 1, 1, "--restore-from", location)
		restored.start()
		restored.expect("0", "EXISTS", "rounds")
	})
}

// TestFollowersFindVerdictsBehindOtherEntries has a follower miss a long script and the writes that queue up behind it. It gets them
// from the leader's log, or is sent a snapshot while it waits for the verdict.
func TestFollowersFindVerdictsBehindOtherEntries(t *testing.T) {
	long.Costly(t, "runs long scripts on three replicas")
	for _, needsSnapshot := range []bool{false, true} {
		simulate(t, func(t *testing.T) {
			r := newScriptRegion(t, 3)
			leader := r.leader()
			follower := r.withoutNode(leader)[0]
			snapshots := func() int { return strings.Count(follower.output.String(), `installed" shard=1`) }
			before := snapshots()
			leader.prolongCommands(time.Hour)
			result, _ := r.send(follower, runRounds("rounds", endlessRounds)) // the follower begins it at once
			time.Sleep(time.Second)
			undo := r.setLinks(LinkState{Cut: true}, r.links(follower.index, r.others(follower), true, true)...)
			for i := range 20 {
				r.send(leader, []string{"INCR", "behind:" + strconv.Itoa(i)})
				time.Sleep(timeToBeLong / 20)
			}
			r.lowerLimit()
			writer := r.client()
			defer writer.close()
			writer.node = leader.index
			for i := range 200 {
				_, err := writer.retry("SET", "later:"+strconv.Itoa(i), "1")
				check(t, err)
			}
			if needsSnapshot {
				r.on(leader, "COMPACT")
				time.Sleep(5 * time.Second)
			}
			undo()
			result()
			check(t, awaitSameData(r.Members))
			if got := snapshots() > before; got != needsSnapshot {
				t.Errorf("the follower has installed a snapshot: %t, want %t", got, needsSnapshot)
			}
		})
	}
}

// TestEachScriptOfATransactionHasAVerdict lets one script finish, and stops the two that follow it, of which one only reads.
func TestEachScriptOfATransactionHasAVerdict(t *testing.T) {
	long.Costly(t, "runs three long scripts")
	for _, count := range []int{1, 3} {
		simulate(t, func(t *testing.T) {
			r := newScriptRegion(t, count)
			leader := r.leader()
			leader.prolongCommands(time.Hour)
			result, _ := r.send(leader, []string{"MULTI"}, runRounds("first", longRounds+10), runRounds("second", endlessRounds),
				[]string{"EVAL_RO", "while true do end", "0"}, []string{"EXEC"})
			time.Sleep(timeToBeLong + 3*time.Second)
			r.lowerLimit()
			replies := result().Elements
			if len(replies) != 3 || replies[0].Text != "finished" {
				t.Fatalf("the replies are %v, want three, of which the first script has finished", replies)
			}
			r.wantStopped(replies[1])
			r.wantStopped(replies[2])
			r.on(leader, "DEBUG", "RELOAD", "NOSAVE")
			r.expect(strconv.Itoa(longRounds+10), "GET", "first")
			if got := r.awaitCount("second"); got != 0 {
				t.Errorf("%d rounds of the second script count, want none", got)
			}
			check(t, awaitSameData(r.Members))
		})
	}
}

// TestBusyScriptIsNotLoggedAgain sends further calls of a script that has run for seconds. Those whose clients leave must not run,
// unlike the other writes of those clients, and the calls of clients that stay.
func TestBusyScriptIsNotLoggedAgain(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newScriptRegion(t, 3)
		leader := r.leader()
		leader.prolongCommands(time.Hour)
		first, _ := r.send(leader, runRounds("first", longRounds-10))
		time.Sleep(6 * time.Second)
		patient, _ := r.send(leader, runRounds("patient", 1))
		_, hangUp := r.send(leader, runRounds("gone", 1), []string{"SET", "other", "1"})
		_, hangUpInTransaction := r.send(leader, []string{"MULTI"}, runRounds("gone", 1), []string{"EXEC"})
		_, hangUpOnFollower := r.send(r.withoutNode(leader)[0], runRounds("gone", 1))
		time.Sleep(100 * time.Millisecond)
		hangUp()
		hangUpInTransaction()
		hangUpOnFollower()
		if a, b := first().Text, patient().Text; a != "finished" || b != "finished" {
			t.Errorf("the replies to the clients that have stayed are %q and %q", a, b)
		}
		r.speedUp()
		if got := r.awaitCount("gone"); got != 0 {
			t.Errorf("%d calls have run after their clients had left", got)
		}
		r.expect("1", "GET", "other")
	})
}
