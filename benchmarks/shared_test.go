package main

import (
	"strings"
	"testing"
)

func TestSharedReportComparesWithinRounds(t *testing.T) {
	r := zonesReport{}
	for _, rates := range [][2]float64{{10, 20}, {30, 40}, {10, 40}} {
		for _, workload := range []string{"cache", "mix"} {
			r.add(workload, zoneDefault, zoneSample{sharedRate: rates[0], sharedP50: 2})
			r.add(workload, zoneValkey, zoneSample{sharedRate: rates[1], sharedP50: 1})
		}
	}
	r.add(sharedRequests[0], zoneDefault, zoneSample{sharedFromFollower: 1, sharedFromLeader: 4})
	var out strings.Builder
	sharedReport(r).print(&out)
	for _, want := range []string{
		"| 0.50 (0.25–0.75) | at least 0.50 | met |\n",
		"| 0.50 (0.25–0.75) | at least 0.60 | **missed** |\n",
		"| " + sharedRequests[0] + " |  |  | 1.00 | 4.00 | **missed** |\n",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("got\n%s\nwant it to contain\n%s", &out, want)
		}
	}
}
