package transfer

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/psync"
)

// TestUnresponsiveMasterDoesNotBlockPauseOfOthers checks that CLIENT PAUSE and CLIENT UNPAUSE reach every master of the source even if
// one never replies, and that both steps report the timeout.
func TestUnresponsiveMasterDoesNotBlockPauseOfOthers(t *testing.T) {
	var hung, healthy *mock
	var pauseErr, unpauseErr error
	for limit := 100 * time.Millisecond; limit < time.Minute; limit *= 2 {
		hung = startMock(t, func(command string) string {
			if command == "PING" || command == "SELECT 0" {
				return "+OK\r\n"
			}
			return ""
		})
		healthy = startMock(t, func(string) string { return "+OK\r\n" })
		all := []pausedMaster{{conn: hung.dial(t)}, {conn: healthy.dial(t)}}
		pauseErr = (&Finish{}).pauseAndDrain(nil, all, time.Now().Add(limit))
		unpauseErr = callMasters(all, time.Now().Add(limit), "CLIENT", "UNPAUSE")
		if !strings.Contains(fmt.Sprint(pauseErr, unpauseErr), "write tcp") { // on a busy machine, the deadline can pass before a command is sent
			break
		}
	}
	if !errors.Is(pauseErr, os.ErrDeadlineExceeded) || !strings.Contains(pauseErr.Error(), hung.address) {
		t.Errorf("pause: got %v, want a timeout that names the hung master", pauseErr)
	}
	if !errors.Is(unpauseErr, os.ErrDeadlineExceeded) {
		t.Errorf("unpause: got %v, want a timeout", unpauseErr)
	}
	for _, m := range []*mock{hung, healthy} {
		for _, want := range []string{"PING", "SELECT 0", "CLIENT PAUSE 60000 WRITE", "CLIENT UNPAUSE"} {
			if got := <-m.heard; got != want {
				t.Errorf("the master received %q, want %q", got, want)
			}
		}
	}
}

// TestFinishThroughFollowerReachesLeader checks that finishing an import that REPLICAOF started sends REPLICAOF NO ONE to the leader,
// even if the user names a follower. If the leader refuses, the source is unpaused immediately.
func TestFinishThroughFollowerReachesLeader(t *testing.T) {
	bulk := func(text string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(text), text) }
	for _, c := range []struct {
		leader  string // the leader's reply to REPLICAOF NO ONE
		wantErr string // a substring of the error; empty for success
	}{{"+OK\r\n", ""}, {"-ERR the importer has not ended\r\n", "the importer has not ended"}} {
		source := startMock(t, func(command string) string {
			if command == "INFO replication" {
				return bulk("role:master\r\nmaster_repl_offset:7\r\n")
			}
			return "+OK\r\n"
		})
		stage := bulk((&psync.Stage{Source: "redis://" + source.address + WithinMark, Position: psync.Position{History: strings.Repeat("a", 40), Offset: 7}}).String())
		node := func(role func() string, noOneReply string) *mock {
			return startMock(t, func(command string) string {
				switch {
				case command == "CLUSTER SLOTS":
					return "-ERR This instance has cluster support disabled\r\n"
				case strings.HasPrefix(command, "IMPORT.GET"):
					return stage
				case command == "ROLE":
					return role()
				case command == "REPLICAOF NO ONE":
					return noOneReply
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
		paused, err := Finish{To: follower.address, Pause: true, From: source.address}.Run()
		if c.wantErr == "" && (err != nil || !paused) || c.wantErr != "" && (err == nil || !strings.Contains(err.Error(), c.wantErr) || paused) {
			t.Errorf("got paused=%t and the error %v", paused, err)
		}
		if !leader.heardOf("REPLICAOF NO ONE") || !source.heardOf("CLIENT PAUSE 60000 WRITE") {
			t.Error("the leader did not receive REPLICAOF NO ONE, or the source was not paused")
		}
		if source.heardOf("CLIENT UNPAUSE") != (c.wantErr != "") {
			t.Errorf("leader error %q: the source was unpaused: %v", c.wantErr, c.wantErr == "")
		}
	}
}

// heardOf reports whether the server has received command. It consumes the received commands up to that one.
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
