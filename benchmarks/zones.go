package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

// The zones benchmark puts a node and an application into each of three network namespaces, about 1 ms apart. The load is far below
// the servers' capacity, so nothing is batched, and each wake-up counts. Every round starts each server afresh, and alone.

const (
	zoneRoundTrip    = 900 * time.Microsecond // the kernel and the router add about 0.1 ms
	distantRoundTrip = 10 * time.Millisecond  // long enough that a latency shows the number of round trips
	zoneRate         = 1500
	zoneWrites       = 0.05
	zoneCoolDown     = 6 * time.Second // leases and background work outlast the last request
	zoneWarmUp       = 400 * time.Millisecond
)

// zonePart is one measurement of a deployment.
type zonePart struct {
	name, title string
	measure     func(*zoneDeployment, zoneLoad) (zoneSample, error)
	load        zoneLoad
	secure      bool
	omit        []string // servers
}

var defaultZoneLoad = zoneLoad{rate: zoneRate, writes: zoneWrites}

// zoneParts run in this order. A deployment is of no use after "kill".
var zoneParts = []zonePart{
	{name: "reads", title: "only reads", measure: (*zoneDeployment).measureLoad, load: zoneLoad{rate: zoneRate}},
	{name: "idle", title: "no clients; counts are per node and second", measure: (*zoneDeployment).measureIdle},
	{name: "own", title: "clients on the node in their zone", measure: (*zoneDeployment).measureLoad, load: defaultZoneLoad},
	{name: "leader", title: "clients on the leader", measure: (*zoneDeployment).measureLoad,
		load: zoneLoad{route: toLeader, rate: zoneRate, writes: zoneWrites}, omit: []string{zoneLeases, zoneBaselineLeases}},
	{name: "any", title: "clients on any node", measure: (*zoneDeployment).measureLoad,
		load: zoneLoad{route: toAnyNode, rate: zoneRate, writes: zoneWrites}, omit: []string{zoneValkey}},
	{name: "queue", title: "a tenth of the requests are a job queue's scripts", measure: (*zoneDeployment).measureLoad,
		load: zoneLoad{rate: zoneRate, writes: zoneWrites, scripts: 0.1}},
	{name: "writes", title: "50 % writes", measure: (*zoneDeployment).measureLoad, load: zoneLoad{rate: zoneRate, writes: 0.5}},
	{name: "only-writes", title: "SETs of 200 bytes at twice the rate", measure: (*zoneDeployment).measureLoad,
		load: zoneLoad{rate: 2 * zoneRate, writes: 1, valueBytes: 200}},
	{name: "steps", title: "round trips from a follower's zone, with zones 10 ms apart", measure: (*zoneDeployment).measureSteps},
	{name: "distant", title: "zones 10 ms apart, at a fifth of the rate", measure: (*zoneDeployment).measureDistant,
		load: zoneLoad{rate: zoneRate / 5, writes: zoneWrites}, omit: []string{zoneValkey, zoneLeases}},
	{name: "kill", title: "a follower is killed while it serves reads", measure: (*zoneDeployment).measureKill,
		load: zoneLoad{rate: zoneRate}, omit: []string{zoneValkey}},
	{name: "tls", title: "TLS for clients and between nodes", measure: (*zoneDeployment).measureLoad, load: defaultZoneLoad, secure: true},
}

func zonePartNames() (names []string) {
	for _, p := range zoneParts {
		names = append(names, p.name)
	}
	return names
}

// zonesOptions are the flags of the zones benchmark.
type zonesOptions struct {
	parts, servers, baseline string
	duration                 time.Duration
}

func (o *zonesOptions) register() {
	flag.StringVar(&o.parts, "zones-parts", strings.Join(zonePartNames(), ","), "zones: comma-separated parts to run")
	flag.StringVar(&o.servers, "zones-servers", "", "zones: comma-separated servers, of "+strings.Join(zoneServers, ", ")+"; default: the first three, and baseline with -zones-baseline")
	flag.StringVar(&o.baseline, "zones-baseline", "", "zones: another Larder binary to compare with, such as the last release")
	flag.DurationVar(&o.duration, "zones-duration", 0, "zones: length of each measurement; default 3s, or 1s with -quick")
}

// complete fills in the defaults and validates the options.
func (o *zonesOptions) complete(quick bool) error {
	if quick {
		o.duration = cmp.Or(o.duration, time.Second)
	}
	if o.duration = cmp.Or(o.duration, 3*time.Second); o.duration < time.Second {
		return errors.New("-zones-duration must be at least 1s")
	}
	servers := []string{zoneValkey, zoneDefault, zoneLeases}
	if o.baseline != "" {
		servers = append(servers, zoneBaseline)
	} else if strings.Contains(o.servers, zoneBaseline) {
		return errors.New("-zones-servers: a baseline needs -zones-baseline")
	}
	o.servers = cmp.Or(o.servers, strings.Join(servers, ","))
	return cmp.Or(checkChoices("-zones-parts", o.parts, zonePartNames()), checkChoices("-zones-servers", o.servers, zoneServers))
}

// zonesRun holds the state of the zones benchmark.
type zonesRun struct {
	*bench
	network           zoneNetwork
	valkey, baseline  string // paths of the binaries
	syscallTracepoint uint64 // 0 if system calls cannot be counted
}

// zones runs the zones benchmark.
func (b *bench) zones() (err error) {
	r := &zonesRun{bench: b, baseline: b.zonesOptions.baseline}
	servers := strings.Split(b.zonesOptions.servers, ",")
	if r.valkey, err = b.findValkey(); err != nil && slices.Contains(servers, zoneValkey) {
		return fmt.Errorf("set -valkey, or omit it from -zones-servers: %w", err)
	}
	if r.syscallTracepoint, err = findSyscallTracepoint(); err != nil {
		b.report.note("zones: system calls are not counted: %v.", err)
	}
	defer r.network.close()
	if err := r.network.start(); err != nil {
		return err
	}
	if err := r.network.setRoundTrip(zoneRoundTrip); err != nil {
		return err
	}
	b.report.Zones = zonesReport{}
	for round := range b.rounds {
		for _, secure := range []bool{false, true} {
			for turn := range servers {
				name := servers[(round+turn)%len(servers)]
				if err := r.measureServer(name, secure); err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
			}
		}
	}
	return nil
}

// measureServer starts a deployment, and runs one round of its parts.
func (r *zonesRun) measureServer(name string, secure bool) error {
	d := &zoneDeployment{zonesRun: r, name: name}
	defer d.destroy()
	start := sync.OnceValue(func() error { return d.start(secure) })
	for _, part := range zoneParts {
		if part.secure != secure || slices.Contains(part.omit, name) || !slices.Contains(strings.Split(r.zonesOptions.parts, ","), part.name) {
			continue
		}
		if err := start(); err != nil {
			return err
		}
		if err := d.findLeader(); err != nil {
			return err
		}
		sample, err := part.measure(d, part.load)
		if err != nil {
			return fmt.Errorf("%s: %w", part.name, err)
		}
		fmt.Fprintf(os.Stderr, "%s, %s: %v\n", part.name, name, sample)
		r.report.Zones.add(part.name, name, sample)
	}
	return nil
}

// measureCosts returns the costs of all nodes during work, divided by the number that work returns.
func (d *zoneDeployment) measureCosts(work func() (divisor float64, err error)) (zoneSample, error) {
	var used [zoneCount]nodeCounters
	accumulate := func(sign float64) error {
		for i, n := range d.nodes {
			c, err := n.counters()
			if err != nil {
				return fmt.Errorf("%s: %w; its output: %s", n.name, err, n.output.String())
			}
			used[i] = used[i].plus(sign, c)
		}
		return nil
	}
	if err := accumulate(-1); err != nil {
		return nil, err
	}
	divisor, err := work()
	if err := cmp.Or(accumulate(1), err); err != nil {
		return nil, err
	}
	var total nodeCounters
	busiest := 0.0
	for _, c := range used {
		total, busiest = total.plus(1/divisor, c), max(busiest, c.cpuMicros/divisor)
	}
	sample := zoneSample{zoneCPU: total.cpuMicros, zoneBusiest: busiest / total.cpuMicros, zoneSwitches: total.switches, zonePackets: total.packets, zoneBytes: total.bytes}
	if d.syscallTracepoint != 0 {
		sample[zoneSyscalls] = total.syscalls
	}
	return sample, nil
}

func (d *zoneDeployment) measureIdle(zoneLoad) (zoneSample, error) {
	if err := d.sleep(zoneCoolDown); err != nil {
		return nil, err
	}
	return d.measureCosts(func() (float64, error) {
		start := time.Now()
		err := d.sleep(d.zonesOptions.duration)
		return zoneCount * time.Since(start).Seconds(), err
	})
}

// warmClients returns clients that have already sent some load. The caller closes them, also after an error.
func (d *zoneDeployment) warmClients(load zoneLoad) (zoneClients, error) {
	clients, err := d.connectClients(load.route)
	if err == nil {
		_, err = clients.run(d.ctx, load, zoneWarmUp)
	}
	return clients, err
}

func (d *zoneDeployment) measureLoad(load zoneLoad) (zoneSample, error) {
	clients, err := d.warmClients(load)
	defer clients.close()
	if err != nil {
		return nil, err
	}
	localBefore, _, err := d.localReads()
	if err != nil {
		return nil, err
	}
	var l zoneLatencies
	var requests float64
	sample, err := d.measureCosts(func() (_ float64, err error) {
		l, err = clients.run(d.ctx, load, d.zonesOptions.duration)
		requests = float64(len(l.gets) + len(l.sets) + len(l.scripts))
		return requests, err
	})
	if err != nil {
		return nil, err
	}
	sample[zoneRequests] = requests / d.zonesOptions.duration.Seconds()
	if len(l.gets) > 0 {
		sample[zoneGetP50], sample[zoneGetP99] = percentile(l.gets, 50), percentile(l.gets, 99)
	}
	if len(l.sets) > 0 {
		sample[zoneSetP50], sample[zoneSetP99] = percentile(l.sets, 50), percentile(l.sets, 99)
	}
	local, reported, err := d.localReads()
	if err != nil {
		return nil, err
	}
	if reported && len(l.gets) > 0 {
		sample[zoneLocal] = (local - localBefore) / float64(len(l.gets))
	}
	sample[zoneStale], err = staleReads(clients.in(d.leader)[0].writer, clients.in(d.follower())[0].reader)
	if sample[zoneStale] > 0 && d.name != zoneValkey {
		return nil, errors.New("a read missed an acknowledged write")
	}
	return sample, err
}

// localReads returns the number of reads that have needed no message between nodes, if the nodes report it.
func (d *zoneDeployment) localReads() (reads float64, reported bool, err error) {
	for _, n := range d.nodes {
		info, err := d.infoCounters(n.server)
		leased, ok := info["larder_reads_lease"]
		if !ok {
			return 0, false, err
		}
		reads += leased
	}
	return reads, true, nil
}

func (d *zoneDeployment) measureDistant(load zoneLoad) (zoneSample, error) {
	if err := d.network.setRoundTrip(distantRoundTrip); err != nil {
		return nil, err
	}
	sample, err := d.measureLoad(load)
	if err != nil {
		return nil, err
	}
	sample[zoneRoundTrips] = sample[zoneGetP50] / float64(distantRoundTrip.Milliseconds())
	return sample, d.network.setRoundTrip(zoneRoundTrip)
}

// measureKill measures the slowest of consecutive SETs on the leader, while a follower with readers is killed.
func (d *zoneDeployment) measureKill(load zoneLoad) (zoneSample, error) {
	const killAfter, length = 200 * time.Millisecond, time.Second
	clients, err := d.warmClients(load)
	defer clients.close()
	if err != nil {
		return nil, err
	}
	writer, err := d.dial(d.leader, d.leader)
	if err != nil {
		return nil, err
	}
	defer writer.Close()
	var group sync.WaitGroup
	group.Go(func() { _, _ = clients.run(d.ctx, load, length) }) // the errors are checked below
	group.Go(func() {
		time.Sleep(killAfter)
		d.follower().kill()
	})
	var longest time.Duration
	for start := time.Now(); err == nil && time.Since(start) < length; {
		sent := time.Now()
		err = writer.do("SET", "probe", "value")
		longest = max(longest, time.Since(sent))
	}
	group.Wait()
	for _, c := range clients {
		if c.home != d.follower() {
			err = cmp.Or(err, c.err)
		}
	}
	return zoneSample{zonePause: longest.Seconds() * 1000}, err
}
