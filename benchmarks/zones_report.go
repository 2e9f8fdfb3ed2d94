package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
)

// The metrics of the zones benchmark, by their titles in the report.
const (
	zoneRequests   = "requests/s"
	zoneGetP50     = "GET p50, ms"
	zoneGetP99     = "GET p99, ms"
	zoneSetP50     = "SET p50, ms"
	zoneSetP99     = "SET p99, ms"
	zoneRoundTrips = "round trips per GET"
	zoneLocal      = "GETs without a message"
	zoneStale      = "stale reads"
	zoneCPU        = "CPU, µs"
	zoneBusiest    = "busiest node's share of CPU"
	zoneSwitches   = "context switches"
	zoneSyscalls   = "system calls"
	zonePackets    = "packets between zones"
	zoneBytes      = "bytes between zones"
	zonePause      = "pause of writes, ms"
)

var zoneMetrics = append([]string{zoneRequests, zoneGetP50, zoneGetP99, zoneSetP50, zoneSetP99, zoneRoundTrips, zoneLocal, zoneStale,
	zoneCPU, zoneBusiest, zoneSwitches, zoneSyscalls, zonePackets, zoneBytes, zonePause}, zoneStepNames()...)

// zoneSample holds the metrics of one measurement.
type zoneSample map[string]float64

func (s zoneSample) String() string {
	var values []string
	for _, metric := range zoneMetrics {
		if value, ok := s[metric]; ok {
			values = append(values, metric+" "+number(value))
		}
	}
	return strings.Join(values, "; ")
}

// zoneTargets bound a server's metric, or its ratio to that of another server in the same round.
var zoneTargets = []struct {
	part, server, metric, over string
	target
}{
	{"distant", zoneDefault, zoneRoundTrips, "", target{AtMost: 1.2}},
	{"own", zoneDefault, zoneBytes, "", target{AtMost: 700}},
	{"own", zoneLeases, zoneGetP50, zoneValkey, target{AtMost: 2}},
	{"own", zoneLeases, zoneLocal, "", target{AtLeast: 0.9}},
	{"own", zoneLeases, zoneBytes, "", target{AtMost: 400}},
	{"own", zoneLeases, zoneSetP50, zoneDefault, target{AtMost: 2}}, // two round trips instead of one
	{"kill", zoneLeases, zonePause, "", target{AtMost: 500}},
	{"reads", zoneLeases, zoneBusiest, "", target{AtMost: 0.45}},
	{"idle", zoneDefault, zoneSwitches, "", target{AtMost: 300}},
	{"idle", zoneLeases, zoneSwitches, "", target{AtMost: 300}},
	{"leader", zoneDefault, zoneSetP50, zoneValkey, target{AtMost: 2.3}},
	{"own", zoneLeases, zoneCPU, zoneValkey, target{AtMost: 2}},
	{"own", zoneLeases, zoneGetP99, zoneValkey, target{AtMost: 3}},
	{"steps", zoneDefault, stepSet, "", target{AtMost: 1.3}},
	{"steps", zoneDefault, stepTake, "", target{AtMost: 1.3}},
	{"steps", zoneDefault, stepPoll, "", target{AtMost: 1.2}},
	{"steps", zoneDefault, stepEmptyPop, "", target{AtMost: 1.2}},
	{"steps", zoneDefault, stepLock, "", target{AtMost: 5}},
	{"steps", zoneDefault, stepSession, "", target{AtMost: 1.3}},
	{"steps", zoneDefault, stepDelivery, "", target{AtMost: 2.4}},
	{"only-writes", zoneDefault, zoneSetP50, zoneValkey, target{AtMost: 2.2}},
	{"only-writes", zoneDefault, zoneSetP99, zoneValkey, target{AtMost: 5}},
}

// zonesReport holds the samples of all rounds, by part and server.
type zonesReport map[string]map[string][]zoneSample

func (r zonesReport) add(part, server string, s zoneSample) {
	if r[part] == nil {
		r[part] = map[string][]zoneSample{}
	}
	r[part][server] = append(r[part][server], s)
}

// values returns a metric of each round that has it, divided by that of the server over unless that is empty.
func (r zonesReport) values(part, server, metric, over string) (values []float64) {
	for round, s := range r[part][server] {
		value, ok := s[metric]
		if others := r[part][over]; ok && over == "" {
			values = append(values, value)
		} else if ok && round < len(others) && others[round][metric] > 0 {
			values = append(values, value/others[round][metric])
		}
	}
	return values
}

func (r zonesReport) print(out io.Writer) {
	fmt.Fprintf(out, "Three zones, about 1 ms apart. Unless stated, clients use the node in their zone, %v %% of the requests are writes, "+
		"and costs are those of all nodes per request.\n", 100*zoneWrites)
	for _, part := range zoneParts {
		servers := slices.DeleteFunc(slices.Clone(zoneServers), func(server string) bool { return r[part.name][server] == nil })
		if len(servers) == 0 {
			continue
		}
		printHeader(out, append([]string{part.name + ": " + part.title}, servers...))
		for _, metric := range zoneMetrics {
			var cells []string
			for _, server := range servers {
				cells = append(cells, medianAndRange(r.values(part.name, server, metric, "")))
			}
			if cmp.Or(cells...) != "" {
				fmt.Fprintf(out, "| %s | %s |\n", metric, strings.Join(cells, " | "))
			}
		}
	}
	printHeader(out, []string{"part", "server", "metric", "result", "target", ""})
	for _, t := range zoneTargets {
		values := r.values(t.part, t.server, t.metric, t.over)
		if len(values) == 0 {
			continue
		}
		bound, met := "at most "+number(t.AtMost), median(values) <= t.AtMost
		if t.AtLeast != 0 {
			bound, met = "at least "+number(t.AtLeast), median(values) >= t.AtLeast
		}
		if t.over != "" {
			t.server += " over " + t.over
			t.metric, _, _ = strings.Cut(t.metric, ",") // a ratio has no unit
		}
		fmt.Fprintf(out, "| %s | %s | %s | %s | %s | %s |\n", t.part, t.server, t.metric, medianAndRange(values), bound, verdict(met))
	}
}
