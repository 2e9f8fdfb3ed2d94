package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"time"
)

// Targets of the netdisk benchmark, for one node.
const (
	minScriptShare         = 0.4 // of the rate of HINCRBY
	maxHotGetP99Millis     = 20
	maxHotSetP99Millis     = 100
	maxSmallHashReads      = 2.1
	maxRangeReads          = 20
	maxDiskRecoverySeconds = 10
)

const netDiskMemoryMB = 64

// netDiskOptions are the flags of the netdisk benchmark.
type netDiskOptions struct {
	keys         int
	parts, match string
	keep         string
	duration     time.Duration
	peak         time.Duration
	drainLimit   time.Duration
	backlogMB    int
	nodeModules  string
}

func (o *netDiskOptions) register() {
	flag.StringVar(&o.parts, "netdisk-parts", "", "comma-separated parts of netdisk, of one, three, kvrocks, peak and bullmq; default all")
	flag.StringVar(&o.match, "netdisk-match", "", "run only the workloads of netdisk whose names match this regular expression")
	flag.StringVar(&o.keep, "netdisk-keep", "", "directory that keeps the filled data for later runs; default: a temporary one")
	flag.DurationVar(&o.duration, "netdisk-duration", 0, "length of a workload of netdisk in each round; default 3s, or 1s with -quick")
	flag.DurationVar(&o.drainLimit, "netdisk-drain-limit", 10*time.Minute, "time after which a round of BullMQ's workers ends early")
	flag.StringVar(&o.nodeModules, "netdisk-node", "bin/node", "directory with the node_modules that contain BullMQ")
}

// complete returns the options with their defaults.
func (o netDiskOptions) complete(quick bool) netDiskOptions {
	if quick {
		o.keys, o.backlogMB, o.peak, o.duration = 100_000, 32, 5*time.Second, cmp.Or(o.duration, time.Second)
	} else {
		o.keys, o.backlogMB, o.peak, o.duration = 600_000, 10*queueMemoryMB, 25*time.Second, cmp.Or(o.duration, 3*time.Second)
	}
	return o
}

// netDisk measures commands on cold keys, on disks whose requests take 1 to 2 ms.
func (b *bench) netDisk() error {
	o := &b.netDiskOptions
	o.keep, b.report.NetDisk = cmp.Or(o.keep, b.dir), new(netDiskReport)
	for _, part := range []measurement{
		{"one", func(b *bench) error { return b.coldCommands("one node", coldSetup{nodes: 1}) }},
		{"three", func(b *bench) error { return b.coldCommands("three nodes", coldSetup{nodes: 3}) }},
		{"kvrocks", (*bench).coldCommandsOfKvrocks},
		{"peak", (*bench).recoveryAfterPeak},
		{"bullmq", (*bench).drainBacklog},
	} {
		if o.parts != "" && !listHas(o.parts, part.name) {
			continue
		}
		if err := part.run(b); err != nil {
			return fmt.Errorf("%s: %w", part.name, err)
		}
	}
	return nil
}

func (b *bench) coldCommandsOfKvrocks() error {
	program, err := exec.LookPath(cmp.Or(b.diskOptions.kvrocks, "kvrocks"))
	if err != nil {
		b.report.note("Kvrocks is skipped: %v. Install the conda-forge package kvrocks, or name the binary with -kvrocks.", err)
		return nil
	}
	return b.coldCommands("Kvrocks", coldSetup{kvrocks: program, nodes: 1})
}

// withColdData is withColdServers for the data of coldWorkloads.
func (b *bench) withColdData(setup coldSetup, use func(*coldServers) error) error {
	name := "larder"
	if setup.kvrocks != "" {
		name = "kvrocks"
	}
	data, err := b.filledDir(fmt.Sprint(name, "-", b.netDiskOptions.keys), setup.kvrocks, b.fillColdData)
	if err != nil {
		return err
	}
	setup.memoryMB = netDiskMemoryMB
	return b.withColdServers(data, setup, use)
}

// coldCommands measures coldWorkloads in rounds, and then a restart or a failover.
func (b *bench) coldCommands(servers string, setup coldSetup) error {
	match, err := regexp.Compile(b.netDiskOptions.match)
	if err != nil {
		return err
	}
	return b.withColdData(setup, func(c *coldServers) error {
		if setup.kvrocks != "" { // Larder bypasses the page cache, of which the cgroup would leave Kvrocks enough for most of a data set
			defer every(250*time.Millisecond, c.dropTables)()
		}
		for range b.rounds {
			for _, w := range coldWorkloads {
				if !match.MatchString(w.name) {
					continue
				}
				sample, err := c.runWorkload(w)
				if err != nil {
					return fmt.Errorf("%s: %w", w.name, err)
				}
				b.report.NetDisk.add(servers, w.name, sample)
			}
		}
		if setup.kvrocks != "" {
			return nil
		}
		if setup.nodes == 1 {
			b.judgeColdCommands(servers)
		}
		if match.MatchString(readingScriptName) {
			if err := c.compareReadingScripts(servers); err != nil {
				return fmt.Errorf("%s: %w", readingScriptName, err)
			}
		}
		if !match.MatchString(nextJob.name) {
			return nil
		}
		return c.crashLeader(servers)
	})
}

// crashLeader kills the leader after a run of nextJob, and measures that workload as soon as writes succeed again. A single node is restarted.
func (c *coldServers) crashLeader(servers string) error {
	if _, err := c.runWorkload(nextJob); err != nil {
		return err
	}
	crashed := c.nodes[c.leader]
	crashed.kill()
	c.dropTables()
	begun := time.Now()
	if len(c.nodes) == 1 {
		if err := crashed.launch(); err != nil {
			return err
		}
	}
	if err := errors.Join(c.findLeader(), c.nodes[c.leader].await(c.ctx, "INCR crashes\r\n", ":")); err != nil {
		return err
	}
	c.report.value(servers+": time until a write succeeds after kill -9, in one run", "s", time.Since(begun).Seconds(), 0, 0)
	sample, err := c.drive(nextJob)
	c.report.NetDisk.add(servers, nextJob.name+", after kill -9", sample)
	return err
}

// judgeColdCommands compares the rows of a single node with the targets.
func (b *bench) judgeColdCommands(servers string) {
	r := b.report.NetDisk
	rate, reads := func(s coldSample) float64 { return s.Rate }, func(s coldSample) float64 { return s.ReadsEach }
	plain := r.column(servers, smallHash.name, rate)
	for _, w := range []coldWorkload{computedKey, nextJob} {
		if shares := r.column(servers, w.name, rate); len(shares) > 0 && len(plain) > 0 {
			for i := range shares {
				shares[i] /= plain[i]
			}
			b.report.atLeastOfRounds(w.name+", over HINCRBY", shares, minScriptShare)
		}
	}
	for _, t := range []struct {
		name  string
		limit float64
	}{{smallHash.name, maxSmallHashReads}, {listRange.name, maxRangeReads}} {
		if rounds := r.column(servers, t.name, reads); len(rounds) > 0 {
			b.report.valueOfRounds("device reads per "+t.name, "", rounds, nil, t.limit)
		}
	}
	worst := func(command string, p99 func(coldSample) float64, limit float64) {
		row := slices.MaxFunc(r.Rows, func(a, b *netDiskRow) int {
			return cmp.Compare(median(column(a.Rounds, p99)), median(column(b.Rounds, p99)))
		})
		b.report.valueOfRounds(fmt.Sprintf("worst p99 of a hot %s (beside %s)", command, row.Workload), "ms", column(row.Rounds, p99), nil, limit)
	}
	if len(r.Rows) > 0 { // those of a single node come first
		worst("GET", func(s coldSample) float64 { return s.HotGetP99 }, maxHotGetP99Millis)
		worst("SET", func(s coldSample) float64 { return s.HotSetP99 }, maxHotSetP99Millis)
	}
}

// netDiskReport is the table of the netdisk benchmark.
type netDiskReport struct {
	Rows []*netDiskRow `json:"rows"`
}

type netDiskRow struct {
	Servers  string       `json:"servers"`
	Workload string       `json:"workload"`
	Rounds   []coldSample `json:"rounds"`
}

func (r *netDiskReport) find(servers, workload string) int {
	return slices.IndexFunc(r.Rows, func(row *netDiskRow) bool { return row.Servers == servers && row.Workload == workload })
}

func (r *netDiskReport) add(servers, workload string, s coldSample) {
	fmt.Fprintln(os.Stderr, (&netDiskRow{servers, workload, []coldSample{s}}).line())
	if r.find(servers, workload) < 0 {
		r.Rows = append(r.Rows, &netDiskRow{Servers: servers, Workload: workload})
	}
	row := r.Rows[r.find(servers, workload)]
	row.Rounds = append(row.Rounds, s)
}

// column returns one field of each round of a row, or nil if the row has not been measured.
func (r *netDiskReport) column(servers, workload string, field func(coldSample) float64) []float64 {
	if i := r.find(servers, workload); i >= 0 {
		return column(r.Rows[i].Rounds, field)
	}
	return nil
}

func (row *netDiskRow) line() string {
	cells := make([][]float64, 8)
	for _, s := range row.Rounds {
		for i, v := range []float64{s.Rate, s.ReadsEach, s.BlockingEach, s.ReadsInFlight, s.WrittenKBEach, s.HotGetP99, s.HotSetP99, s.FollowerLag} {
			cells[i] = append(cells[i], v)
		}
	}
	line := "| " + row.Servers + " | " + row.Workload + " |"
	for _, cell := range cells {
		line += " " + medianAndRange(cell) + " |"
	}
	return line
}

func (r *netDiskReport) print(out io.Writer) {
	fmt.Fprintln(out, "| servers | workload | per second | reads each | of them blocking | reads in flight | KB written each | hot GET p99, ms | hot SET p99, ms | followers' lag, ms |")
	fmt.Fprintln(out, "|---|---|---|---|---|---|---|---|---|---|")
	for _, row := range r.Rows {
		fmt.Fprintln(out, row.line())
	}
}
