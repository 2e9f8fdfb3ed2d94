package main

import (
	"cmp"
	"errors"
	"flag"
	"os"
	"slices"
	"strings"
	"time"
)

// Benchmarks of data that is larger than memory run each server in a memory cgroup. The servers take turns, and are suspended in
// between: background work that one round leaves behind slows down the same server's next round, and never another server.

const (
	diskValueSize  = 1000
	smallValueSize = 100
	diskKeySize    = 16 // of keyOf
)

// diskDataSet describes incompressible data, and the memory of the servers that hold it.
type diskDataSet struct {
	keys, valueSize    int
	memoryMB, cgroupMB int
}

// diskOptions are the flags that select and run the servers. Zero values are replaced by defaults.
type diskOptions struct {
	servers               string
	duration, idleTimeout time.Duration
	cgroups               bool
	directives            string
	kvrocks, baseline     string
	rounds                int
}

// listHas reports whether a comma-separated list contains name.
func listHas(list, name string) bool { return slices.Contains(strings.Split(list, ","), name) }

func (o *diskOptions) register() {
	flag.StringVar(&o.servers, "disk-servers", "larder,kvrocks", "scale: comma-separated servers")
	flag.StringVar(&o.baseline, "disk-baseline", "", "scale: a second larder binary, which runs as one more server")
	flag.DurationVar(&o.duration, "disk-duration", 0, "scale: length of a round; default 10s, or 1s with -quick")
	flag.DurationVar(&o.idleTimeout, "disk-settle", 15*time.Second, "scale: longest wait for a server to become idle after its load")
	flag.BoolVar(&o.cgroups, "disk-cgroups", true, "scale: limit the memory and page cache of each server with a cgroup")
	flag.StringVar(&o.directives, "disk-directives", "", "scale: more arguments for larder server, separated by spaces; the baseline does not get them")
	flag.StringVar(&o.kvrocks, "kvrocks", os.Getenv("KVROCKS"), "bulk, scale and steady: the kvrocks binary, or none; default: $KVROCKS, or kvrocks in $PATH")
}

// complete fills in the defaults and validates the options. rounds is the -rounds flag.
func (o *diskOptions) complete(quick bool, rounds int) error {
	if quick {
		o.duration, rounds = cmp.Or(o.duration, time.Second), cmp.Or(rounds, 1)
	}
	o.duration, o.rounds = cmp.Or(o.duration, 10*time.Second), cmp.Or(rounds, 3)
	if o.duration < 0 || o.rounds < 0 {
		return errors.New("-disk-duration and -rounds must be positive")
	}
	return checkChoices("-disk-servers", o.servers, []string{"larder", "kvrocks"})
}
