package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"
)

// The fleet benchmark has the shape of a production deployment: three nodes with TLS on all ports and a CPU quota each, and
// many go-redis pools with default timeouts and retries, which connect to random nodes. It has four parts:
//
//	peak        a load of half the capacity, then five times the capacity, and half again; also on one Valkey
//	failover    the time until all connections are served after FAILOVER
//	forwarding  GET through a follower and on the leader, without TLS and quotas
//	idle        memory and CPU time with 9,000 idle connections, without quotas (fleet_idle.go)

const (
	peakFactor = 5 // the peak's load over the capacity

	maxFailoverSeconds     = 3
	minPeakGoodput         = 0.7
	maxPeakRecoverySeconds = 10
	minForwardedRate       = 0.65
	maxForwardedCPURatio   = 0.7

	// fullServiceSpan is how long service must be full to count as recovered.
	fullServiceSpan = 3 * time.Second
	// failoverIdlePeriod is the time between two requests of a connection, apart from the measured ones.
	failoverIdlePeriod = 4 * time.Second
)

var fleetParts = []string{"peak", "failover", "forwarding", "idle"}

// fleetOptions are the flags of the fleet benchmark. Zero values are replaced by defaults.
type fleetOptions struct {
	parts, servers  string
	pools, poolSize int
	cpus            float64
	peak, patience  time.Duration
	rounds          int
	timeline        bool
}

func (o *fleetOptions) register() {
	flag.StringVar(&o.parts, "fleet-parts", strings.Join(fleetParts, ","), "fleet: comma-separated parts to run; idle needs 10,000 open files")
	flag.StringVar(&o.servers, "fleet-servers", "larder,valkey", "fleet: comma-separated servers for the part peak")
	flag.IntVar(&o.pools, "fleet-pools", 0, "fleet: number of go-redis pools; default 50, or 5 with -quick")
	flag.IntVar(&o.poolSize, "fleet-pool-size", 40, "fleet: connections per pool")
	flag.Float64Var(&o.cpus, "fleet-cpus", 0.25, "fleet: CPU quota of each server, in cores; needs permission to create cgroups; 0 for none")
	flag.DurationVar(&o.peak, "fleet-peak", 0, "fleet: length of the peak; default 8s, or 2s with -quick")
	flag.DurationVar(&o.patience, "fleet-patience", 20*time.Second, "fleet: how long to wait for full service after the peak or a failover")
	flag.BoolVar(&o.timeline, "fleet-timeline", false, "fleet: print the requests and new connections of each half second around the peak")
}

// complete fills in the defaults and validates the options.
func (o *fleetOptions) complete(quick bool, rounds int) error {
	o.rounds = max(rounds, 0)
	if quick {
		o.pools, o.peak, o.rounds = cmp.Or(o.pools, 5), cmp.Or(o.peak, 2*time.Second), cmp.Or(o.rounds, 1)
	}
	o.pools, o.peak, o.rounds = cmp.Or(o.pools, 50), cmp.Or(o.peak, 8*time.Second), cmp.Or(o.rounds, 3)
	if o.pools < 1 || o.poolSize < 1 || o.peak < time.Second || o.patience <= maxPeakRecoverySeconds*time.Second || o.cpus != 0 && !(o.cpus >= 0.01) {
		return errors.New("-fleet-pools and -fleet-pool-size must be at least 1, -fleet-peak at least 1s, -fleet-patience more than 10s, and -fleet-cpus 0 or at least 0.01")
	}
	return cmp.Or(checkChoices("-fleet-parts", o.parts, fleetParts), checkChoices("-fleet-servers", o.servers, []string{"larder", "valkey"}))
}

// fleet runs the fleet benchmark.
func (b *bench) fleet() error {
	o := &b.fleetOptions
	parts := map[string]func() error{"peak": b.fleetPeak, "failover": b.fleetFailover, "forwarding": b.fleetForwarding, "idle": b.fleetIdle}
	b.report.note("fleet: %d pools of %d connections, a quota of %v cores per server, %d rounds.", o.pools, o.poolSize, o.cpus, o.rounds)
	for part := range strings.SplitSeq(o.parts, ",") {
		if err := parts[part](); err != nil {
			return fmt.Errorf("%s: %w", part, err)
		}
	}
	return nil
}

// peakRound holds the results of one peak.
type peakRound struct {
	capacity  float64 // successful requests per second; the higher of the samples before and after the peak
	before    float64 // fraction of the requests that were served in time, while the pools connected at half the capacity
	goodput   float64 // successful requests per second during the peak, over the capacity
	recovery  float64 // seconds
	elections int
}

// fleetPeak measures the servers in turn in each round. Every measurement has new servers.
func (b *bench) fleetPeak() error {
	o := &b.fleetOptions
	names, results := strings.Split(o.servers, ","), map[string][]peakRound{}
	if _, err := b.findValkey(); err != nil && slices.Contains(names, "valkey") {
		b.report.note("Valkey is skipped: %v. Run make tools, or set -valkey or $LARDER_VALKEY.", err)
		names = slices.DeleteFunc(names, func(name string) bool { return name == "valkey" })
	}
	for range o.rounds {
		for _, name := range names {
			r, err := b.measurePeak(name)
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			results[name] = append(results[name], r)
		}
	}
	for _, name := range names {
		rounds, goodput, recovery := results[name], 0.0, 0.0
		if name == "larder" {
			goodput, recovery = minPeakGoodput, maxPeakRecoverySeconds
			elections := 0
			for _, r := range rounds {
				elections += r.elections
			}
			b.report.wantZero("larder: elections in all peaks", elections)
		}
		b.report.valueOfRounds(name+": capacity", "/s", column(rounds, func(r peakRound) float64 { return r.capacity }), nil, 0)
		b.report.valueOfRounds(name+": requests served within 1 s while the pools connect at half the capacity", "", column(rounds, func(r peakRound) float64 { return r.before }), nil, 0)
		b.report.atLeastOfRounds(fmt.Sprintf("%s: successful requests at %d × the capacity, over the capacity", name, peakFactor), column(rounds, func(r peakRound) float64 { return r.goodput }), goodput)
		b.report.valueOfRounds(name+": time to full service after that peak", "s", column(rounds, func(r peakRound) float64 { return r.recovery }), nil, recovery)
	}
	return nil
}

// measurePeak measures a server's capacity, and then offers the peak from pools that have no connections yet.
func (b *bench) measurePeak(name string) (r peakRound, err error) {
	o := &b.fleetOptions
	t, err := b.startFleetTarget(name)
	if err != nil {
		return r, err
	}
	defer t.destroy()
	if r.capacity, err = t.measureCapacity(); err != nil {
		return r, err
	}
	term, err := t.term()
	if err != nil {
		return r, err
	}
	f := t.newFleet(o.pools, o.poolSize)
	defer f.close()
	load := f.startLoad()
	load.offer(r.capacity/2, o.peak/2)
	peakStart := load.elapsed()
	load.offer(r.capacity*peakFactor, o.peak)
	peakEnd := load.elapsed()
	recovered := false
	for !recovered && load.elapsed() < peakEnd+o.patience+fullServiceSpan+promptReply && b.ctx.Err() == nil {
		load.offer(r.capacity/2, fleetWindow)
		since, until := load.fullService(peakEnd)
		r.recovery, recovered = min(since-peakEnd, o.patience).Seconds(), until-since >= fullServiceSpan
	}
	load.stop()
	if !recovered {
		r.recovery = o.patience.Seconds()
		b.report.note("%s has not recovered within %v of a peak; the result is a lower bound.", name, o.patience)
	}
	if o.timeline {
		load.printTimeline(name)
	}
	before, during := load.total(0, peakStart), load.total(peakStart, peakEnd)
	last, err := t.term()
	if err == nil && recovered { // the machine's speed drifts, and a low sample would flatter the result
		var again float64
		again, err = t.measureCapacity()
		r.capacity = max(r.capacity, again)
	}
	r.before, r.goodput = float64(before.prompt)/float64(before.offered), float64(during.succeeded)/(peakEnd-peakStart).Seconds()/r.capacity
	r.elections = last - term
	return r, err
}

// measureCapacity returns the successful requests per second while all connections are established and always have a request
// in flight.
func (t *fleetTarget) measureCapacity() (float64, error) {
	o := &t.b.fleetOptions
	f := t.newFleet(o.pools*o.poolSize, 1)
	defer f.close()
	if err := f.connectAll(); err != nil {
		return 0, err
	}
	rate := f.saturate(time.Second, max(o.peak/4, time.Second))
	if rate == 0 {
		return 0, errors.New("no request has succeeded on established connections")
	}
	return rate, t.b.ctx.Err()
}

// fleetFailover measures the time from FAILOVER until the new leader has answered a request of every connection.
func (b *bench) fleetFailover() error {
	o := &b.fleetOptions
	t, err := b.startFleetTarget("larder")
	if err != nil {
		return err
	}
	defer t.destroy()
	f := t.newFleet(o.pools*o.poolSize, 1)
	defer f.close()
	if err := f.connectAll(); err != nil {
		return err
	}
	load := f.startLoad()
	defer load.stop()
	defer every(time.Millisecond, func() { load.offer(float64(len(f.pools))/failoverIdlePeriod.Seconds(), fleetWindow) })()
	var steady, afterFailover []float64
	extraElections := 0
	for range o.rounds {
		if err := b.sleep(time.Second); err != nil {
			return err
		}
		began := time.Now()
		f.serveAll(o.patience)
		steady = append(steady, time.Since(began).Seconds())
		term, err := t.term()
		if err != nil {
			return err
		}
		leader, err := t.cluster.leader()
		if err != nil {
			return err
		}
		began = time.Now()
		if err := t.failOver(leader); err != nil {
			return err
		}
		unserved := f.serveAll(o.patience)
		afterFailover = append(afterFailover, time.Since(began).Seconds())
		last, err := t.term()
		if err != nil {
			return err
		}
		if extraElections += last - term - 1; unserved > 0 {
			b.report.note("%d connections were not served within %v of FAILOVER; the result is a lower bound.", unserved, o.patience)
			break
		}
	}
	b.report.valueOfRounds("time until all connections are served after FAILOVER", "s", afterFailover, nil, maxFailoverSeconds)
	b.report.valueOfRounds("the same without a failover", "s", steady, nil, 0)
	b.report.wantZero("further elections", extraElections)
	return nil
}

// fleetForwarding compares bursts of GETs through a follower with bursts on the leader.
func (b *bench) fleetForwarding() error {
	c, err := b.startCluster(voters, voters)
	if err != nil {
		return err
	}
	defer c.destroy()
	leader, err := c.leader()
	if err != nil {
		return err
	}
	if err := b.fill(leader, fleetKeys, keyOf, valueBytes); err != nil {
		return err
	}
	follower := c.nodes[(slices.Index(c.nodes, leader)+1)%voters]
	requests := int(25_000 * b.sizes.seconds.Seconds())
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // the load generator uses at most one core
	var rates, micros [2][]float64                  // on the leader, and through the follower
	var rateRatios, cpuRatios []float64
	for round := range 2*b.fleetOptions.rounds - 1 {
		for turn := range 2 {
			side := (round + turn) % 2
			before, err := leader.cpuTime()
			if err != nil {
				return err
			}
			o, err := b.drive([]*server{leader, follower}[side], workload{keys: fleetKeys, valueSize: valueBytes, connections: clients, pipeline: 1, requests: requests})
			if err != nil {
				return err
			}
			after, err := leader.cpuTime()
			if err != nil {
				return err
			}
			rates[side], micros[side] = append(rates[side], o.rate()), append(micros[side], (after-before).Seconds()*1e6/float64(requests))
		}
		rateRatios, cpuRatios = append(rateRatios, rates[1][round]/rates[0][round]), append(cpuRatios, micros[1][round]/micros[0][round])
	}
	if now, err := c.leader(); err != nil || now != leader {
		return errors.Join(errors.New("the leader has changed during the measurement"), err)
	}
	for side, where := range []string{"on the leader", "through a follower"} {
		b.report.valueOfRounds("GET of 50 connections "+where, "/s", rates[side], nil, 0)
		b.report.valueOfRounds("the leader's CPU time per GET "+where, "µs", micros[side], nil, 0)
	}
	b.report.atLeastOfRounds("GET through a follower, over the same on the leader", rateRatios, minForwardedRate)
	b.report.valueOfRounds("the leader's CPU time per forwarded GET, over a direct one", "", cpuRatios, nil, maxForwardedCPURatio)
	return nil
}
