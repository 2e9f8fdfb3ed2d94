package history

import (
	"fmt"
	"net"
	"strings"
	"time"
)

const (
	// minOvertakingWrites is how many writes of another client, one after another, show that a node could have answered an
	// operation. Unlike a duration, that also holds on a starved machine.
	minOvertakingWrites = 25
	describeTimeout     = time.Second
)

// describeSessions returns what the sessions of an open connection are waiting for, on its node and on the leader.
func (h *History) describeSessions(system System, conn Conn) string {
	socket, ok := conn.(interface{ LocalAddr() net.Addr })
	if !ok {
		return ""
	}
	var lines []string
	for node := range system.NodeCount() {
		if !h.isResponsive(node) {
			continue
		}
		if text := describeSession(system, node, socket.LocalAddr()); text != "" {
			lines = append(lines, nodeName(node)+": "+text)
		}
	}
	return strings.Join(lines, "\n")
}

func describeSession(system System, node int, client net.Addr) string {
	conn, err := system.Dial(node)
	if err != nil {
		return err.Error()
	}
	defer func() { _ = conn.Close() }()
	replies, err := conn.Do(describeTimeout, []string{"DEBUG", "LARDER-SESSION", client.String()})
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(replies[0].Text)
}

// checkAnswered reports the operations that have timed out on a healthy node, while that was serving other clients.
func checkAnswered(ops []*Op, t timeline, tally Tally) (violations []string) {
	for _, o := range ops {
		c := t.during(o.Call, o.Return, o.Node)
		s := standingUnder(c, mayLoseLinks|skipping, leaderChange)
		if s == checked && o.unanswered && overtakingWrites(o, ops) < minOvertakingWrites {
			s = exempt
		}
		if tally.count("answers", s) && o.unanswered {
			violations = append(violations, fmt.Sprintf("%s: %s has not answered from %v to %v: %v\n%s", o.Key, nodeName(o.Node), o.Call, o.Return, o, o.Sessions))
		}
	}
	return violations
}

// overtakingWrites returns the most writes that one client has completed on an operation's node during that operation.
func overtakingWrites(slow *Op, ops []*Op) (most int) {
	byClient := map[int]int{}
	for _, o := range ops {
		concurrent := o.Node == slow.Node && o.Call > slow.Call && o.Return < slow.Return
		if concurrent && o.Outcome == OK && !readOnlyOps[o.Name] {
			byClient[o.Client]++
			most = max(most, byClient[o.Client])
		}
	}
	return most
}
