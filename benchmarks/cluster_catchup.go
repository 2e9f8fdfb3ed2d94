package main

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// catchupLoad is the client load while the third node joins, as a fraction of the peak throughput of two nodes.
const catchupLoad = 0.25

// maxJoinP99Ratio is the target for the client p99 during a join, relative to the p99 before it.
const maxJoinP99Ratio = 2

// mixClient alternates GET and SET on random keys.
type mixClient struct {
	caller failoverConn
	keys   int
	rng    *rand.Rand
	out    []byte
	value  [valueBytes]byte
}

func (m *mixClient) send(n int) error {
	key := keyOf(m.rng.IntN(m.keys))
	if n%2 == 0 {
		m.out = appendCommand(m.out[:0], []byte("GET"), key)
	} else {
		randomize(m.rng, m.value[:])
		m.out = appendCommand(m.out[:0], []byte("SET"), key, m.value[:])
	}
	_, err := m.caller.do(m.out, 1)
	return err
}

// startMix starts clients that send GET and SET at the given total rate.
func (b *bench) startMix(rate float64, keys int, addrs ...string) *pacedLoad {
	paceds := make([]*pacedClient, clients)
	for i := range paceds {
		m := &mixClient{caller: failoverConn{ctx: b.ctx, addrs: addrs}, keys: keys, rng: rand.New(rand.NewPCG(uint64(i), 5))}
		paceds[i] = &pacedClient{period: time.Duration(clients / rate * float64(time.Second)), send: m.send}
	}
	return startPaced(b.ctx, paceds)
}

// catchup measures how long an empty third node takes to join a loaded cluster of two, and the effect on client latency.
func (b *bench) catchup() error {
	c, err := b.startCluster(2, 1)
	if err != nil {
		return err
	}
	defer c.destroy()
	leader, err := c.leader()
	if err != nil {
		return err
	}
	n := b.sizes.manyKeys
	if err := b.fill(leader, n, keyOf, valueBytes); err != nil {
		return err
	}
	// A checkpoint lets the leader truncate its log, so the third node needs a snapshot.
	if err := leader.await(b.ctx, "SAVE\r\n", "+OK"); err != nil {
		return err
	}
	if err := c.awaitCaughtUp(); err != nil {
		return err
	}
	if err := b.awaitAllIdle(c.nodes...); err != nil {
		return err
	}
	full, err := b.runMix(leader, 0, b.sizes.mix/2)
	if err != nil {
		return err
	}
	rate := float64(len(full)) / (b.sizes.mix / 2).Seconds() * catchupLoad
	if err := b.awaitAllIdle(c.nodes...); err != nil {
		return err
	}

	load := b.startMix(rate, n, leader.addr(), c.nodes[1].addr())
	defer load.stop()
	time.Sleep(time.Second) // let the clients connect
	begun := time.Now()
	time.Sleep(b.sizes.mix)
	joining := time.Now()
	if _, err := c.addNode(); err != nil {
		return err
	}
	if err := c.awaitVoters(voters); err != nil {
		return err
	}
	joined := time.Now()
	time.Sleep(b.sizes.mix / 2)
	load.stop()

	events := load.events()
	before, _ := latencies(events, begun, joining)
	during, _ := latencies(events, joining, joined)
	afterwards, _ := latencies(events, joined, joined.Add(b.sizes.mix))
	_, failed := latencies(events, begun, joined.Add(b.sizes.mix))
	work := fmt.Sprintf("a third node with an empty disk joins two with %s keys under a mix of %s/s", number(float64(n)), number(rate))
	b.report.value(work+": until it votes", "s", joined.Sub(joining).Seconds(), 0, 0)
	b.report.value("client p99 during the join, relative to before", "times", percentile(during, 99)/percentile(before, 99), 0, maxJoinP99Ratio)
	b.report.wantZero("client errors during the join", failed)
	b.report.note("Client p99 was %.2f ms before the join, %.2f ms during it and %.2f ms with three voters; the maximums were %.0f, %.0f and %.0f ms.",
		percentile(before, 99), percentile(during, 99), percentile(afterwards, 99),
		percentile(before, 100), percentile(during, 100), percentile(afterwards, 100))
	if failed > 0 {
		b.report.note("The first error: %v", load.firstError())
	}
	return nil
}
