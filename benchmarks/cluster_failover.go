package main

import (
	"bufio"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	failoverWriters = 12
	failoverPeriod  = 10 * time.Millisecond // between the requests of one writer
	betweenKills    = time.Second           // with all three nodes under load

	maxMedianFailover = 1.0 // Targets for the seconds from a kill to the next acknowledged write.
	maxWorstFailover  = 2.5
)

// writer writes each key only once, so that every acknowledged write can be verified.
type writer struct {
	id        int
	caller    failoverConn
	resetNode atomic.Bool // reconnect to the initial node
	sent      int
	acked     []int
	out       []byte
}

func writtenKey(id, n int) []byte { return fmt.Appendf(nil, "written:%d:%d", id, n) }

func (w *writer) send(n int) error {
	if w.resetNode.CompareAndSwap(true, false) {
		w.caller.switchTo(w.id % len(w.caller.addrs))
	}
	w.out = appendCommand(w.out[:0], []byte("SET"), writtenKey(w.id, n), strconv.AppendInt(nil, int64(n), 10))
	w.sent++
	_, err := w.caller.do(w.out, 1)
	if err == nil {
		w.acked = append(w.acked, n)
	}
	return err
}

// leaderFault is a way in which the failover benchmark stops the leader.
type leaderFault struct {
	name       string
	count      int
	freezes    bool // the process is stopped, and its connections stay open
	directives []string
}

// failover measures each fault on a cluster of its own.
func (b *bench) failover() error {
	for _, fault := range []leaderFault{
		{name: "killed -9", count: b.sizes.kills},
		{name: "frozen", count: b.sizes.kills / 3, freezes: true},
		{name: "killed -9 with follower leases", count: b.sizes.kills / 3, directives: []string{"--follower-leases", "yes"}},
	} {
		if err := b.measureFailovers(fault); err != nil {
			return fmt.Errorf("leader %s: %w", fault.name, err)
		}
	}
	return nil
}

// measureFailovers repeatedly stops the leader while clients write through all nodes. It measures the outages, and verifies every
// acknowledged write.
func (b *bench) measureFailovers(fault leaderFault) error {
	c, err := b.startCluster(voters, voters, fault.directives...)
	if err != nil {
		return err
	}
	defer c.destroy()
	writers, load := c.startWriters()
	defer load.stop()
	var outages, everyone []float64
	for i := range fault.count {
		for _, w := range writers {
			w.resetNode.Store(true) // otherwise all writers end up on one node
		}
		select {
		case <-b.ctx.Done():
			return b.ctx.Err()
		case <-time.After(betweenKills):
		}
		outage, all, err := c.stopLeader(fault, load)
		if err != nil {
			return fmt.Errorf("fault %d: %w", i+1, err)
		}
		outages, everyone = append(outages, outage.Seconds()), append(everyone, all.Seconds())
	}
	load.stop()

	acked, sent, lost := 0, 0, []string(nil)
	for _, w := range writers {
		w.caller.close()
		missing, err := missingWrites(c.nodes[0].addr(), w.id, w.acked)
		if err != nil {
			return fmt.Errorf("verify acknowledged writes: %w; %s", err, c.logs())
		}
		acked, sent, lost = acked+len(w.acked), sent+w.sent, append(lost, missing...)
	}
	work := fmt.Sprintf("leader %s, %d times: until the next acknowledged write", fault.name, len(outages))
	b.report.value(work+", median", "s", median(outages), 0, maxMedianFailover)
	b.report.value(work+", worst", "s", maxOf(outages), 0, maxWorstFailover)
	b.report.value("until every writer resumes, median", "s", median(everyone), 0, 0)
	b.report.value("until every writer resumes, worst", "s", maxOf(everyone), 0, 0)
	b.report.wantZero("acknowledged writes lost", len(lost))
	b.report.note("Leader %s: %s writes were sent and %s acknowledged, by %d writers on three nodes.",
		fault.name, number(float64(sent)), number(float64(acked)), failoverWriters)
	if len(lost) > 0 {
		b.report.note("Lost: %v", lost[:min(len(lost), 20)])
	}
	return nil
}

// startWriters starts writers that are spread evenly over the nodes.
func (c *cluster) startWriters() ([]*writer, *closedLoop) {
	writers, clients := make([]*writer, failoverWriters), make([]*loopClient, failoverWriters)
	for i := range writers {
		w := &writer{id: i, caller: failoverConn{ctx: c.b.ctx, addrs: c.addrs(), current: i % len(c.nodes)}}
		writers[i], clients[i] = w, &loopClient{period: failoverPeriod, pacing: skipping, send: w.send}
	}
	return writers, startLoop(c.b.ctx, clients)
}

// stopLeader stops the leader, and returns the times until the first writer and until all writers have a write acknowledged. It then
// restarts the node and waits for it to catch up.
func (c *cluster) stopLeader(fault leaderFault, load *closedLoop) (first, all time.Duration, err error) {
	leader, err := c.leader()
	if err != nil {
		return 0, 0, err
	}
	before := time.Now()
	if !fault.freezes {
		leader.kill()
	} else if err := c.freeze(leader); err != nil {
		return 0, 0, err
	}
	gone := time.Now()
	err = c.b.poll(clusterTimeout, 5*time.Millisecond, func() (bool, error) {
		first, all = 0, 0
		for _, p := range load.clients {
			done, ok := firstSuccessAfter(p.events(), gone)
			if !ok {
				return false, nil
			}
			if took := done.Sub(before); first == 0 || took < first {
				first = took
			}
			all = max(all, done.Sub(before))
		}
		return true, nil
	})
	if err != nil {
		return 0, 0, fmt.Errorf("the writers did not resume: %w; the first failure was %w; %s", err, load.firstError(), c.logs())
	}
	leader.kill() // if it is frozen
	if err := leader.launch(); err != nil {
		return 0, 0, err
	}
	if err := leader.await(c.b.ctx, "PING\r\n", "+PONG"); err != nil {
		return 0, 0, err
	}
	return first, all, c.awaitCaughtUp()
}

// freeze stops a node's process, and waits until the signal has taken effect.
func (c *cluster) freeze(node *server) error {
	if err := node.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	return c.b.poll(clusterTimeout, time.Millisecond, func() (bool, error) {
		state, err := node.proc("status", "State")
		return strings.HasPrefix(state, "T"), err
	})
}

// missingWrites returns a writer's acknowledged keys that are missing or have a wrong value.
func missingWrites(addr string, id int, acked []int) (missing []string, err error) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		return nil, err
	}
	in := bufio.NewReader(conn)
	var out, reply []byte
	for at := 0; at < len(acked); at += fillDepth {
		batch := acked[at:min(at+fillDepth, len(acked))]
		out = out[:0]
		for _, n := range batch {
			out = appendCommand(out, []byte("GET"), writtenKey(id, n))
		}
		if _, err := conn.Write(out); err != nil {
			return nil, err
		}
		for _, n := range batch {
			if reply, err = readReply(in, reply[:0]); err != nil {
				return nil, err
			}
			if reply[0] == '-' {
				return nil, fmt.Errorf("unexpected reply %.80q", reply)
			}
			text := strconv.Itoa(n)
			if string(reply) != fmt.Sprintf("$%d\r\n%s\r\n", len(text), text) {
				missing = append(missing, string(writtenKey(id, n)))
			}
		}
	}
	return missing, nil
}

func maxOf(values []float64) (result float64) {
	for _, v := range values {
		result = max(result, v)
	}
	return result
}
