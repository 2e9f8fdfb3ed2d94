package main

import (
	"bufio"
	"cmp"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	idleMaxMemoryMB   = 307 // the default in a pod of 512 MiB
	idleBoundMB       = idleMaxMemoryMB*5/4 + 100
	idleFillValue     = 4000 // bytes
	idleRequest       = 8000 // bytes that each connection writes once
	maxFleetIdleCores = 0.1
)

// fleetIdle measures the memory and CPU time of a cluster with full memory and thousands of idle connections.
func (b *bench) fleetIdle() error {
	t := &fleetTarget{b: b, maxMemoryMB: idleMaxMemoryMB}
	defer t.destroy()
	if err := t.start("larder"); err != nil {
		return err
	}
	leader, err := t.cluster.leader()
	if err != nil {
		return err
	}
	if err := b.fill(leader, idleMaxMemoryMB*1e6/idleFillValue, keyOf, idleFillValue); err != nil {
		return err
	}
	at, count := slices.Index(t.servers, leader), b.sizes.workers*9/10
	for _, kind := range []struct {
		name   string
		secure bool
		addrs  []string
	}{
		{"plain connections to the leader", false, []string{leader.addr()}},
		{"TLS connections to the leader", true, t.tlsAddrs[at : at+1]},
		{"TLS connections to the followers", true, slices.Delete(slices.Clone(t.tlsAddrs), at, at+1)},
	} {
		conns, err := t.openIdle(count, kind.secure, kind.addrs)
		if err == nil {
			err = t.reportIdle(fmt.Sprintf("%d idle %s", count, kind.name))
		}
		for _, c := range slices.DeleteFunc(conns, func(c net.Conn) bool { return c == nil }) {
			_ = c.Close()
		}
		if err != nil {
			return fmt.Errorf("%s: %w; %s", kind.name, err, t.cluster.logs())
		}
	}
	return nil
}

// openIdle opens connections that write one value each. The caller closes them, also after an error.
func (t *fleetTarget) openIdle(count int, secure bool, addrs []string) ([]net.Conn, error) {
	dial := new(net.Dialer).DialContext
	if secure {
		dial = (&tls.Dialer{Config: t.trust}).DialContext
	}
	conns, errs, value := make([]net.Conn, count), make([]error, 8), strings.Repeat("v", idleRequest)
	var workers sync.WaitGroup
	for w := range errs {
		workers.Go(func() {
			for i := w; i < count && errs[w] == nil; i += len(errs) {
				if conns[i], errs[w] = dial(t.b.ctx, "tcp", addrs[i%len(addrs)]); errs[w] == nil {
					_ = conns[i].SetDeadline(time.Now().Add(clusterTimeout)) // fails only if the request does
					errs[w] = (&respConn{conns[i], bufio.NewReaderSize(conns[i], 256)}).do("SET", "page", value)
				}
			}
		})
	}
	workers.Wait()
	return conns, cmp.Or(errs...)
}

// reportIdle reports the highest peak RSS of the nodes since their start, and the highest CPU use after a pause.
func (t *fleetTarget) reportIdle(work string) error {
	b, length := t.b, t.b.sizes.seconds
	if err := b.sleep(length); err != nil {
		return err
	}
	before := make([]time.Duration, len(t.servers))
	for i, s := range t.servers {
		before[i], _ = s.cpuTime() // the next call reports a failure
	}
	if err := b.sleep(length); err != nil {
		return err
	}
	var cores, peakMB float64
	for i, s := range t.servers {
		used, err := s.cpuTime()
		if err != nil {
			return err
		}
		text, err := s.proc("status", "VmHWM")
		if err != nil {
			return err
		}
		var kib float64
		if _, err := fmt.Sscan(text, &kib); err != nil {
			return err
		}
		cores, peakMB = max(cores, (used-before[i]).Seconds()/length.Seconds()), max(peakMB, kib/1024)
	}
	b.report.value(work+": peak RSS of a node so far", "MiB", peakMB, 0, idleBoundMB)
	b.report.value(work+": CPU use of the busiest node", "cores", cores, 0, maxFleetIdleCores)
	return nil
}
