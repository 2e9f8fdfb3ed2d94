package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"
)

// The disk benchmark compares Larder with Kvrocks on data that is several times larger than a server's memory cgroup. Each server loads
// a data set once. The servers then take turns, and are suspended in between: background work that one round leaves behind slows
// down the same server's next round, and never another server.

const (
	diskValueSize  = 1000
	smallValueSize = 100
	diskKeySize    = 16 // of keyOf
	hotKeys        = 1000
)

// diskDataSet describes incompressible data, and the memory of the servers that hold it.
type diskDataSet struct {
	name                  string
	keys, valueSize       int
	memoryMB, cgroupMB    int
	connections, pipeline int
	workloads             string // the default of -disk-workloads
}

var diskDataSets = []diskDataSet{
	{"1kb", 2_000_000, diskValueSize, 128, 384, clients, 16, "get,get-pipelined,mix,set"},
	{"100b", 8_000_000, smallValueSize, 128, 320, clients, 16, "get,get-pipelined,set,set-unsynced"},
	{"10mb", 200, 10_000_000, 256, 768, 4, 1, "set"},
}

// diskWorkload describes the requests of one row.
type diskWorkload struct {
	name, title               string
	writeShare                float64
	zipf, pipelined, unsynced bool
	hot                       bool // see diskServer.hotBesideCold
}

// diskWorkloads run in this order. Reads come first, because writes leave background work behind.
var diskWorkloads = []diskWorkload{
	{name: "get", title: "uniform GET"},
	{name: "get-pipelined", title: "uniform GET", pipelined: true},
	{name: "get-zipf", title: "Zipf GET", zipf: true},
	{name: "get-hot", title: "hot GET beside cold GETs", hot: true},
	{name: "mix", title: "Zipf, half GET and half SET, synced", writeShare: 0.5, zipf: true},
	{name: "set", title: "uniform overwrites, synced", writeShare: 1, pipelined: true},
	{name: "mix-unsynced", title: "Zipf, half GET and half SET, unsynced", writeShare: 0.5, zipf: true, unsynced: true},
	{name: "set-unsynced", title: "uniform overwrites, unsynced", writeShare: 1, pipelined: true, unsynced: true},
}

// diskOptions are the flags of the disk benchmark. Zero values are replaced by defaults.
type diskOptions struct {
	dataSets, workloads, servers string
	scale                        float64
	duration, idleTimeout        time.Duration
	cgroups                      bool
	directives                   string
	kvrocks, baseline            string
	rounds                       int
}

// diskNames returns the valid elements of the flags that select data sets, workloads and servers.
func diskNames() (dataSets, workloads, servers string) {
	for _, set := range diskDataSets {
		dataSets += "," + set.name
	}
	for _, w := range diskWorkloads {
		workloads += "," + w.name
	}
	return dataSets[1:], workloads[1:], "larder,kvrocks"
}

// listHas reports whether a comma-separated list contains name.
func listHas(list, name string) bool { return slices.Contains(strings.Split(list, ","), name) }

func (o *diskOptions) register() {
	dataSets, workloads, servers := diskNames()
	flag.StringVar(&o.dataSets, "disk-sets", dataSets, "disk: comma-separated data sets, named by the size of their values")
	flag.StringVar(&o.workloads, "disk-workloads", "", "disk: comma-separated workloads, of "+workloads+"; default: up to four for each data set")
	flag.StringVar(&o.servers, "disk-servers", servers, "disk and scale: comma-separated servers")
	flag.StringVar(&o.baseline, "disk-baseline", "", "disk and scale: a second larder binary, which runs as one more server")
	flag.Float64Var(&o.scale, "disk-scale", 0, "disk: factor for the number of keys; default 1, or 0.05 with -quick")
	flag.DurationVar(&o.duration, "disk-duration", 0, "disk and scale: length of a round; default 10s, or 1s with -quick")
	flag.DurationVar(&o.idleTimeout, "disk-settle", 15*time.Second, "disk: longest wait for a server to become idle after its load")
	flag.BoolVar(&o.cgroups, "disk-cgroups", true, "disk and scale: limit the memory and page cache of each server with a cgroup")
	flag.StringVar(&o.directives, "disk-directives", "", "disk: more arguments for larder server, separated by spaces; the baseline does not get them")
	flag.StringVar(&o.kvrocks, "kvrocks", os.Getenv("KVROCKS"), "bulk, disk, scale and steady: the kvrocks binary, or none; default: $KVROCKS, or kvrocks in $PATH")
}

// complete fills in the defaults and validates the options. rounds is the -rounds flag.
func (o *diskOptions) complete(quick bool, rounds int) error {
	if quick {
		o.scale, o.duration, rounds = cmp.Or(o.scale, 0.05), cmp.Or(o.duration, time.Second), cmp.Or(rounds, 1)
	}
	o.scale, o.duration, o.rounds = cmp.Or(o.scale, 1), cmp.Or(o.duration, 10*time.Second), cmp.Or(rounds, 3)
	if !(o.scale >= 0.01) || o.duration < 0 || o.rounds < 0 {
		return errors.New("-disk-scale must be at least 0.01, and -disk-duration and -rounds positive")
	}
	check := func(option, list, valid string) error {
		for name := range strings.SplitSeq(list, ",") {
			if !listHas(valid, name) {
				return fmt.Errorf("%s: %q is not one of %s", option, name, valid)
			}
		}
		return nil
	}
	dataSets, workloads, servers := diskNames()
	return errors.Join(check("-disk-sets", o.dataSets, dataSets), check("-disk-workloads", cmp.Or(o.workloads, workloads), workloads),
		check("-disk-servers", o.servers, servers))
}

// disk runs the disk benchmark. A data set that fails does not prevent the others.
func (b *bench) disk() error {
	o := &b.diskOptions
	engines, err := b.selectedEngines()
	if err != nil {
		return err
	}
	r := &diskReport{Setup: fmt.Sprintf("Median (range) of %d rounds of %v. Latencies are those of whole pipelines.", o.rounds, o.duration)}
	b.report.Disk = r
	for _, e := range engines {
		r.Servers = append(r.Servers, e.name)
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(max(runtime.NumCPU()/4, 1))) // idle threads of the load generator would spin
	for _, set := range diskDataSets {
		if !listHas(o.dataSets, set.name) || b.ctx.Err() != nil || errors.Is(err, errNoCgroup) {
			continue
		}
		set.keys = int(float64(set.keys) * o.scale)
		limit := "an unlimited page cache"
		if o.cgroups {
			limit = fmt.Sprintf("a cgroup of %d MiB", set.cgroupMB)
		}
		r.Setup += fmt.Sprintf("\n%s: %d values of %d bytes, %d MiB of memory, %s, %d connections.", set.name, set.keys, set.valueSize, set.memoryMB, limit, set.connections)
		err = errors.Join(err, b.measureDataSet(set, engines))
	}
	return cmp.Or(err, b.ctx.Err())
}

// measureDataSet loads a data set into each server, and runs its workloads.
func (b *bench) measureDataSet(set diskDataSet, engines []diskEngine) (err error) {
	var servers []*diskServer
	load := b.report.Disk.addRow(set.name+": load with MSET, unsynced, once", false)
	for _, engine := range engines {
		s := &diskServer{bench: b, name: engine.name, set: set}
		defer func() { err = errors.Join(err, s.close()) }()
		if err := s.start(engine); err != nil {
			return err
		}
		sample, err := s.load()
		if err != nil {
			return fmt.Errorf("%s: %w", load.Name, err)
		}
		load.add(s.name, sample)
		servers = append(servers, s)
	}
	for _, w := range diskWorkloads {
		if listHas(cmp.Or(b.diskOptions.workloads, set.workloads), w.name) {
			if err := b.measureDiskRow(set, w, servers); err != nil {
				return fmt.Errorf("%s, %s: %w", set.name, w.name, err)
			}
		}
	}
	return nil
}

// measureDiskRow runs the interleaved rounds of one workload, and prints their summary.
func (b *bench) measureDiskRow(set diskDataSet, w diskWorkload, servers []*diskServer) error {
	r, name := b.report.Disk, set.name+": "+w.title
	if w.pipelined && set.pipeline > 1 {
		name += fmt.Sprint(", pipeline ", set.pipeline)
	}
	row := r.addRow(name, w.pipelined && w.writeShare == 0)
	for round := range b.diskOptions.rounds {
		if row.ColdReads {
			if rate, err := b.randomReadRate(); err != nil {
				b.report.note("The disk's random reads are not measured: %v.", err)
			} else {
				r.RandomReads = append(r.RandomReads, rate)
			}
		}
		for i := range servers {
			s := servers[(i+round)%len(servers)]
			sample, err := s.runRound(w)
			if err != nil {
				return err
			}
			row.add(s.name, sample)
		}
	}
	fmt.Fprint(os.Stderr, diskTableHead)
	r.printRow(os.Stderr, row)
	return nil
}
