// Command benchmarks runs Larder beside other servers on the same machine, in interleaved rounds, and prints medians, ranges and
// ratios as Markdown tables:
//
//	go run ./benchmarks [-quick] [-rounds n] [-only name,…] [-json file]
//
// Each part has the file of its name, unless another is given. docs/performance.md has their methods and results.
//
//	peers         the workloads of applications in memory, beside Valkey 9.1
//	writes        its unpipelined SETs on three nodes (peers.go)
//	memory        the memory per key and member, beside the installed redis-server
//	failover      the pause after a leader's failure (cluster_failover.go)
//
// These run only if -only names them:
//
//	commands      the CPU time of every command, beside Valkey 9.1 (every_command.go)
//	cost          the CPU time and latency of an ordinary load on 1 to 9 nodes, beside a Valkey Cluster
//	beside        the latency of an application beside heavy clients and background work
//	steady        a full cache at a fixed request rate
//	scale         one large node, beside Kvrocks
//	bulk          backups and new replicas
//	queues        the jobs that job frameworks lose or repeat in failovers
//	search        FT.SEARCH
//	profile       CPU profiles of the workloads of peers
//
// These also need root:
//
//	zones         an ordinary load in three zones
//	shared        an application with one connection there
//	netdisk       cold keys on a disk with latency
//
// Loads come from two generators: open_loop.go sends on a schedule, whatever the replies, and each client of closed_loop.go waits for its
// replies. The overload of netdisk models a connection pool, whose queues and timeouts are its subject.
//
// One server is measured at a time, after the others have become idle. All traffic is on the loopback interface or between private
// network namespaces, the run has a time limit, and every process that it starts is stopped.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

// bench holds the state shared by all benchmarks.
type bench struct {
	ctx    context.Context
	dir    string // for data; removed at the end
	larder string // path of the binary
	redis  string
	rounds int
	sizes  sizes
	report report
	cgroup *controlGroup // for new servers; nil if they have no limits

	peerOptions    peerOptions
	besideOptions  besideOptions
	bulkOptions    bulkOptions
	commandOptions commandOptions
	costOptions    costOptions
	diskOptions    diskOptions
	scaleOptions   scaleOptions
	searchOptions  searchOptions
	steadyOptions  steadyOptions
	zonesOptions   zonesOptions
	sharedOptions  sharedOptions

	netDiskOptions netDiskOptions
	queuesOptions  queuesOptions
	writesBaseline string // path of a second binary, or ""
	profileDir     string
}

// sizes are the data sizes and durations of the benchmarks.
type sizes struct {
	keys        int           // for benchmarks that fill a server with strings
	seconds     time.Duration // approximate length of a throughput measurement
	manyItems   int           // for memory per key and per member
	mix         time.Duration // length of the longer measurements
	observation time.Duration // for observing background work
	kills       int           // leader kills
	workers     int           // idle clients
}

var fullSizes = sizes{keys: 1_000_000, seconds: 4 * time.Second, manyItems: 3_000_000, mix: 10 * time.Second, observation: time.Minute,
	kills: 30, workers: 10_000}

var quickSizes = sizes{keys: 100_000, seconds: time.Second, manyItems: 300_000, mix: 3 * time.Second, observation: 5 * time.Second,
	kills: 5, workers: 1000}

// measurement is a benchmark that -only can select.
type measurement struct {
	name string
	run  func(*bench) error
}

var measurements = []measurement{
	{"peers", (*bench).peers},
	{"commands", (*bench).everyCommand},
	{"cost", (*bench).cost},
	{"memory", (*bench).memory},
	{"writes", (*bench).replicatedWrites},
	{"failover", (*bench).failover},
	{"queues", (*bench).queues},
	{"search", (*bench).search},
	{"beside", (*bench).beside},
	{"bulk", (*bench).bulk},
	{"scale", (*bench).largeNode},
	{"netdisk", (*bench).netDisk},
	{"steady", (*bench).steady},
	{"zones", (*bench).zones},
	{"shared", (*bench).shared},
	{"profile", (*bench).profile},
}

// longMeasurements take long or need special setup, and run only if -only names them.
var longMeasurements = []string{"commands", "cost", "queues", "search", "beside", "bulk", "scale", "netdisk", "steady", "zones", "shared", "profile"}

func isLong(name string) bool { return slices.Contains(longMeasurements, name) }

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "benchmarks:", err)
		os.Exit(1)
	}
}

func run() error {
	if dir := os.Getenv(imageDirVariable); dir != "" {
		return serveImage(dir)
	}
	if os.Getenv(zoneRouterVariable) != "" {
		return routeZones()
	}
	if config := os.Getenv(applicationVariable); config != "" {
		return runApplication(config)
	}
	return runBenchmarks()
}

// runBenchmarks parses the flags, and runs the parts that they select.
func runBenchmarks() error {
	var names []string
	for _, m := range measurements {
		names = append(names, m.name)
	}
	rounds := flag.Int("rounds", 0, "number of interleaved rounds, whose median is reported; default 5, 3 for beside, bulk, cost, netdisk, scale, shared, steady and zones, or 1 with -quick")
	quick := flag.Bool("quick", false, "run one round with small sizes, as a smoke test")
	only := flag.String("only", "", "comma-separated parts to run, of "+strings.Join(names, ", "))
	jsonFile := flag.String("json", "", "file to write the results to, as JSON")
	dataDir := flag.String("dir", "", "directory for the data, on the disk to measure; default: the system's temporary directory")
	limit := flag.Duration("limit", 0, "time limit of the whole run; default 50m, or 4h with a part that runs only if -only names it")
	program := flag.String("larder", "", "larder's binary; default: built from the sources here")
	writesBaseline := flag.String("writes-baseline", "", "writes: another Larder binary to compare with, such as the last release")
	profileDir := flag.String("profile-dir", "bin/profiles", "profile: directory for the CPU profiles")
	var disk diskOptions
	disk.register()
	var peers peerOptions
	peers.register()
	var commands commandOptions
	commands.register()
	var cost costOptions
	cost.register()
	var search searchOptions
	search.register()
	var steady steadyOptions
	steady.register()
	var bulk bulkOptions
	bulk.register()
	var netDisk netDiskOptions
	netDisk.register()
	var scale scaleOptions
	scale.register()
	var zones zonesOptions
	zones.register()
	var shared sharedOptions
	shared.register()
	var queues queuesOptions
	queues.register()
	var beside besideOptions
	beside.register()
	flag.Parse()
	if err := errors.Join(shared.complete(*quick), scale.complete(*quick), bulk.complete(*quick, *rounds), steady.complete(*quick, *rounds),
		search.complete(*quick), peers.complete(*quick), cost.complete(*quick), disk.complete(*quick, *rounds), zones.complete(*quick), queues.complete(*quick),
		beside.complete(*quick, *rounds)); err != nil {
		return err
	}
	if slices.ContainsFunc(strings.Split(*only, ","), isLong) {
		*limit = cmp.Or(*limit, 4*time.Hour)
	}

	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	ctx, cancel = context.WithTimeout(ctx, cmp.Or(*limit, 50*time.Minute))
	defer cancel()

	b := &bench{ctx: ctx, rounds: 5, sizes: fullSizes, larder: *program, writesBaseline: *writesBaseline, profileDir: *profileDir, peerOptions: peers, diskOptions: disk, searchOptions: search, steadyOptions: steady}
	b.costOptions, b.bulkOptions, b.scaleOptions, b.zonesOptions, b.sharedOptions = cost, bulk, scale, zones, shared
	b.netDiskOptions, b.queuesOptions, b.besideOptions, b.commandOptions = netDisk.complete(*quick), queues, beside, commands
	if *quick {
		b.rounds, b.sizes = 1, quickSizes
	}
	if *rounds > 0 {
		b.rounds = *rounds
	}
	if slices.Contains([]string{"beside", "bulk", "cost", "netdisk", "scale", "shared", "steady", "zones"}, *only) {
		b.rounds = disk.rounds
	}
	chosen, err := choose(*only)
	if err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp(*dataDir, "larder-benchmarks-"); err != nil {
		return err
	}
	defer os.RemoveAll(b.dir)
	if err := b.findPrograms(*quick); err != nil {
		return err
	}
	if err := b.describeMachine(); err != nil {
		return err
	}
	return b.runAll(chosen, *jsonFile)
}

// runAll runs the measurements and prints their report. If jsonFile is not empty, it also writes the report there.
func (b *bench) runAll(chosen []measurement, jsonFile string) error {
	for _, m := range chosen {
		fmt.Fprintf(os.Stderr, "== %s\n", m.name)
		if err := m.run(b); err != nil {
			b.report.print(os.Stdout) // partial results
			return fmt.Errorf("%s: %w", m.name, err)
		}
	}
	b.report.print(os.Stdout)
	if jsonFile != "" {
		return b.report.writeJSON(jsonFile)
	}
	return nil
}

// choose returns the named measurements, or all but the long ones if only is empty.
func choose(only string) ([]measurement, error) {
	if only == "" {
		return slices.DeleteFunc(slices.Clone(measurements), func(m measurement) bool { return isLong(m.name) }), nil
	}
	var chosen []measurement
	for name := range strings.SplitSeq(only, ",") {
		before := len(chosen)
		for _, m := range measurements {
			if m.name == name {
				chosen = append(chosen, m)
			}
		}
		if len(chosen) == before {
			return nil, fmt.Errorf("unknown part %q", name)
		}
	}
	return chosen, nil
}

// releaseProfile is the profile of release builds, relative to the root of the repository.
const releaseProfile = "cmd/larder/release.pgo"

// findPrograms locates Redis, and builds Larder unless a binary was given. In the root of the repository that is an
// optimized build like a release's, unless quick is set.
func (b *bench) findPrograms(quick bool) error {
	var err error
	if b.redis, err = exec.LookPath("redis-server"); err != nil {
		return errors.New("redis-server is not installed: make tools installs it")
	}
	if b.larder != "" {
		return nil
	}
	b.larder = filepath.Join(b.dir, "larder")
	profile := "off"
	if _, err := os.Stat(releaseProfile); err == nil && !quick {
		profile = releaseProfile
	}
	build := exec.CommandContext(b.ctx, "go", "build", "-pgo="+profile, "-trimpath", "-o", b.larder, "github.com/larder-db/larder/cmd/larder")
	if !quick {
		build.Env = append(os.Environ(), "CGO_ENABLED=0") // as in deploy/release.sh; with cgo, Pebble uses another allocator and zstd library
	}
	build.Stderr = os.Stderr
	return build.Run()
}

// describeMachine records the properties of the machine that affect the results most.
func (b *bench) describeMachine() error {
	version, err := exec.CommandContext(b.ctx, b.redis, "--version").Output()
	if err != nil {
		return err
	}
	syncLatency, err := syncTime(b.dir)
	if err != nil {
		return err
	}
	words := strings.Fields(string(version))
	b.report.Machine = fmt.Sprintf("%d cores, fdatasync of 4 KiB %v, %s, redis-server %s, %d rounds unless stated",
		runtime.NumCPU(), syncLatency.Round(10*time.Microsecond), runtime.GOOS+"/"+runtime.GOARCH,
		strings.TrimPrefix(words[min(2, len(words)-1)], "v="), b.rounds)
	return nil
}

// syncTime returns the median time to overwrite and sync 4 KiB.
func syncTime(dir string) (time.Duration, error) {
	f, err := os.Create(filepath.Join(dir, "sync"))
	if err != nil {
		return 0, err
	}
	defer f.Close()
	block := make([]byte, 4096)
	var times []time.Duration
	for range 200 {
		before := time.Now()
		if _, err := f.WriteAt(block, 0); err != nil {
			return 0, err
		}
		if err := syncData(f); err != nil {
			return 0, err
		}
		times = append(times, time.Since(before))
	}
	return median(times), nil
}
