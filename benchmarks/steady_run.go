package main

import (
	"fmt"
	"math"
	"os"
	"slices"
	"time"
)

const samplePeriod = 100 * time.Millisecond

// serverSample is the state of the server at one point in time.
type serverSample struct {
	at        time.Time
	keys      float64 // with the expired ones that the server has not removed; NaN if unknown
	diskBytes float64 // with the log
}

// sampler polls the server during a run.
type sampler struct {
	server     *server
	countsKeys bool // Kvrocks does not

	samples     []serverSample
	first, last processCosts
	peakRSS     int64
}

type processCosts struct {
	cpu     time.Duration
	written int64
}

// sample ignores errors, because the generator notices a server that is down.
func (m *sampler) sample() {
	sample := serverSample{keys: math.NaN()}
	if m.countsKeys {
		if keys, err := m.server.keys(); err == nil {
			sample.keys = float64(keys)
		}
	}
	sample.at = time.Now()
	data, log := directoryUse(m.server.dir)
	sample.diskBytes = float64(data + log)
	if cpu, written, err := m.server.costs(); err == nil {
		m.last = processCosts{cpu, written}
	}
	if len(m.samples) == 0 {
		m.first = m.last
	}
	if rss, err := m.server.resident(); err == nil {
		m.peakRSS = max(m.peakRSS, rss)
	}
	m.samples = append(m.samples, sample)
}

// knownValues returns one field of the samples, without NaNs.
func knownValues(samples []serverSample, field func(serverSample) float64) []float64 {
	return slices.DeleteFunc(column(samples, field), math.IsNaN)
}

// prefill connects the generator to a server and brings the server close to the steady state.
func (s *steadySession) prefill(g *generator, t traffic, target *server) error {
	if err := g.connect(target.port, s.options.connections); err != nil {
		return err
	}
	began := time.Now()
	for _, p := range t.prefill() {
		r, err := g.run(p)
		if err != nil {
			return fmt.Errorf("prefill: %w; the server's log: %s", err, target.output.String())
		}
		if err := r.failure(); err != nil {
			return fmt.Errorf("prefill: %w", err)
		}
	}
	fmt.Fprintf(os.Stderr, "%s, %s: prefilled in %.1f s\n", s.serverName, s.name, time.Since(began).Seconds())
	if _, expiring := t.(*churnTraffic); expiring {
		return nil
	}
	return s.awaitAllIdleFor(s.options.idleTimeout, target)
}

// fixedRate measures a workload on one server.
func (s *steadySession) fixedRate() error {
	if err := s.startServer(); err != nil {
		return err
	}
	g := &generator{ctx: s.ctx}
	defer g.close()
	t := s.traffic(s.options, s.dataBytes())
	if err := s.prefill(g, t, s.server); err != nil {
		return err
	}
	p := phase{rate: s.options.rate, next: t.next, answered: t.answered,
		finished: func(elapsed time.Duration) bool {
			return elapsed >= s.options.duration || t.turnovers() >= steadyTurnovers
		}}
	if s.overload {
		probe := p
		probe.rate, probe.finished = 0, lasting(s.options.duration/4)
		r, err := g.run(probe)
		if err != nil {
			return err
		}
		sustainable, _ := r.throughput()
		p.rate, p.finished = 2*sustainable, lasting(s.options.duration*3/4)
		s.add("offered requests per second", p.rate, goal{})
	}
	m := &sampler{server: s.server, countsKeys: s.serverName != "kvrocks"}
	m.sample()
	stop := every(samplePeriod, m.sample)
	r, err := g.run(p)
	stop()
	if err != nil {
		return fmt.Errorf("%w; the server's log: %s", err, s.server.output.String())
	}
	s.addResults(t, r, m)
	return s.writePlot(t, r, m.samples)
}

// add records a result of the session, unless it is NaN.
func (s *steadySession) add(name string, value float64, g goal) {
	if !math.IsNaN(value) && !math.IsInf(value, 0) {
		s.report.Steady.table(s.name, s.title).add(name, s.serverName, value, g)
		fmt.Fprintf(os.Stderr, "%s, %s, %s: %s\n", s.serverName, s.name, name, number(value))
	}
}

func (s *steadySession) addResults(t traffic, r *recording, m *sampler) {
	p99Goal, pauseGoal, slowestGoal := atMost(25, 5), atMost(100, 25), goal{}
	switch {
	case s.overload:
		pauseGoal, slowestGoal = atMost(250, 100), atLeast(0.5, 0.8)
	case s.scale > 1:
		p99Goal, pauseGoal = goal{}, goal{}
	}
	mean, lowest := r.throughput()
	s.add("requests per second", mean, goal{})
	s.add("duration, s", r.elapsed.Seconds(), goal{})
	s.add("turnovers of the data", t.turnovers(), goal{})
	s.add("failed requests", float64(r.failed), goal{})
	if r.firstError != "" {
		s.report.note("%s, %s: the first error was %s.", s.serverName, s.name, r.firstError)
	}
	if !s.overload { // under overload, latency grows with the length of the run
		for i, h := range []*histogram{&r.reads, &r.writes} {
			kind := []string{"reads", "writes"}[i]
			s.add(kind+", p50, ms", h.percentile(50), goal{})
			s.add(kind+", p99, ms", h.percentile(99), p99Goal)
			s.add(kind+", p99.9, ms", h.percentile(99.9), goal{})
		}
	}
	s.add(pauseRow, float64(r.longestPause)/float64(time.Millisecond), pauseGoal)
	s.add("slowest second over the mean", lowest/mean, slowestGoal)
	s.add(cpuRow, float64((m.last.cpu-m.first.cpu).Microseconds())/float64(r.sent), goal{})
	s.add("bytes written per request", float64(m.last.written-m.first.written)/float64(r.sent), goal{})
	s.add("peak RSS, MiB", float64(m.peakRSS)/(1<<20), goal{})
	peakDisk := slices.Max(knownValues(m.samples, func(x serverSample) float64 { return x.diskBytes }))
	s.add("peak disk use, MiB", peakDisk/(1<<20), goal{})
	keys := knownValues(m.samples, func(x serverSample) float64 { return x.keys })
	if len(keys) == 0 {
		return
	}
	s.add("mean number of keys", meanOf(keys), goal{})
	switch t := t.(type) {
	case *cacheTraffic:
		s.add("peak disk use over maxdisk", peakDisk/float64(s.dataBytes()), atMost(1.1, 1))
		s.add("lowest live data over maxdisk", slices.Min(keys)*float64(t.meanSize())/float64(s.dataBytes()), atLeast(0.6, 0.75))
		if len(t.hits) > 0 {
			hits, exact := t.hitRatios(int(meanOf(keys)))
			s.add("hit ratio, %", hits, goal{})
			s.add("hit ratio of exact LRU with as many keys, %", exact, goal{})
			s.add("hit ratio below exact LRU, points", exact-hits, atMost(2, 0))
		}
	case *churnTraffic:
		ratios := knownValues(m.samples, func(x serverSample) float64 { return x.keys / float64(t.liveKeys(x.at)) })
		s.add("stored keys over live keys, peak", slices.Max(ratios), atMost(1.25, 1.1))
	}
}
