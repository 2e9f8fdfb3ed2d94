package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"
)

// The cost benchmark measures what an ordinary load costs clusters of several sizes, beside a Valkey Cluster with as many shards and
// copies. Clients send each request to the leader of its shard, at random times, and all servers sync each write.
// Only one cluster runs at a time, because an idle one would add to the machine's CPU time. So its rounds are consecutive.

const (
	costValueSize = 300
	costWarmUp    = time.Second
	// One of costWriteEvery connections sends SETs, and the others GETs, so that no GET waits behind a sync.
	costWriteEvery     = 5
	minCostConnections = 45
	maxCostNodes       = 32
)

// clusterShape is the size of a cluster. Each shard has three copies, or one on a single node.
type clusterShape struct{ nodes, shards int }

func (s clusterShape) copies() int    { return min(s.nodes, voters) }
func (s clusterShape) String() string { return fmt.Sprintf("%d × %d", s.nodes, s.shards) }

// costOptions are the flags of the cost benchmark.
type costOptions struct {
	shapeList            string
	shapes               []clusterShape
	rate                 float64
	duration             time.Duration
	baseline, directives string
	plot                 string
}

func (o *costOptions) register() {
	flag.StringVar(&o.shapeList, "cost-shapes", "", "cost: comma-separated NODESxSHARDS; default 1x1,3x1,3x3,6x6,9x9, or 1x1,3x3 with -quick")
	flag.Float64Var(&o.rate, "cost-rate", 5000, "cost: requests per second")
	flag.DurationVar(&o.duration, "cost-duration", 0, "cost: length of a round; default 3s, or 1s with -quick")
	flag.StringVar(&o.baseline, "cost-baseline", "", "cost: another Larder binary to compare with, such as the last release")
	flag.StringVar(&o.directives, "cost-directives", "", "cost: more arguments for larder server, separated by spaces")
	flag.StringVar(&o.plot, "cost-plot", filepath.Join("bin", "plots", "cost.svg"), "cost: file for the SVG plot")
}

// complete fills in the defaults and validates the options.
func (o *costOptions) complete(quick bool) error {
	if quick {
		o.shapeList, o.duration = cmp.Or(o.shapeList, "1x1,3x3"), cmp.Or(o.duration, time.Second)
	}
	o.shapeList, o.duration = cmp.Or(o.shapeList, "1x1,3x1,3x3,6x6,9x9"), cmp.Or(o.duration, 3*time.Second)
	if !(o.rate >= 100) || o.duration < time.Second {
		return errors.New("-cost-rate must be at least 100, and -cost-duration at least 1s")
	}
	for text := range strings.SplitSeq(o.shapeList, ",") {
		var s clusterShape
		_, _ = fmt.Sscanf(text, "%dx%d", &s.nodes, &s.shards) // the next line detects a failure
		if text != fmt.Sprintf("%dx%d", s.nodes, s.shards) || s.shards < 1 || s.shards > s.nodes || s.nodes == 2 || s.nodes > maxCostNodes {
			return fmt.Errorf("-cost-shapes: %q is not NODESxSHARDS, with 1 or 3 to %d nodes, and no more shards than nodes", text, maxCostNodes)
		}
		o.shapes = append(o.shapes, s)
	}
	return nil
}

// cost runs the cost benchmark.
func (b *bench) cost() error {
	o, peerOptions := &b.costOptions, b.peerOptions
	peerOptions.baseline = o.baseline
	contenders, err := b.contenders(&peerOptions)
	if err != nil {
		return err
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // idle threads of the load generator would spin
	r := &costReport{Setup: fmt.Sprintf("%s requests per second, a fifth of them synced SETs of %d bytes. CPU times are in µs per request, "+
		"and latencies in ms. Median (range) of %d rounds of %v.", number(o.rate), costValueSize, b.rounds, o.duration)}
	b.report.Cost = r
	for _, shape := range o.shapes {
		for _, c := range contenders {
			row := costRow{Shape: shape.String(), Server: c.name}
			if row.Samples, err = b.measureCost(c, shape); err != nil {
				return fmt.Errorf("%s on %v: %w", c.name, shape, err)
			}
			r.Rows = append(r.Rows, row)
			fmt.Fprintln(os.Stderr, row.line())
		}
	}
	if err := os.MkdirAll(filepath.Dir(o.plot), 0o755); err != nil {
		return err
	}
	fmt.Fprintln(os.Stderr, "plot:", o.plot)
	return os.WriteFile(o.plot, r.plot(), 0o644)
}

// measureCost starts and fills a cluster, and runs all its rounds.
func (b *bench) measureCost(c contender, shape clusterShape) (samples []costSample, err error) {
	start := b.startValkeyCluster
	if c.isLarder {
		start = b.startShardedCluster
	}
	cluster := &cluster{b: b, program: c.program}
	defer cluster.destroy()
	shards, err := start(cluster, shape)
	if err != nil {
		return nil, err
	}
	for _, shard := range shards {
		if err := b.fill(shard.node, len(shard.keys), func(i int) []byte { return keyOf(shard.keys[i]) }, costValueSize); err != nil {
			return nil, err
		}
	}
	g := &generator{ctx: b.ctx, isAlone: true}
	defer g.close()
	load, err := b.connectCostLoad(g, shards)
	if err != nil {
		return nil, err
	}
	// The generator preempts the servers if it may, so that the load arrives as from another machine.
	b.report.Cost.Realtime = setRealtime(true) == nil
	if b.report.Cost.Realtime {
		defer func() { err = errors.Join(err, setRealtime(false)) }()
	}
	load.finished = lasting(costWarmUp)
	if _, err := g.run(load); err != nil {
		return nil, err
	}
	load.finished = lasting(b.costOptions.duration)
	for range b.rounds {
		sample, err := measureCostRound(g, load, cluster.nodes)
		if err != nil {
			return nil, err
		}
		samples = append(samples, sample)
	}
	return samples, nil
}

// connectCostLoad opens as many connections to the leader of each shard, and returns their load.
func (b *bench) connectCostLoad(g *generator, shards []clientGroup) (phase, error) {
	type role struct {
		keys   []int
		writes bool
	}
	roles := map[*loadConn]role{}
	for len(g.conns) < minCostConnections {
		for _, shard := range shards {
			for i := range costWriteEvery {
				if err := g.addConn(shard.node.port); err != nil {
					return phase{}, err
				}
				roles[g.conns[len(g.conns)-1]] = role{shard.keys, i == 0}
			}
		}
	}
	random := rand.New(rand.NewPCG(1, 2))
	get, set := newTemplate("GET key:#", 0, random), newTemplate("SET key:# VALUE EX 86400", costValueSize, random)
	set.freshBytes = costValueSize
	return phase{rate: b.costOptions.rate, poisson: true, next: func(c *loadConn, _ time.Time) {
		r, command := roles[c], get
		if r.writes {
			command = set
		}
		c.out = command.appendRequest(c.out, random, func() int { return r.keys[random.IntN(len(r.keys))] })
		c.expect(r.writes, 0)
	}}, nil
}

// measureCostRound runs one round.
func measureCostRound(g *generator, load phase, nodes []*server) (costSample, error) {
	before, err := readCPUUse(nodes)
	if err != nil {
		return costSample{}, err
	}
	r, err := g.run(load)
	if err != nil {
		return costSample{}, err
	}
	after, err := readCPUUse(nodes)
	if err != nil {
		return costSample{}, err
	}
	requests := float64(r.sent)
	s := costSample{
		MachineCPU: (after.machine - before.machine) / requests, GeneratorCPU: (after.generator - before.generator) / requests,
		Switches: (after.switches - before.switches) / requests,
		GetP50:   r.reads.percentile(50), GetP99: r.reads.percentile(99), SetP50: r.writes.percentile(50), SetP99: r.writes.percentile(99),
	}
	for i := range nodes {
		micros := (after.nodes[i] - before.nodes[i]) / requests
		s.NodesCPU, s.BusiestCPU = s.NodesCPU+micros, max(s.BusiestCPU, micros)
	}
	return s, r.failure()
}

// cpuUse has cumulative CPU times in microseconds, and the context switches of all nodes.
type cpuUse struct {
	machine, generator float64
	nodes              []float64
	switches           float64
}

func readCPUUse(nodes []*server) (u cpuUse, err error) {
	for _, s := range nodes {
		micros, switches, err := s.schedulerCounts()
		if err != nil {
			return u, err
		}
		u.nodes, u.switches = append(u.nodes, micros), u.switches+switches
	}
	stat, err := os.ReadFile("/proc/stat")
	if err != nil {
		return u, err
	}
	busy, errBusy := busyTime(string(stat), time.Since(origin))
	own, errOwn := processCPUTime(os.Getpid())
	u.machine, u.generator = float64(busy.Microseconds()), float64(own.Microseconds())
	return u, errors.Join(errBusy, errOwn)
}

// busyTime returns the time for which the CPUs in the text of /proc/stat have not been idle, apart from a constant. The kernel measures
// idle time exactly, but only samples the rest.
func busyTime(stat string, now time.Duration) (time.Duration, error) {
	const tick = 10 * time.Millisecond
	var user, nice, system, idle, ioWait time.Duration
	if _, err := fmt.Sscanf(stat, "cpu %d %d %d %d %d", &user, &nice, &system, &idle, &ioWait); err != nil {
		return 0, fmt.Errorf("/proc/stat: %w", err)
	}
	return time.Duration(strings.Count(stat, "\ncpu"))*now - (idle+ioWait)*tick, nil
}
