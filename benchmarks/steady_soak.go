package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"
)

// maxSoakDowntime is how long the killed node of a soak run stays down.
const maxSoakDowntime = 10 * time.Second

// soak runs a workload on three nodes. It kills the leader after a third of the time and restarts it, and takes a backup after two thirds.
func (s *steadySession) soak() error {
	c, err := s.startCluster(voters, voters, append(s.larderDirectives(), "--enable-protected-configs", "yes")...)
	if err != nil {
		return err
	}
	defer c.destroy()
	var leader atomic.Pointer[server]
	g := &generator{ctx: s.ctx, protocol: s.protocol(), findServer: func() (int, error) {
		found, err := c.leader()
		if err != nil {
			return 0, err
		}
		leader.Store(found)
		return found.port, nil
	}}
	defer g.close()
	if _, err := g.findServer(); err != nil {
		return err
	}
	t := s.traffic(s.options, g.protocol, s.dataBytes())
	if err := s.prefill(g, t, leader.Load()); err != nil {
		return err
	}
	if err := s.awaitAllIdleFor(clusterTimeout, c.nodes...); err != nil { // followers finish the prefill after the leader
		return err
	}

	m := &sampler{session: s, servers: c.nodes, target: leader.Load}
	m.sample()
	faults := soakFaults{session: s, leader: leader.Load, began: time.Now()}
	stop := every(5*samplePeriod, func() { m.sample(); faults.injectDue() })
	r, err := g.run(phase{rate: s.options.rate, next: t.next, answered: t.answered,
		finished: func(elapsed time.Duration) bool { return elapsed >= s.options.soak }})
	stop()
	faults.backup.Wait()
	if err != nil {
		return fmt.Errorf("%w; %s", err, c.logs())
	}
	s.addResults(t, r, m)
	s.add("backup, s", faults.backupTime.Seconds(), goal{})
	if err := errors.Join(s.writePlot(t, r, m.samples, faults.events), faults.restartErr, faults.backupErr); err != nil {
		return fmt.Errorf("%w; %s", err, c.logs())
	}
	return c.awaitCaughtUp()
}

// soakFaults is the schedule of a soak run's events.
type soakFaults struct {
	session *steadySession
	leader  func() *server
	began   time.Time

	events     []plotEvent // that have happened
	killed     *server
	restartErr error

	backup     sync.WaitGroup
	backupTime time.Duration
	backupErr  error
}

// injectDue starts the next event if its time has come. It runs on the sampler's goroutine, because a restart replaces server.cmd.
func (f *soakFaults) injectDue() {
	s, length := f.session, f.session.options.soak
	schedule := []struct {
		at    time.Duration
		label string
		start func()
	}{
		{length / 3, "leader killed", func() { f.killed = f.leader(); f.killed.kill() }},
		{length/3 + min(length/6, maxSoakDowntime), "restarted", func() { f.restartErr = f.killed.launch() }},
		{2 * length / 3, "backup", func() {
			f.backup.Go(func() {
				location := filepath.Join(s.dir, "soak-backup")
				f.backupTime, f.backupErr = s.runLarder("backup", "now", "--addr", f.leader().addr(), "--to", location)
				f.backupErr = cmp.Or(f.backupErr, os.RemoveAll(location))
			})
		}},
	}
	if next := len(f.events); next < len(schedule) && time.Since(f.began) >= schedule[next].at {
		f.events = append(f.events, plotEvent{time.Since(f.began).Seconds(), schedule[next].label})
		schedule[next].start()
	}
}
