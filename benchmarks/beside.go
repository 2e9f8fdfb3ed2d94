package main

import (
	"cmp"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// The beside benchmark measures the latency of an application (beside_application.go) while another client or the server itself does
// other work (beside_events.go). Each round loads new servers, one after the other, and runs the events in order.
// Larder syncs each write, and has a third of the data in memory. Valkey has all of it there, and syncs once a second.

const (
	besideUsualKeys = 1_000_000
	besideValueSize = 300
	besideMemoryMB  = 128             // for besideUsualKeys
	besideTimeout   = 5 * time.Minute // of one event
)

// besideOptions are the flags of the beside benchmark. Zero values are replaced by defaults.
type besideOptions struct {
	events, baseline, directives string
	nodes, keys, rate, rounds    int
	window                       time.Duration
	tls, withPeer                bool
}

func (o *besideOptions) register() {
	flag.StringVar(&o.events, "beside-events", "", "beside: comma-separated events, of "+strings.Join(besideEventNames(), ", ")+"; default: all")
	flag.StringVar(&o.baseline, "beside-baseline", "", "beside: another Larder binary to compare with, such as the last release")
	flag.StringVar(&o.directives, "beside-directives", "", "beside: further arguments for Larder, such as '--maxdisk 400mb'")
	flag.IntVar(&o.nodes, "beside-nodes", 0, "beside: 1 node, which is the default, or 3 with the application on all and the other client on a follower")
	flag.IntVar(&o.keys, "beside-keys", 0, "beside: number of keys, with which the memory and the events are scaled; default 1000000, or 50000 with -quick")
	flag.IntVar(&o.rate, "beside-rate", 0, "beside: requests per second of the application; default 5000")
	flag.DurationVar(&o.window, "beside-window", 0, "beside: shortest measurement of an event; default 4s, or 500ms with -quick")
	flag.BoolVar(&o.tls, "beside-tls", false, "beside: use TLS for all clients and between the nodes")
	flag.BoolVar(&o.withPeer, "beside-valkey", true, "beside: also measure one Valkey")
}

// complete fills in the defaults and validates the options. rounds is the -rounds flag.
func (o *besideOptions) complete(quick bool, rounds int) error {
	if quick {
		o.keys, o.window, rounds = cmp.Or(o.keys, 50_000), cmp.Or(o.window, 500*time.Millisecond), cmp.Or(rounds, 1)
	}
	o.nodes, o.keys = cmp.Or(o.nodes, 1), cmp.Or(o.keys, besideUsualKeys)
	o.window, o.rounds = cmp.Or(o.window, 4*time.Second), cmp.Or(rounds, 3)
	if o.keys < 10*applicationHotKeys || o.window < 100*time.Millisecond || o.window > time.Minute {
		return fmt.Errorf("-beside-keys must be at least %d, and -beside-window from 100ms to 1m", 10*applicationHotKeys)
	}
	o.rate = cmp.Or(o.rate, 5000)
	if o.rate < 100 {
		return errors.New("-beside-rate must be at least 100")
	}
	if o.nodes != 1 && o.nodes != voters {
		return fmt.Errorf("-beside-nodes must be 1 or %d", voters)
	}
	for name := range strings.SplitSeq(o.events, ",") {
		if name != "" && !slices.Contains(besideEventNames(), name) {
			return fmt.Errorf("-beside-events: there is no event %q; the events are %s", name, strings.Join(besideEventNames(), ", "))
		}
	}
	return nil
}

func (o *besideOptions) selects(e besideEvent) bool {
	return o.events == "" || e.name == idleEvent || listHas(o.events, e.name)
}

// scaled converts an amount for besideUsualKeys.
func (o *besideOptions) scaled(n int) int { return n * o.keys / besideUsualKeys }

// settleTime limits the wait for idle servers before an event.
func (o *besideOptions) settleTime() time.Duration { return 5 * o.window }

func (o *besideOptions) memoryMB() int { return max(o.scaled(besideMemoryMB), 32) }

// besideRun is one round on one contender.
type besideRun struct {
	*bench
	*besideOptions
	contender
	launcher []string // gives the application its priority

	servers []*server
	ports   []int       // of each server, for the measured clients
	target  int         // index of the server that the other client uses
	trust   *tls.Config // nil without TLS

	expiry time.Time // of the keys of prepareExpiry
}

// beside runs the beside benchmark.
func (b *bench) beside() error {
	o, peers := &b.besideOptions, b.peerOptions
	peers.baseline = o.baseline
	contenders, err := b.contenders(&peers)
	if err != nil {
		return err
	}
	contenders = slices.DeleteFunc(contenders, func(c contender) bool { return !c.isLarder && !o.withPeer })
	launcher := []string{"chrt", "--fifo", "1"}
	if exec.CommandContext(b.ctx, launcher[0], append(launcher[1:], "true")...).Run() != nil {
		launcher = nil
		b.report.note("beside: the application competes with the servers for the CPUs. Real-time priority needs root and chrt.")
	}
	b.report.Beside = &besideReport{Setup: fmt.Sprintf("%d requests per second for %s values of %d bytes. Larder's nodes: %d, with %d MiB. TLS: %t. Median (range) of %d rounds.",
		o.rate, number(float64(o.keys)), besideValueSize, o.nodes, o.memoryMB(), o.tls, o.rounds)}
	for range o.rounds {
		for _, c := range contenders {
			r := &besideRun{bench: b, besideOptions: o, contender: c, launcher: launcher}
			if err := r.runEvents(); err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
		}
	}
	return nil
}

func (r *besideRun) runEvents() error {
	defer func() {
		for _, s := range r.servers {
			s.destroy()
		}
	}()
	if err := r.startServers(); err != nil {
		return err
	}
	if err := r.fill(r.server(), r.keys, keyOf, besideValueSize); err != nil {
		return err
	}
	for _, e := range besideEvents {
		if !r.selects(e) || e.needsLarder && !r.isLarder {
			continue
		}
		sample, err := r.measure(e)
		if err != nil {
			return fmt.Errorf("%s: %w", e.name, err)
		}
		fmt.Fprintln(os.Stderr, besideRow{e.name, r.name, []besideSample{sample}}.line())
		r.report.Beside.add(e.name, r.name, sample)
		if sample.Failed > 0 {
			r.report.note("beside: %s, %s: %d requests failed, the first with %s", r.name, e.name, sample.Failed, sample.FirstError)
		}
	}
	return nil
}

// server returns the server that the other client uses.
func (r *besideRun) server() *server { return r.servers[r.target] }

func (r *besideRun) startServers() (err error) {
	var secure []string
	if r.tls {
		if secure, r.trust, err = r.createCertificate(); err != nil {
			return err
		}
	}
	if !r.isLarder {
		return r.addServer(secure, func(directives []string) (*server, error) {
			return r.start("valkey", append([]string{r.program, "--appendonly", "yes", "--save", "", "--auto-aof-rewrite-percentage", "0"}, directives...))
		})
	}
	common := append([]string{"--cluster-secret", "benchmarks", "--maxmemory", fmt.Sprint(r.memoryMB(), "mb")}, strings.Fields(r.directives)...)
	if r.tls {
		common = slices.Concat(common, secure, []string{"--tls-cluster", "yes"})
	}
	c := &cluster{b: r.bench, program: r.program}
	addNode := func(directives []string) (*server, error) {
		c.directives = directives
		return c.addNode()
	}
	for range r.nodes {
		if err := r.addServer(common, addNode); err != nil {
			return err
		}
	}
	if err := c.awaitVoters(r.nodes); err != nil {
		return err
	}
	leader, err := c.leader()
	r.target = (slices.Index(r.servers, leader) + 1) % r.nodes
	return err
}

// addServer calls start with the directives, and with a TLS port if the clients need one.
func (r *besideRun) addServer(directives []string, start func(directives []string) (*server, error)) error {
	tlsPort := 0
	if r.tls {
		ports, err := nonEphemeralPorts(1)
		if err != nil {
			return err
		}
		tlsPort = ports[0]
		directives = slices.Concat(directives, []string{"--tls-port", strconv.Itoa(tlsPort)})
	}
	s, err := start(directives)
	if s != nil {
		r.servers, r.ports = append(r.servers, s), append(r.ports, cmp.Or(tlsPort, s.port))
	}
	return err
}

// measure prepares an event, and records the application from its start until it has ended and the window has passed.
func (r *besideRun) measure(e besideEvent) (sample besideSample, err error) {
	action, err := e.prepare(r)
	if err != nil {
		return sample, err
	}
	if err := r.awaitAllIdleFor(r.settleTime(), r.servers...); err != nil {
		return sample, err
	}
	syscall.Sync()
	if e.awaitStart != nil {
		if err := e.awaitStart(r); err != nil {
			return sample, err
		}
	}
	stop, err := r.startApplication()
	if err != nil {
		return sample, err
	}
	cpuBefore, errBefore := totalCPUTime(r.servers)
	begun := time.Now()
	errAction := action()
	sample.Seconds = time.Since(begun).Seconds()
	errSleep := r.sleepUntil(begun.Add(r.window))
	cpuAfter, errAfter := totalCPUTime(r.servers)
	sample.Cores = float64(cpuAfter-cpuBefore) / float64(time.Since(begun))
	sample.applicationResult, err = stop()
	return sample, cmp.Or(errSleep, errors.Join(errAction, errBefore, errAfter, err))
}

func (r *besideRun) sleepUntil(t time.Time) error {
	select {
	case <-r.ctx.Done():
		return r.ctx.Err()
	case <-time.After(time.Until(t)):
		return nil
	}
}
