package main

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// After the workloads, the servers with the middle amount of memory take sustained overwrites, overwrites on a limited disk, and crashes.

const (
	limitedIOPS = 3000 // reads per second, and as many writes: a basic cloud volume

	// Targets.
	minLimitedOverKvrocks = 0.6
	maxFirstWriteSeconds  = 1.5
)

// churnRun is an element of -scale-runs that measures those servers.
type churnRun struct {
	name    string
	measure func(*scaleSession, []*scaleServer) error
}

var churnRuns = []churnRun{
	{"sustained", (*scaleSession).measureSustained},
	{"limited", (*scaleSession).measureLimited},
	{"restart", (*scaleSession).measureRestarts},
}

// selectedChurnRuns returns the elements of churnRuns that -scale-runs names.
func (o *scaleOptions) selectedChurnRuns() []churnRun {
	return slices.DeleteFunc(slices.Clone(churnRuns), func(r churnRun) bool { return !listHas(o.runs, r.name) })
}

// measureChurn runs the selected elements of churnRuns. The servers are suspended before and afterwards.
func (s *scaleSession) measureChurn(servers []*scaleServer) error {
	memoryMB := s.scaleOptions.usualDataSet().memoryMB
	servers = slices.DeleteFunc(slices.Clone(servers), func(d *scaleServer) bool { return d.set.memoryMB != memoryMB })
	for _, r := range s.scaleOptions.selectedChurnRuns() {
		if err := r.measure(s, servers); err != nil {
			return fmt.Errorf("%s: %w", r.name, err)
		}
	}
	return nil
}

// measureSustained overwrites as many keys as there are, without a pause, so that the rate includes the compactions.
func (s *scaleSession) measureSustained(servers []*scaleServer) error {
	w := workload{writeShare: 1, requests: s.scaleOptions.keys}
	return s.compareRates("sustained overwrites, once", w, 1, servers, minWritesOverKvrocks)
}

// measureLimited overwrites keys while the disk serves limitedIOPS.
func (s *scaleSession) measureLimited(servers []*scaleServer) (err error) {
	if !s.diskOptions.cgroups {
		s.report.note("The limited disk is skipped: it needs cgroups.")
		return nil
	}
	for _, d := range servers {
		if err := d.limitIOPS(limitedIOPS); err != nil {
			return fmt.Errorf("cannot limit the disk of %s, which must be a block device; -scale-runs can leave this run out: %w", d.server.dir, err)
		}
		defer func() { err = errors.Join(err, d.limitIOPS(0)) }()
	}
	name := fmt.Sprintf("overwrites at %d IOPS", limitedIOPS)
	return s.compareRates(name, workload{writeShare: 1}, s.diskOptions.rounds, servers, minLimitedOverKvrocks)
}

// compareRates runs interleaved rounds of a workload, and adds their row and its ratios.
func (s *scaleSession) compareRates(name string, w workload, rounds int, servers []*scaleServer, overKvrocks float64) error {
	row := s.Requests.addRow(name)
	for round := range rounds {
		for i := range servers {
			d := servers[(i+round)%len(servers)]
			sample, _, err := d.runRound(w)
			if err != nil {
				return err
			}
			row.add(d.name, sample)
		}
	}
	s.summarizeRates(row, overKvrocks)
	return nil
}

// measureRestarts kills each server after a round of writes. A replay needs the old values only if the writes have read them.
func (s *scaleSession) measureRestarts(servers []*scaleServer) error {
	for _, c := range []struct {
		title  string
		writes workload
	}{
		{"overwrites", workload{writeShare: 1}},
		{"writes that read", workload{writeShare: 1, returnsOld: true}},
	} {
		for _, d := range servers {
			var seconds []float64
			for range s.diskOptions.rounds {
				elapsed, err := d.restartAfter(c.writes)
				if err != nil {
					return err
				}
				seconds = append(seconds, elapsed.Seconds())
			}
			var t target
			if d.name == "larder" {
				t.AtMost = maxFirstWriteSeconds
			}
			s.summarize(fmt.Sprintf("%s: first write after %s and kill -9, seconds", d.name, c.title), seconds, t)
		}
	}
	return nil
}

// restartAfter kills the server at the last reply of a workload, and returns the time from its launch until it has acknowledged a write.
func (d *scaleServer) restartAfter(w workload) (time.Duration, error) {
	if err := d.resume(); err != nil {
		return 0, err
	}
	if _, err := d.bench.drive(d.server, d.complete(w)); err != nil {
		return 0, err
	}
	d.server.kill()
	begun := time.Now()
	if err := d.server.launch(); err != nil {
		return 0, err
	}
	write := encodeCommand("EXPIRE", string(scatteredKeyOf(0)), string(keptTTL))
	if err := d.server.await(d.bench.ctx, string(write), ":1\r\n"); err != nil {
		return 0, err
	}
	elapsed := time.Since(begun)
	return elapsed, errors.Join(d.bench.awaitAllIdleFor(d.bench.diskOptions.idleTimeout, d.server), d.suspend())
}
