package session

import (
	"bytes"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/replyio"
	"github.com/larder-db/larder/server/session/internal/uplink"
)

// With several shards and without cluster mode, no node sees all commands. Each node then shows only those of its own clients, and
// a monitor also runs MONITOR on all other nodes. It misses the commands of a node that it cannot reach.

// remoteMonitor is the MONITOR of a client on another node. It implements uplink.User.
type remoteMonitor struct {
	session  *session
	link     *uplink.Uplink // nil once it is lost
	dialedAt time.Time
	partial  []byte // the beginning of a line
}

// remoteMonitors has those of one client, by node.
type remoteMonitors map[metadata.NodeID]*remoteMonitor

// poll connects a monitor to the nodes that it needs, and disconnects it from others.
func (list remoteMonitors) poll(s *session) {
	rt, now := s.host.Node.Routing.Load(), s.loop.transport.Now()
	wanted := s.listener.IsMonitor && s.forwards() && rt.Sharded()
	for id, x := range list {
		if !wanted || x.link == nil && now.Sub(x.dialedAt) >= relayRetryDelay {
			x.UplinkLost(nil)
			delete(list, id)
		}
	}
	if !wanted {
		return
	}
	for _, n := range rt.View.Metadata.Nodes {
		if list[n.ID] == nil && n.State != metadata.NodeGone && string(n.ID) != s.host.Forwarding.self {
			x := &remoteMonitor{session: s, dialedAt: now}
			list[n.ID], x.link = x, s.loop.uplinks.Open(string(n.ID), x)
		}
	}
}

func (x *remoteMonitor) UplinkConnected() {
	x.link.Send(replyio.AppendCommand(replyio.AppendCommand(nil, x.session.introduce(x.session.caller(), 0)...), [][]byte{[]byte("MONITOR")}...))
}

func (x *remoteMonitor) UplinkReceived(b []byte, ends []int) {
	if len(ends) > 0 {
		end := ends[len(ends)-1]
		for line := range bytes.Lines(append(x.partial, b[:end]...)) {
			if line[0] == '+' && string(line) != "+OK\r\n" {
				x.session.sendMonitorLines(line, false)
			}
		}
		x.partial, b = nil, b[end:]
	}
	x.partial = append(x.partial, b...)
	x.link.ResumeReading()
}

func (x *remoteMonitor) UplinkLost(error) {
	if x.link != nil {
		x.link.Close()
		x.link = nil
	}
}
