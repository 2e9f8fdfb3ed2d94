package transfer

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/psync"
)

// TestHungMaster: a master that does not answer keeps neither the pause nor its end from the others.
func TestHungMaster(t *testing.T) {
	var hung, well *mock
	var paused, unpaused error
	for limit := 100 * time.Millisecond; limit < time.Minute; limit *= 2 {
		hung = startMock(t, func(command string) string {
			if command == "PING" {
				return "+PONG\r\n"
			}
			return ""
		})
		well = startMock(t, func(string) string { return "+OK\r\n" })
		all := []pausedMaster{{conn: hung.dial(t)}, {conn: well.dial(t)}}
		paused = (&Finish{}).pauseAndDrain(nil, all, time.Now().Add(limit))
		unpaused = callMasters(all, time.Now().Add(limit), "CLIENT", "UNPAUSE")
		if !strings.Contains(fmt.Sprint(paused, unpaused), "write tcp") { // on a busy machine the time may be over before a command is sent
			break
		}
	}
	if !errors.Is(paused, os.ErrDeadlineExceeded) || !strings.Contains(paused.Error(), hung.address) {
		t.Errorf("the pause: %v", paused)
	}
	if !errors.Is(unpaused, os.ErrDeadlineExceeded) {
		t.Errorf("its end: %v", unpaused)
	}
	for _, m := range []*mock{hung, well} {
		for _, want := range []string{"PING", "CLIENT PAUSE 60000 WRITE", "CLIENT UNPAUSE"} {
			if got := <-m.heard; got != want {
				t.Errorf("%q, not %q", got, want)
			}
		}
	}
}

// TestFinishAtAFollower: after REPLICAOF the server's leader ends the import, whichever node is named. If it does not, the source takes writes
// again at once.
func TestFinishAtAFollower(t *testing.T) {
	bulk := func(text string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(text), text) }
	for _, c := range []struct {
		leader string // its answer to REPLICAOF NO ONE
		wrong  string // in the error; empty: none
	}{{"+OK\r\n", ""}, {"-ERR the importer has not ended\r\n", "the importer has not ended"}} {
		source := startMock(t, func(command string) string {
			if command == "INFO replication" {
				return bulk("role:master\r\nmaster_repl_offset:7\r\n")
			}
			return "+OK\r\n"
		})
		stage := bulk((&Stage{Source: "redis://" + source.address + WithinMark, Position: psync.Position{History: strings.Repeat("a", 40), Offset: 7}}).String())
		node := func(role func() string, takes string) *mock {
			return startMock(t, func(command string) string {
				switch {
				case command == "CLUSTER SLOTS":
					return "-ERR This instance has cluster support disabled\r\n"
				case strings.HasPrefix(command, "IMPORT.GET"):
					return stage
				case command == "ROLE":
					return role()
				case command == "REPLICAOF NO ONE":
					return takes
				}
				return "+OK\r\n"
			})
		}
		slaveOf := func(address string) string {
			host, port, _ := net.SplitHostPort(address)
			return "*5\r\n$5\r\nslave\r\n" + bulk(host) + ":" + port + "\r\n" + bulk("connected") + ":7\r\n"
		}
		leader := node(func() string { return slaveOf(source.address) }, c.leader)
		follower := node(func() string { return slaveOf(leader.address) }, "-ERR this node is a follower: ask the leader\r\n")
		until, err := Finish{To: follower.address, Pause: true, From: source.address}.Run()
		if c.wrong == "" && (err != nil || until.IsZero()) || c.wrong != "" && (err == nil || !strings.Contains(err.Error(), c.wrong) || !until.IsZero()) {
			t.Errorf("until %v: %v", until, err)
		}
		if !leader.heardOf("REPLICAOF NO ONE") || !source.heardOf("CLIENT PAUSE 60000 WRITE") {
			t.Error("the leader was not asked, or the source not paused")
		}
		if source.heardOf("CLIENT UNPAUSE") != (c.wrong != "") {
			t.Errorf("%q: the source takes writes again: %v", c.wrong, c.wrong == "")
		}
	}
}

// heardOf says whether the server was told a command that has not been looked for, and forgets those before it.
func (m *mock) heardOf(command string) bool {
	for {
		select {
		case got := <-m.heard:
			if got == command {
				return true
			}
		default:
			return false
		}
	}
}
