package simulation

import (
	"io"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/server/recovery"
)

// TestRecoveryOfAShardThatAwaitsAVerdict loses a quorum during a long script. The survivor's script then waits for a verdict that
// only the recovery can bring, and must hold up neither that nor the node's other shard.
func TestRecoveryOfAShardThatAwaitsAVerdict(t *testing.T) {
	long.Costly(t, "runs a long script on five nodes")
	simulate(t, func(t *testing.T) {
		o := &outageTest{region: newRegion(t, 5, 2, patient...)}
		o.longCommands = true
		o.start()
		o.fill("key", 30)
		key, leader := "{"+o.keys[1][0]+"}rounds", o.voters(1)[0]
		lost := o.voters(1)[1:]
		o.appoint(1, leader)
		leader.prolongCommands(time.Hour)
		o.send(leader, runRounds(key, longRounds+20))
		time.Sleep(time.Second)
		_, alive := o.split(lost...)
		o.lose(lost...)
		o.speedUp()
		time.Sleep(10 * time.Second)

		stop := o.keepWriting(alive)
		defer stop()
		o.recover(status.RecoverRequest{All: true})
		o.expectKeys()
		count, err := o.clientOf(o.running()[0]).retry("GET", key)
		check(t, err)
		if count.Text != "120" {
			t.Errorf("the script has run %s rounds, want all 120", count.Text)
		}
	})
}

// TestAbandonedScriptInterruptsALongRead makes a former leader undo a script while it sends an RDB file to a slow client. The
// node must neither exit because of that, nor wait for the client.
func TestAbandonedScriptInterruptsALongRead(t *testing.T) {
	long.Costly(t, "runs a long script on three replicas")
	simulate(t, func(t *testing.T) {
		r := newScriptRegion(t, 3)
		leader := r.leader()
		random, value := rand.NewChaCha8([32]byte{}), make([]byte, defaultSendWindow/2)
		for i := range 16 { // more than the buffers hold, even if it is compressed
			_, _ = random.Read(value) // it never fails
			r.mustDo("SET", strconv.Itoa(i), string(value))
		}
		conn, err := r.clients.DialContext(t.Context(), "tcp", leader.addr(clientPort))
		check(t, err)
		defer conn.Close()
		_, err = io.WriteString(conn, "SYNC\r\n")
		check(t, err)
		time.Sleep(time.Second)

		r.slowDown()
		r.send(leader, runRounds("rounds", endlessRounds))
		time.Sleep(timeToBeLong + 2*time.Second)
		undo := r.setLinks(LinkState{Cut: true}, r.links(leader.index, r.others(leader), true, true)...)
		r.awaitNextLeader(leader)
		r.lowerLimit()
		r.eventuallyOn(r.leaderOtherThan(leader), "SET", "after", "1")
		undo()
		r.await("the former leader abandons the script", func() bool { return strings.Contains(leader.output.String(), "given up a long script") })
		time.Sleep(25 * time.Second) // longer than raftfsm.Timeouts.Drain
		if leader.process.hasExited.Load() {
			t.Fatal("the former leader has exited")
		}
		if !strings.Contains(leader.output.String(), "interrupting long reads") {
			t.Fatal("the former leader has not interrupted the transfer")
		}
		check(t, awaitSameData(r.Members))
	})
}

func TestOfflineRecoveryStopsAScript(t *testing.T) {
	long.Costly(t, "runs a long script")
	simulate(t, func(t *testing.T) {
		r := newScriptRegion(t, 1)
		n := r.Members[0]
		r.slowDown()
		r.send(n, runRounds("rounds", endlessRounds))
		time.Sleep(time.Second)
		n.Kill()
		r.speedUp()
		directives := n.extraArgs
		n.extraArgs = append([]string{"--script-max-steps", "1000000"}, directives...)
		_, err := n.recoverOffline(recovery.RecoverOptions{Clone: true})
		check(t, err)
		n.extraArgs = directives
		r.start()
		if got := r.awaitCount("rounds"); got != 0 {
			t.Errorf("%d rounds of the script count, want none", got)
		}
	})
}
