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

	"github.com/larder-db/larder/internal/test/workloads"
)

// The peers benchmark compares Larder with Valkey on the workloads of applications, with data that fits in memory. All servers write
// a log, with the same sync policy, and stay up. For each workload they get new data, and then take turns in random order.
// The machine's speed drifts within seconds, so short rounds give a steadier ratio than long ones.

// Values of -peers-cores.
const (
	coresShared = "shared" // the servers and the load generator may use all cores
	coresPinned = "pinned" // the servers run on one core, and the load generator on another
)

// peerOptions are the flags of the peers benchmark. Zero values are replaced by defaults.
type peerOptions struct {
	redis      string
	valkey     string
	baseline   string
	cores      string
	match      string
	syncPolicy string
	nodes      int
	keys       int
	duration   time.Duration
}

func (o *peerOptions) register() {
	flag.StringVar(&o.redis, "redis8", "", "peers: the server binary of Redis 8.8, as a further peer; without Valkey, the default is $LARDER_REDIS8, or redis-server in $PATH")
	flag.StringVar(&o.valkey, "valkey", "", "peers, beside, commands, cost, shared, zones: the server binary of Valkey 9.1; default: $LARDER_VALKEY")
	flag.StringVar(&o.baseline, "peers-baseline", "", "peers: another Larder binary to compare with, such as the last release")
	flag.StringVar(&o.cores, "peers-cores", coresShared, "peers: shared, pinned (one node on one core, the load on another), or shared,pinned")
	flag.StringVar(&o.match, "peers-match", "", "peers: run only the workloads whose name contains this text, or equals it after a leading =, or that send this command in upper case; separate several by |")
	flag.StringVar(&o.syncPolicy, "peers-appendfsync", "", "peers: appendfsync of all servers; default everysec, or always with several nodes")
	flag.IntVar(&o.nodes, "peers-nodes", 0, "peers: 1 node, which is the default, or 3 beside a primary with two replicas")
	flag.IntVar(&o.keys, "peers-keys", 0, "peers: number of string keys, with which the other data is scaled; default 100000, or 5000 with -quick")
	flag.DurationVar(&o.duration, "peers-duration", 0, "peers: length of a server's turn in a round; default 200ms, or 50ms with -quick")
}

// complete fills in the defaults and validates the options.
func (o *peerOptions) complete(quick bool) error {
	if quick {
		o.keys, o.duration = cmp.Or(o.keys, 5000), cmp.Or(o.duration, 50*time.Millisecond)
	}
	o.nodes, o.keys, o.duration = cmp.Or(o.nodes, 1), cmp.Or(o.keys, workloads.UsualKeys), cmp.Or(o.duration, 200*time.Millisecond)
	if o.keys < 10 || o.duration < 10*time.Millisecond {
		return errors.New("-peers-keys must be at least 10, and -peers-duration at least 10ms")
	}
	if o.nodes != 1 && o.nodes != voters {
		return fmt.Errorf("-peers-nodes must be 1 or %d", voters)
	}
	if !slices.Contains([]string{"", "always", "everysec", "no"}, o.syncPolicy) {
		return errors.New("-peers-appendfsync must be always, everysec or no")
	}
	for mode := range strings.SplitSeq(o.cores, ",") {
		if mode != coresShared && mode != coresPinned {
			return fmt.Errorf("-peers-cores: unknown mode %q; the modes are %s and %s", mode, coresShared, coresPinned)
		}
		if mode == coresPinned && o.nodes > 1 {
			return errors.New("-peers-cores pinned needs -peers-nodes 1")
		}
	}
	if len(o.workloads()) == 0 {
		return fmt.Errorf("-peers-match: no workload matches %q", o.match)
	}
	return nil
}

// appendfsync returns the sync policy of all servers.
func (o *peerOptions) appendfsync() string {
	if o.nodes > 1 {
		return cmp.Or(o.syncPolicy, "always")
	}
	return cmp.Or(o.syncPolicy, "everysec")
}

// workloads returns the workloads that -peers-match selects.
func (o *peerOptions) workloads() (selected []workloads.Workload) {
	for _, w := range workloads.All() {
		matches := func(text string) bool {
			command, _, _ := strings.Cut(text, ",") // earlier releases had names such as "GET, pipeline 16"
			command, _, _ = strings.Cut(command, " ")
			return strings.Contains(w.Name, text) || text == "="+w.Name || w.Sends(command)
		}
		if slices.ContainsFunc(strings.Split(o.match, "|"), matches) {
			selected = append(selected, w.Scaled(o.keys))
		}
	}
	return selected
}

// baselineName stands for -peers-baseline and -steady-baseline in the report.
const baselineName = "baseline"

// contender is one of the programs that are compared.
type contender struct {
	name     string
	program  string
	isLarder bool
	// waitsForQuorum gives a primary Larder's durability: its clients end each pipeline that writes with waitForQuorum.
	waitsForQuorum bool
}

// contenders returns Larder, the peers and the baseline. The first peer is Valkey if that is installed.
func (b *bench) contenders(o *peerOptions) ([]contender, error) {
	var peers []string
	// The Makefile sets the variables even if the servers are not installed, so only a wrong flag is an error.
	if program, err := exec.LookPath(os.Getenv("LARDER_VALKEY")); err == nil || o.valkey != "" {
		peers = append(peers, cmp.Or(o.valkey, program))
	}
	if o.redis != "" {
		peers = append(peers, o.redis)
	}
	if peers == nil {
		program, _ := exec.LookPath(os.Getenv("LARDER_REDIS8")) // empty after an error
		peers = append(peers, cmp.Or(program, b.redis))
		b.report.note("Valkey 9.1 was not found, so Redis is used. Run make tools, or set -valkey or $LARDER_VALKEY.")
	}
	all := []contender{{name: "Larder", program: b.larder, isLarder: true}}
	for _, program := range peers {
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
		all = append(all, contender{name: name, program: program})
	}
	if o.baseline != "" {
		all = append(all, contender{name: baselineName, program: o.baseline, isLarder: true})
	}
	return all, nil
}

// peers runs the peers benchmark.
func (b *bench) peers() error { return b.runPeers(&b.peerOptions) }

// replicatedWrites runs the unpipelined SETs and the ordinary workloads of the peers benchmark on three nodes.
func (b *bench) replicatedWrites() error {
	o := b.peerOptions
	o.nodes, o.cores, o.match = voters, coresShared, "set, unpipelined|set, one client|ordinary"
	o.baseline = cmp.Or(b.writesBaseline, o.baseline)
	return b.runPeers(&o)
}

func (b *bench) runPeers(o *peerOptions) error {
	contenders, err := b.contenders(o)
	if err != nil {
		return err
	}
	if peer := contenders[1]; o.nodes > 1 && o.appendfsync() == "always" && strings.HasPrefix(peer.name, "Valkey") {
		peer.name, peer.waitsForQuorum = peer.name+" with WAITAOF", true
		contenders = slices.Insert(contenders, 2, peer)
	}
	// Like redis-benchmark, the load generator uses at most one core.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for mode := range strings.SplitSeq(o.cores, ",") {
		if err := b.comparePeers(o, contenders, mode); err != nil {
			return err
		}
	}
	return nil
}

// comparePeers runs all workloads in one mode on new servers.
func (b *bench) comparePeers(o *peerOptions, contenders []contender, mode string) (err error) {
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
	report := &peerReport{Cores: mode, Setup: fmt.Sprintf("%s. Nodes: %d, appendfsync %s, %s string keys. Median (range) of %d rounds of %v.",
		placement, o.nodes, o.appendfsync(), number(float64(o.keys)), b.rounds, o.duration)}
	var deployments []*deployment
	for _, c := range contenders {
		d, err := b.deploy(c, o.nodes, launcher, "--appendfsync", o.appendfsync())
		defer d.destroy()
		if err != nil {
			return err
		}
		deployments, report.Servers = append(deployments, d), append(report.Servers, c.name)
	}
	b.report.Peers = append(b.report.Peers, report)
	for _, w := range o.workloads() {
		result, err := b.compareWorkload(w, deployments, o.duration)
		if err != nil {
			return fmt.Errorf("%s: %w", w.Name, err)
		}
		report.Workloads = append(report.Workloads, result)
		fmt.Fprintln(os.Stderr, report.row(w.Name, result, report.Servers[1:]))
	}
	return nil
}

// compareWorkload runs all rounds of one workload, after a round that warms up the servers.
func (b *bench) compareWorkload(w workloads.Workload, deployments []*deployment, duration time.Duration) (*peerResult, error) {
	var loads []*applicationLoad
	for _, d := range deployments {
		l, err := b.prepareLoad(d, w)
		if err != nil {
			return nil, err
		}
		defer l.conns.close()
		loads = append(loads, l)
	}
	result := &peerResult{Name: w.Name, Group: w.Group, Samples: map[string][]peerSample{}}
	for round := range 1 + b.rounds {
		for _, i := range rand.Perm(len(deployments)) {
			d := deployments[i]
			sample, err := b.measurePeer(d, loads[i], duration)
			if err != nil {
				return nil, err
			}
			if round > 0 {
				result.Samples[d.name] = append(result.Samples[d.name], sample)
			}
		}
	}
	return result, nil
}

// measurePeer runs a load once. The CPU time is that of all nodes until they are idle again, so it includes the background work that
// the writes have started, such as a checkpoint or a rewrite of the log. Waiting for that work also keeps it out of the next turn.
func (b *bench) measurePeer(d *deployment, l *applicationLoad, duration time.Duration) (sample peerSample, err error) {
	cpuBefore, err := totalCPUTime(d.nodes)
	if err != nil {
		return sample, err
	}
	result, err := l.run(b.ctx, duration)
	if err != nil {
		return sample, err
	}
	if err := b.awaitBackgroundWork(d); err != nil {
		return sample, err
	}
	cpuAfter, err := totalCPUTime(d.nodes)
	cpuMicros := float64((cpuAfter - cpuBefore).Microseconds())
	return peerSample{Rate: result.rate(), P99Millis: result.p99(), CPUMicros: cpuMicros / float64(result.requests)}, err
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

// findValkey returns the path of Valkey's server.
func (b *bench) findValkey() (string, error) {
	return exec.LookPath(cmp.Or(b.peerOptions.valkey, os.Getenv("LARDER_VALKEY"), "valkey-server"))
}
