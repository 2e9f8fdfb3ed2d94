package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The steady benchmark sends requests at a fixed rate to a server whose data is larger than its memory, and is replaced continuously.
// Latency counts from each request's scheduled time, so a stall delays all requests that were due during it.

const (
	dataOverMemory  = 8
	steadyTurnovers = 3
)

// steadyWorkload describes one run of the steady benchmark.
type steadyWorkload struct {
	name, title string
	peers       []string // the servers besides Larder that can do the work
	traffic     func(o *steadyOptions, dataBytes int) traffic
	evicts      bool // the data is limited by maxdisk
	overload    bool // the rate is twice the sustainable one
	scale       int  // factor for memory and data; 0 means 1
}

func cacheOf(minSize, maxSize int, insertsOnly bool) func(*steadyOptions, int) traffic {
	return func(_ *steadyOptions, dataBytes int) traffic {
		return newCacheTraffic(newStringWriter(minSize, maxSize), dataBytes, insertsOnly)
	}
}

var steadyWorkloads = []steadyWorkload{
	{name: "cache", title: "full cache, values of 50 to 250 bytes", traffic: cacheOf(50, 250, false), evicts: true},
	{name: "cache-1k", title: "full cache, values of 1000 bytes", traffic: cacheOf(1000, 1000, false), evicts: true},
	{name: "inserts", title: "full cache, only new keys", traffic: cacheOf(50, 250, true), evicts: true},
	{name: "churn", title: "inserts with a TTL, values of 150 to 250 bytes", peers: []string{"kvrocks"},
		traffic: func(o *steadyOptions, _ int) traffic {
			return &churnTraffic{stringWriter: newStringWriter(150, 250), rate: o.rate, ttl: o.ttl}
		}},
	{name: "overload", title: "full cache at twice the sustainable rate", traffic: cacheOf(50, 250, false), evicts: true, overload: true},
	{name: "overload-inserts", title: "new keys at twice the sustainable rate", traffic: cacheOf(50, 250, true), evicts: true, overload: true},
	{name: "tenfold", title: "full cache with ten times the data and memory", traffic: cacheOf(50, 250, false), evicts: true, scale: 10},
}

var steadyServers = []string{"larder", baselineName, "kvrocks"}

// steadyOptions are the flags of the steady benchmark.
type steadyOptions struct {
	workloads, servers string
	rate               float64
	memoryMB           int
	connections        int
	duration           time.Duration
	ttl, idleTimeout   time.Duration
	directives         string
	baseline           string
	plots              string
	rounds             int
}

func (o *steadyOptions) register() {
	var names []string
	for _, w := range steadyWorkloads {
		names = append(names, w.name)
	}
	flag.StringVar(&o.workloads, "steady-workloads", strings.Join(names, ","), "steady: comma-separated workloads")
	flag.StringVar(&o.servers, "steady-servers", strings.Join(steadyServers, ","), "steady: comma-separated servers")
	flag.StringVar(&o.baseline, "steady-baseline", "", "steady: another Larder binary to compare with, such as the last release")
	flag.Float64Var(&o.rate, "steady-rate", 20_000, "steady: requests per second")
	flag.IntVar(&o.memoryMB, "steady-memory", 16, "steady: memory of each server in MiB; the data is eight times as large")
	flag.IntVar(&o.connections, "steady-connections", 32, "steady: number of connections")
	flag.DurationVar(&o.duration, "steady-duration", 0, "steady: a run ends after this time, or after three turnovers of the data; default 40s, or 3s with -quick")
	flag.DurationVar(&o.ttl, "steady-ttl", 30*time.Second, "steady: TTL of the churn workload")
	flag.DurationVar(&o.idleTimeout, "steady-settle", 3*time.Second, "steady: longest wait for a server to become idle after the prefill")
	flag.StringVar(&o.directives, "steady-directives", "", "steady: more arguments for larder server, separated by spaces")
	flag.StringVar(&o.plots, "steady-plots", filepath.Join("bin", "plots"), "steady: directory for the SVG plots")
}

// complete fills in the defaults and validates the options. rounds is the -rounds flag.
func (o *steadyOptions) complete(quick bool, rounds int) error {
	if quick {
		o.duration, rounds = cmp.Or(o.duration, 3*time.Second), cmp.Or(rounds, 1)
	}
	o.duration, o.rounds = cmp.Or(o.duration, 40*time.Second), cmp.Or(rounds, 3)
	if !(o.rate >= 1) || o.connections < 1 || o.memoryMB < 8 || min(o.duration, o.ttl) < time.Second {
		return errors.New("-steady-rate and -steady-connections must be at least 1, -steady-memory at least 8, and -steady-duration and -steady-ttl at least 1s")
	}
	for name := range strings.SplitSeq(o.workloads, ",") {
		if !slices.ContainsFunc(steadyWorkloads, func(w steadyWorkload) bool { return w.name == name }) {
			return fmt.Errorf("-steady-workloads: there is no workload %q; -help lists them", name)
		}
	}
	for name := range strings.SplitSeq(o.servers, ",") {
		if !slices.Contains(steadyServers, name) {
			return fmt.Errorf("-steady-servers: there is no server %q; the servers are %s", name, strings.Join(steadyServers, ", "))
		}
	}
	return nil
}

// steadySession is one workload on one server in one round.
type steadySession struct {
	*bench
	*steadyWorkload
	options    *steadyOptions
	serverName string
	program    string // the server's binary
	round      int
	server     *server
}

// steady runs the steady benchmark. Each round starts each server on an empty directory.
func (b *bench) steady() error {
	o := &b.steadyOptions
	programs, err := b.steadyPrograms()
	if err != nil {
		return err
	}
	b.report.Steady = &steadyReport{Setup: fmt.Sprintf("%s requests per second on %d connections, %d MiB of memory, %d MiB of data, "+
		"until %d turnovers or for %v. Median (range) of %d rounds.",
		number(o.rate), o.connections, o.memoryMB, dataOverMemory*o.memoryMB, steadyTurnovers, o.duration, o.rounds)}
	defer b.report.Steady.addRatios()
	for _, w := range steadyWorkloads {
		if !slices.Contains(strings.Split(o.workloads, ","), w.name) {
			continue
		}
		servers := slices.DeleteFunc(append([]string{"larder", baselineName}, w.peers...), func(name string) bool {
			return programs[name] == ""
		})
		for round := range o.rounds {
			for i := range servers {
				name := servers[(i+round)%len(servers)]
				s := &steadySession{bench: b, steadyWorkload: &w, options: o, serverName: name, program: programs[name], round: round + 1}
				err := s.fixedRate()
				s.server.destroy()
				if err != nil {
					return fmt.Errorf("%s on %s: %w", w.name, name, err)
				}
			}
		}
	}
	return nil
}

// steadyPrograms returns the binaries of the chosen servers that are installed.
func (b *bench) steadyPrograms() (map[string]string, error) {
	programs := map[string]string{}
	for name := range strings.SplitSeq(b.steadyOptions.servers, ",") {
		program := map[string]string{"larder": b.larder, baselineName: b.steadyOptions.baseline,
			"kvrocks": cmp.Or(b.diskOptions.kvrocks, "kvrocks")}[name]
		path, err := exec.LookPath(program)
		switch {
		case program == "":
		case err == nil:
			programs[name] = path
		case program == name || program == "none":
			b.report.note("%s is skipped: it is not in $PATH.", name)
		default:
			return nil, err
		}
	}
	return programs, nil
}

func (s *steadySession) memoryMB() int  { return s.options.memoryMB * max(s.scale, 1) }
func (s *steadySession) dataBytes() int { return dataOverMemory * s.memoryMB() << 20 }

func (s *steadySession) larderDirectives() []string {
	directives := []string{"--appendfsync", "everysec", "--maxmemory", fmt.Sprint(s.memoryMB(), "mb")}
	if s.evicts {
		directives = append(directives, "--maxdisk", strconv.Itoa(s.dataBytes()), "--maxmemory-policy", "allkeys-lru")
	}
	return append(directives, strings.Fields(s.options.directives)...)
}

// startServer sets s.server.
func (s *steadySession) startServer() (err error) {
	switch s.serverName {
	case "kvrocks":
		s.server, err = s.startKvrocks(s.program, s.memoryMB())
	default:
		s.server, err = s.start(s.serverName, append([]string{s.program, "server", "--admin-port", "-1"}, s.larderDirectives()...))
	}
	return err
}
