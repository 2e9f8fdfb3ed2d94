package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// The metrics of the shared benchmark. sharedScript reports the first two, and the others are numbers of round trips.
const (
	sharedRate         = "rate"
	sharedP50          = "p50"
	sharedFromFollower = "follower's zone"
	sharedFromLeader   = "leader's zone"
)

// sharedReport holds the samples of all rounds, by workload or request, and by server.
type sharedReport zonesReport

func (r sharedReport) print(out io.Writer) {
	values := zonesReport(r).values
	servers := slices.DeleteFunc(slices.Clone(zoneServers), func(server string) bool { return r[sharedWorkloads[0].name][server] == nil })
	printRow := func(cells []string) { fmt.Fprintf(out, "| %s |\n", strings.Join(cells, " | ")) }

	fmt.Fprintf(out, "One connection of ioredis with %d concurrent requests, from a follower's zone. The zones are about 1 ms apart.\n", sharedConcurrency)
	printHeader(out, []string{"requests", "server", "per second", "p50, ms", "over Valkey's rate", "target", ""})
	for _, w := range sharedWorkloads {
		for _, server := range servers {
			ratios := values(w.name, server, sharedRate, zoneValkey)
			var ratio, bound, outcome string
			if server != zoneValkey {
				ratio = medianAndRange(ratios)
			}
			if server == zoneDefault && len(ratios) > 0 {
				bound, outcome = "at least "+number(w.minRatio), verdict(median(ratios) >= w.minRatio)
			}
			printRow([]string{w.title, server, medianAndRange(values(w.name, server, sharedRate, "")),
				medianAndRange(values(w.name, server, sharedP50, "")), ratio, bound, outcome})
		}
	}

	fmt.Fprintf(out, "\nRound trips of a pipeline with %d times SET and another request, with zones %v apart. The target is at most %d.\n",
		sharedDepth, distantRoundTrip, maxSharedRoundTrips)
	zones, titles := []string{sharedFromFollower, sharedFromLeader}, []string{"request"}
	for _, server := range servers {
		for _, zone := range zones {
			titles = append(titles, server+", "+zone)
		}
	}
	printHeader(out, append(titles, ""))
	for _, request := range sharedRequests {
		if r[request][zoneDefault] == nil {
			continue
		}
		cells, met := []string{request}, true
		for _, server := range servers {
			for _, zone := range zones {
				roundTrips := values(request, server, zone, "")
				cells = append(cells, medianAndRange(roundTrips))
				if server == zoneDefault && median(roundTrips) > maxSharedRoundTrips {
					met = false
				}
			}
		}
		printRow(append(cells, verdict(met)))
	}
}
