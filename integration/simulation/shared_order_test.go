package simulation

import (
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// runSharedConnections runs the clients for a number of bursts, and returns them with the first violation.
func runSharedConnections(t *testing.T, system history.System, bursts int) (*history.SharedConnections, error) {
	const interval = 50 * time.Millisecond
	h := history.New()
	s := &history.SharedConnections{System: system, History: h, Seed: 1, Timeout: clientTimeout, Interval: interval, OneShard: true}
	check(t, s.Setup(recoveryTimeout))
	stop := make(chan struct{})
	time.AfterFunc(time.Duration(bursts)*interval, func() { close(stop) })
	s.Run(stop)
	check(t, s.ReadAll(recoveryTimeout))
	for _, anomaly := range h.Anomalies() {
		t.Error(anomaly)
	}
	return s, s.Check()
}

func TestSharedConnectionsKeepTheirOrder(t *testing.T) {
	inBothReadModes(t, func(t *testing.T, leases, _ string) {
		r, _, _ := startReaders(t, "--follower-leases", leases)
		s, err := runSharedConnections(t, r.Cluster, long.Or(1000, 60))
		check(t, err)
		for kind, count := range s.Coverage() {
			if count == 0 {
				t.Errorf("no %s has succeeded", kind)
			}
		}
	})
}

// pooledCluster spreads the writes to each socket over two connections, and so keeps only the order of the replies.
type pooledCluster struct{ *Cluster }

func (c pooledCluster) Dial(node int) (history.Conn, error) {
	p := &pooledConn{pending: make(chan history.PipelinedConn, 1000)}
	for i := range p.conns {
		conn, err := c.Cluster.Dial((node + i) % len(c.Members))
		if err != nil {
			return nil, err
		}
		p.conns[i] = conn.(history.PipelinedConn)
	}
	p.Conn = p.conns[0]
	return p, nil
}

type pooledConn struct {
	history.Conn
	conns   [2]history.PipelinedConn
	sends   int
	pending chan history.PipelinedConn // the connection of each awaited reply
}

func (p *pooledConn) Send(timeout time.Duration, commands ...[]string) error {
	conn := p.conns[p.sends%2]
	p.sends++
	for range commands {
		p.pending <- conn
	}
	return conn.Send(timeout, commands...)
}

func (p *pooledConn) Receive() (nodes.Reply, error) {
	select {
	case conn := <-p.pending:
		return conn.Receive()
	default: // a message
		return p.conns[0].Receive()
	}
}

func (p *pooledConn) Close() error {
	_ = p.conns[1].Close()
	return p.conns[0].Close()
}

// Each command through a pool is linearizable, so only the order within connections can expose it.
func TestPoolDoesNotPassAsSharedConnection(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, _, _ := startReaders(t)
		_, err := runSharedConnections(t, pooledCluster{r.Cluster}, 20)
		if err == nil || !strings.Contains(err.Error(), "must precede") && !strings.Contains(err.Error(), "before that of") {
			t.Errorf("got the error %v, want a violation of the order", err)
		}
	})
}
