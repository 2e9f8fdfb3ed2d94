package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The peers benchmark compares one Larder node with Redis and Valkey on data that fits in memory. All servers write a log, with the
// same sync policy. They are loaded once and stay up. Each round runs every workload on one server after the other, in random order.
// The machine's speed drifts within seconds, so many short rounds give a steadier ratio than a few long ones.

// Values of -peers-cores.
const (
	coresShared = "shared" // the servers and the load generator may use all cores
	coresPinned = "pinned" // the servers run on one core, and the load generator on another
)

const (
	largeValueSize = 100_000
	largeValueKeys = 200
	newMembers     = 1_000_000_000 // a range of numbers so large that almost every member drawn from it is new

	idlePollInterval = 40 * time.Millisecond
	maxIdleWait      = 3 * time.Second
)

// peerOptions are the flags of the peers benchmark. Zero values are replaced by defaults.
type peerOptions struct {
	redis    string
	valkey   string
	baseline string
	cores    string
	match    string
	keys     int
	duration time.Duration
	rounds   int
}

func (o *peerOptions) register() {
	flag.StringVar(&o.redis, "redis8", "", "peers: the server binary of Redis 8.8; default: $LARDER_REDIS8, or redis-server in $PATH")
	flag.StringVar(&o.valkey, "valkey", "", "peers, fleet, zones: the server binary of Valkey 9.1; default: $LARDER_VALKEY")
	flag.StringVar(&o.baseline, "peers-baseline", "", "peers: another Larder binary to compare with, such as the last release")
	flag.StringVar(&o.cores, "peers-cores", coresShared, "peers: shared, pinned (the server on one core, the load on another), or shared,pinned")
	flag.StringVar(&o.match, "peers-match", "", "peers: run only the workloads whose name contains this text, or one of several that are separated by |")
	flag.IntVar(&o.keys, "peers-keys", 0, "peers: number of keys, and of fields in the large hash; default 300000, or 20000 with -quick")
	flag.DurationVar(&o.duration, "peers-duration", 0, "peers: length of each workload; default 500ms, or 100ms with -quick")
}

// complete fills in the defaults and validates the options.
func (o *peerOptions) complete(quick bool, rounds int) error {
	o.rounds = max(rounds, 0)
	if quick {
		o.keys, o.duration, o.rounds = cmp.Or(o.keys, 20_000), cmp.Or(o.duration, 100*time.Millisecond), cmp.Or(o.rounds, 1)
	}
	o.keys, o.duration, o.rounds = cmp.Or(o.keys, 300_000), cmp.Or(o.duration, 500*time.Millisecond), cmp.Or(o.rounds, 12)
	if o.keys < 10 || o.duration < 10*time.Millisecond {
		return errors.New("-peers-keys must be at least 10, and -peers-duration at least 10ms")
	}
	for mode := range strings.SplitSeq(o.cores, ",") {
		if mode != coresShared && mode != coresPinned {
			return fmt.Errorf("-peers-cores: unknown mode %q; the modes are %s and %s", mode, coresShared, coresPinned)
		}
	}
	if len(o.workloads()) == 0 {
		return fmt.Errorf("-peers-match: no workload's name contains %q", o.match)
	}
	return nil
}

// peerWorkload is one row of the comparison.
type peerWorkload struct {
	workload
	name       string
	syncPolicy string
	preload    string // a command template that runs once for each of the workload's keys before the first round
	readOnly   bool
	scratchKey string // deleted after each run, so that all runs start with an empty collection
}

// workloads returns the workloads that -peers-match selects.
func (o *peerOptions) workloads() []peerWorkload {
	const (
		set       = "SET key:# VALUE"
		get       = "GET key:#"
		setEx     = "SET expiring:# VALUE EX 36000"
		setLarge  = "SET large:# VALUE"
		hsetLarge = "HSET hash field:# VALUE"
		hsetSmall = "HSET user:# name VALUE visits #"
	)
	var all []peerWorkload
	add := func(name, command, preload string, connections, pipeline int, changes ...func(*peerWorkload)) {
		w := peerWorkload{name: fmt.Sprintf("%s, pipeline %d", name, pipeline), syncPolicy: "everysec", preload: preload, workload: workload{
			command: command, keys: o.keys, valueSize: valueBytes, connections: connections, pipeline: pipeline, duration: o.duration}}
		if connections == 1 {
			w.name = name + ", one client"
		} else if connections != clients {
			w.name = fmt.Sprintf("%s, %d connections", name, connections)
		}
		for _, change := range changes {
			change(&w)
		}
		if slices.ContainsFunc(strings.Split(o.match, "|"), func(text string) bool { return strings.Contains(w.name, text) }) {
			all = append(all, w)
		}
	}
	readOnly := func(w *peerWorkload) { w.readOnly = true }
	always := func(w *peerWorkload) { w.syncPolicy = "always" }
	large := func(w *peerWorkload) { w.keys, w.valueSize = largeValueKeys, largeValueSize }
	growing := func(w *peerWorkload) { w.keys, w.scratchKey = newMembers, strings.Fields(w.command)[1] }

	add("SET", set, set, clients, 16)
	add("SET", set, set, clients, 1)
	add("SET", set, set, 1, 1)
	add("GET", get, set, clients, 16, readOnly)
	add("GET", get, set, clients, 1, readOnly)
	add("GET", get, set, 1, 1, readOnly)
	add("GET", get, set, 1000, 1, readOnly)
	add("MGET of 10", "MGET"+strings.Repeat(" key:#", 10), set, clients, 1, readOnly)
	add("SET with EX", setEx, setEx, clients, 16)
	add("SET with appendfsync always", set, set, clients, 16, always)
	add("SET with appendfsync always", set, set, clients, 1, always)
	add("SET with appendfsync always", set, set, 1, 1, always)
	add("HSET in one large hash", hsetLarge, hsetLarge, clients, 16)
	add("HGET in one large hash", "HGET hash field:#", hsetLarge, clients, 16, readOnly)
	add("HSET in small hashes", hsetSmall, hsetSmall, clients, 16, func(w *peerWorkload) { w.keys /= 10 })
	add("SADD of new members", "SADD set member:#", "", clients, 16, growing)
	add("ZADD of new members", "ZADD zset # member:#", "", clients, 16, growing)
	add("LPUSH", "LPUSH list VALUE", "", clients, 16, growing)
	add("GET of 100 kB", "GET large:#", setLarge, clients, 1, large, readOnly)
	add("SET of 100 kB", setLarge, setLarge, clients, 1, large)
	return all
}

// baselineName stands for -peers-baseline and -steady-baseline in the report.
const baselineName = "baseline"

// contender is one of the servers that are compared.
type contender struct {
	name string
	args []string
}

// contenders returns Larder, followed by the peers that are installed and the baseline.
func (b *bench) contenders() ([]contender, error) {
	all := []contender{{"Larder", []string{b.larder, "server", "--admin-port", "-1"}}}
	for _, peer := range []struct{ name, flag, program, variable, fallback string }{
		{"Redis 8.8", "-redis8", b.peerOptions.redis, "LARDER_REDIS8", b.redis},
		{"Valkey 9.1", "-valkey", b.peerOptions.valkey, "LARDER_VALKEY", ""},
	} {
		// The Makefile sets the variables even if the servers are not installed, so only a wrong flag is an error.
		program, err := exec.LookPath(cmp.Or(peer.program, os.Getenv(peer.variable)))
		switch {
		case err == nil:
		case peer.program != "":
			return nil, fmt.Errorf("%s: %w", peer.flag, err)
		case peer.fallback == "":
			b.report.note("%s was not found and is skipped. Run make tools, or set %s or $%s.", peer.name, peer.flag, peer.variable)
			continue
		default:
			program = peer.fallback
			b.report.note("%s was not found, so the installed redis-server is used. Run make tools, or set %s or $%s.", peer.name, peer.flag, peer.variable)
		}
		output, err := exec.CommandContext(b.ctx, program, "--version").Output()
		if err != nil {
			return nil, fmt.Errorf("%s --version: %w", program, err)
		}
		var product, version string
		if _, err := fmt.Sscanf(string(output), "%s server v=%s", &product, &version); err != nil {
			return nil, fmt.Errorf("%s --version: unexpected output %q", program, output)
		}
		name := product + " " + version
		if name == all[len(all)-1].name {
			return nil, fmt.Errorf("both peers are %s", name)
		}
		all = append(all, contender{name, []string{program, "--appendonly", "yes", "--save", ""}})
	}
	if program := b.peerOptions.baseline; program != "" {
		all = append(all, contender{baselineName, slices.Concat([]string{program}, all[0].args[1:])})
	}
	return all, nil
}

// peers runs the peers benchmark.
func (b *bench) peers() error {
	contenders, err := b.contenders()
	if err != nil {
		return err
	}
	// Like redis-benchmark, the load generator uses at most one core.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for mode := range strings.SplitSeq(b.peerOptions.cores, ",") {
		if err := b.comparePeers(contenders, mode); err != nil {
			return err
		}
	}
	return nil
}

// comparePeers runs all rounds of one mode on new servers.
func (b *bench) comparePeers(contenders []contender, mode string) (err error) {
	o := &b.peerOptions
	var launcher []string
	placement := "The servers and the load generator share all cores"
	if mode == coresPinned {
		var unpin func() error
		if launcher, unpin, err = pinLoadGenerator(); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, unpin()) }()
		placement = "The server runs on one core, and the load generator on another"
	}
	report := &peerReport{Cores: mode, Setup: fmt.Sprintf("%s. Unless stated: %d connections, %s keys or fields, values of %d bytes, appendfsync everysec. "+
		"%v per workload. Median (range) of %d rounds.", placement, clients, number(float64(o.keys)), valueBytes, o.duration, o.rounds)}
	for _, c := range contenders {
		report.Servers = append(report.Servers, c.name)
	}
	b.report.Peers = append(b.report.Peers, report)

	workloads := o.workloads()
	servers := map[string][]*server{} // by sync policy, in the order of contenders
	for _, w := range workloads {
		if servers[w.syncPolicy] != nil {
			continue
		}
		for _, c := range contenders {
			s, err := b.start(c.name, slices.Concat(launcher, c.args, []string{"--appendfsync", w.syncPolicy}))
			defer s.destroy()
			if err != nil {
				return err
			}
			if err := b.preload(s, w.syncPolicy, workloads); err != nil {
				return err
			}
			servers[w.syncPolicy] = append(servers[w.syncPolicy], s)
		}
	}
	for range o.rounds {
		for _, w := range workloads {
			for _, i := range rand.Perm(len(contenders)) {
				s := servers[w.syncPolicy][i]
				sample, err := b.measurePeer(s, w)
				if err != nil {
					return fmt.Errorf("%s: %w", w.name, err)
				}
				report.addSample(w.name, s.name, sample)
			}
		}
	}
	return nil
}

// preload writes the data that the workloads with the given sync policy need.
func (b *bench) preload(s *server, syncPolicy string, workloads []peerWorkload) error {
	loaded := map[string]bool{}
	for _, w := range workloads {
		if w.syncPolicy != syncPolicy || w.preload == "" || loaded[w.preload] {
			continue
		}
		loaded[w.preload] = true
		fill := workload{command: w.preload, keys: w.keys, valueSize: w.valueSize, connections: fillers, pipeline: fillDepth, sequential: true, requests: w.keys}
		if _, err := b.drive(s, fill); err != nil {
			return fmt.Errorf("%s: %w", w.preload, err)
		}
	}
	return b.awaitIdle(s)
}

// measurePeer runs a workload once. The CPU time includes the background work that the writes cause, such as a checkpoint or a rewrite
// of the log. Waiting for that work also keeps it out of the next server's run.
func (b *bench) measurePeer(s *server, w peerWorkload) (sample peerSample, err error) {
	cpuBefore, err := s.cpuTime()
	if err != nil {
		return sample, err
	}
	result, err := b.drive(s, w.workload)
	if err != nil {
		return sample, err
	}
	if result.requests == 0 {
		return sample, fmt.Errorf("no request was sent to %s within %v", s.name, w.duration)
	}
	if !w.readOnly {
		if err := b.awaitIdle(s); err != nil {
			return sample, err
		}
	}
	cpuAfter, err := s.cpuTime()
	if err != nil {
		return sample, err
	}
	sample = peerSample{Rate: result.rate(), P99Millis: result.p99(), CPUMicros: float64((cpuAfter - cpuBefore).Microseconds()) / float64(result.requests)}
	if w.scratchKey == "" {
		return sample, nil
	}
	if err := b.runCommand(s, ':', "DEL", w.scratchKey); err != nil {
		return sample, err
	}
	return sample, b.awaitIdle(s)
}

// awaitIdle waits until the server uses almost no CPU and has no child process that rewrites its log, or until maxIdleWait has passed.
func (b *bench) awaitIdle(s *server) error {
	conns, err := b.connect(s, 1)
	defer conns.close()
	if err != nil {
		return err
	}
	conn := conns.list[0]
	for deadline := time.Now().Add(maxIdleWait); time.Now().Before(deadline); {
		before, err := s.cpuTime()
		if err != nil {
			return err
		}
		time.Sleep(idlePollInterval)
		info, err := conn.info("persistence")
		if err != nil {
			return err
		}
		after, err := s.cpuTime()
		if err != nil {
			return err
		}
		if after-before <= idlePollInterval/4 && !strings.Contains(info, "aof_rewrite_in_progress:1") {
			break
		}
	}
	return nil
}

// pinLoadGenerator restricts this process to the last of its CPUs until unpin is called. launcher is the prefix of a command line
// that runs a server on the first CPU.
func pinLoadGenerator() (launcher []string, unpin func() error, err error) {
	allowed, err := procField(os.Getpid(), "status", "Cpus_allowed_list") // such as "0-3,8"
	if err != nil {
		return nil, nil, err
	}
	cpus := strings.FieldsFunc(allowed, func(r rune) bool { return r == ',' || r == '-' })
	if len(cpus) < 2 {
		return nil, nil, errors.New("pinning the server and the load generator needs two cores")
	}
	return []string{"taskset", "--cpu-list", cpus[0]}, func() error { return pinSelf(allowed) }, pinSelf(cpus[len(cpus)-1])
}

// pinSelf restricts this process to a list of CPUs, such as "0-3,8".
func pinSelf(list string) error {
	if output, err := exec.Command("taskset", "--all-tasks", "--cpu-list", "--pid", list, strconv.Itoa(os.Getpid())).CombinedOutput(); err != nil {
		return fmt.Errorf("taskset: %w: %s", err, output)
	}
	return nil
}
