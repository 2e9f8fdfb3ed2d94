package main

import (
	"bufio"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync"
	"time"
)

// The peak consists of MGETs on a fixed schedule. Their clients share a pool of connections, and close one when its request times out.
const (
	peakDiskReads     = 1000 // per second
	peakRequestKeys   = 10
	peakClientTimeout = 3 * time.Second
	peakLoad          = 2   // over the disk's capacity
	calmLoad          = 0.3 // likewise, after the peak

	// Latency is normal again when all requests of normalPeriod take at most normalLatency.
	normalLatency = 100 * time.Millisecond
	normalPeriod  = 2 * time.Second
	maxRecovery   = 90 * time.Second
)

// recoveryAfterPeak measures the time until cold reads are fast again, after they have overloaded the disk.
func (b *bench) recoveryAfterPeak() error {
	return b.withColdData(coldSetup{nodes: 1}, func(c *coldServers) error {
		if _, err := c.runWorkload(coldWorkload{command: "GET string:#"}); err != nil { // loads the tables' indexes, and starts direct reads
			return err
		}
		if err := c.setProfile(diskProfile{networkVolume.delayMicros, peakDiskReads}); err != nil {
			return err
		}
		var seconds []float64
		for range b.rounds {
			took, err := (&impatientClients{coldServers: c}).runPeak()
			if err != nil {
				return err
			}
			seconds = append(seconds, took.Seconds())
		}
		b.report.valueOfRounds(fmt.Sprintf("time to normal latency after %v at twice the disk's capacity", b.netDiskOptions.peak), "s", seconds, nil, maxDiskRecoverySeconds)
		return nil
	})
}

// impatientClients sends the requests of one peak, and of the calm after it.
type impatientClients struct {
	*coldServers
	requests sync.WaitGroup

	mu struct {
		sync.Mutex
		idle     []*respConn
		lastSlow time.Time // when the latest request was sent that has exceeded normalLatency
		sent     int
		timeouts int
		err      error
	}
}

// runPeak returns the time from the end of the peak until the last slow request was sent.
func (p *impatientClients) runPeak() (time.Duration, error) {
	peakEnd := time.Now().Add(p.netDiskOptions.peak)
	p.send(peakLoad, func() bool { return time.Now().After(peakEnd) })
	p.send(calmLoad, func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return min(time.Since(p.mu.lastSlow), time.Since(peakEnd)) > normalPeriod+normalLatency || time.Since(peakEnd) > maxRecovery
	})
	p.requests.Wait()
	for _, conn := range p.mu.idle {
		_ = conn.Close()
	}
	fmt.Fprintf(os.Stderr, "peak: %d of %d requests have timed out\n", p.mu.timeouts, p.mu.sent)
	return max(p.mu.lastSlow.Sub(peakEnd), 0), errors.Join(p.mu.err, p.ctx.Err())
}

// send starts requests at a multiple of the disk's capacity, until done returns true.
func (p *impatientClients) send(load float64, done func() bool) {
	random := rand.New(rand.NewPCG(rand.Uint64(), 0))
	t := newTemplate("MGET"+strings.Repeat(" string:#", peakRequestKeys), 0, random)
	interval := time.Duration(float64(time.Second) * peakRequestKeys / (load * peakDiskReads))
	for next := time.Now(); !done() && p.ctx.Err() == nil; next = next.Add(interval) {
		time.Sleep(time.Until(next))
		request := t.appendRequest(nil, random, func() int { return random.IntN(p.netDiskOptions.keys) })
		p.requests.Go(func() { p.exchange(request) })
	}
}

func (p *impatientClients) exchange(request []byte) {
	sent := time.Now()
	slow := time.AfterFunc(normalLatency, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.mu.lastSlow = sent
	})
	defer slow.Stop()
	conn, err := p.takeConn()
	if err == nil {
		_ = conn.SetDeadline(sent.Add(peakClientTimeout)) // the write would fail too
		if err = conn.exchange(request, 1); err != nil {
			_ = conn.Close()
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch p.mu.sent++; {
	case err == nil:
		p.mu.idle = append(p.mu.idle, conn)
	case errors.Is(err, os.ErrDeadlineExceeded):
		p.mu.timeouts++
	default:
		p.mu.err = err
	}
}

func (p *impatientClients) takeConn() (*respConn, error) {
	p.mu.Lock()
	if last := len(p.mu.idle) - 1; last >= 0 {
		defer p.mu.Unlock()
		conn := p.mu.idle[last]
		p.mu.idle = p.mu.idle[:last]
		return conn, nil
	}
	p.mu.Unlock()
	conn, err := net.Dial("tcp", p.nodes[0].addr())
	return &respConn{conn, bufio.NewReader(conn)}, err
}
