package main

import (
	"math"
	"strings"
	"testing"
)

func TestZipfKeyFollowsDistribution(t *testing.T) {
	const keys, draws = 1000, 100_000
	counts := make([]float64, keys)
	for i := range draws {
		counts[zipfKey(float64(i)/draws, keys)]++
	}
	sum := 0.0
	for rank := range keys {
		sum += math.Pow(float64(rank+1), -0.99)
	}
	for _, rank := range []int{0, 1, 9, 99, 999} {
		got, want := counts[rank*2_147_483_647%keys], draws*math.Pow(float64(rank+1), -0.99)/sum
		if math.Abs(got-want) > 0.1*want {
			t.Errorf("rank %d was drawn %.0f times, want about %.0f", rank, got, want)
		}
	}
}

func TestDiskReportShowsMediansAndVerdicts(t *testing.T) {
	var r diskReport
	for _, rate := range []float64{30, 90, 40} {
		r.addSample("GET", "larder", diskSample{Rate: rate})
		r.addSample("GET", "kvrocks", diskSample{Rate: 50})
		r.addMetric("amplification", "larder", rate/10, target{AtMost: 4})
	}
	var out strings.Builder
	r.print(&out)
	for _, want := range []string{"| GET | 40 (30–90) | 50 (50–50) | 0.80 | **missed** |", "| amplification | 4.00 (3.00–9.00) |  | at most 4.00 | met |"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the report lacks %q:\n%s", want, out.String())
		}
	}
}
