package simulation

import (
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

const burstInterval = 50 * time.Millisecond

func newSharedClients(system history.System) *history.SharedConnections {
	return &history.SharedConnections{System: system, History: history.New(), Seed: 1, Timeout: sharedTimeout, Interval: burstInterval}
}

// runSharedConnections runs the clients during a scenario, and returns their violations.
func (r *region) runSharedConnections(s *history.SharedConnections, scenario func()) error {
	check(r.t, s.Setup(recoveryTimeout))
	stopWatching := s.History.Watch(r.Cluster)
	stop := make(chan struct{})
	go func() {
		defer close(stop)
		scenario()
	}()
	s.Run(stop)
	stopWatching()
	check(r.t, s.ReadAll(recoveryTimeout))
	for _, anomaly := range s.History.Anomalies() {
		r.t.Error(anomaly)
	}
	tally, err := s.Check()
	r.t.Log(tally)
	return err
}

func TestSharedConnectionsKeepTheirOrder(t *testing.T) {
	inBothReadModes(t, func(t *testing.T, leases, _ string) {
		r, _, _ := startReaders(t, "--follower-leases", leases)
		s := newSharedClients(r.Cluster)
		check(t, r.runSharedConnections(s, func() { time.Sleep(long.Or[time.Duration](1000, 60) * burstInterval) }))
		for kind, count := range s.Coverage() {
			if count == 0 {
				t.Errorf("no %s has succeeded", kind)
			}
		}
	})
}

// Two nodes take turns at leading. Each change begins during a burst.
func TestSharedConnectionsThroughChangesOfLeaders(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, leader, survivor := startReaders(t, "--replace-after", "0")
		other := r.Members[(survivor.index+1)%3]
		s := newSharedClients(r.Cluster)
		s.Deep, s.Interval = true, 4*burstInterval
		rng := newRand(1, "changes of leaders")
		change := func(impact history.Impact, current, next *Node) {
			control, err := r.Dial(current.index)
			if err != nil {
				t.Error(err)
				return
			}
			defer control.Close()
			time.Sleep(4*s.Interval - s.History.Now()%s.Interval)
			// Long reads take no simulated time, so a slow link lets the next leader's log overtake their replies.
			defer r.setLinks(LinkState{Delay: 100 * time.Millisecond}, [2]string{current.ip, survivor.ip})()
			time.Sleep(5*time.Millisecond + randomDuration(rng, 15*time.Millisecond))
			from := s.History.Now()
			if impact == history.StopsNodes {
				next.Kill()
				next.Start()
			} else {
				_, _ = control.Do(commandTimeout, []string{"FAILOVER", "TO", next.host(), strconv.Itoa(clientPort)}) // makeLeader retries
			}
			if !r.makeLeader(next, recoveryTimeout) {
				t.Errorf("%s does not become the leader", next.name())
			}
			s.History.AddEvent(history.Event{From: from, To: s.History.Now(), Impact: impact})
		}
		err := r.runSharedConnections(s, func() {
			for range long.Or(10, 3) {
				change(history.HandsOver, leader, other)
				change(history.HandsOver, other, leader)
				change(history.StopsNodes, leader, leader)
			}
			time.Sleep(3 * time.Second) // for messages from the log
		})
		check(t, errors.Join(err, s.CheckNoErrors(survivor.index)))
	})
}

// A pause of the clients is no fault that the checker knows, so it stands in for a hang.
func TestUnansweredRequestIsReportedWithItsWait(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, leader, _ := startReaders(t)
		s := newSharedClients(r.Cluster)
		s.Timeout = time.Second
		err := r.runSharedConnections(s, func() {
			time.Sleep(2 * burstInterval)
			_, _ = leader.Command("CLIENT", "PAUSE", "2000", "WRITE") // after an error, no request hangs
			time.Sleep(4 * burstInterval)
		})
		if want := leader.name() + ": wait=pause"; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want %q in it", err, want)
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
		err := r.runSharedConnections(newSharedClients(pooledCluster{r.Cluster}), func() { time.Sleep(20 * burstInterval) })
		if err == nil || !strings.Contains(err.Error(), "must precede") && !strings.Contains(err.Error(), "before that of") {
			t.Errorf("got the error %v, want a violation of the order", err)
		}
	})
}
