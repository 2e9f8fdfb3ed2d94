package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
)

const (
	module = "github.com/larder-db/larder"

	maxSlowTests      = 5
	maxCostlyBinaries = 10
)

// sharedReasons begin the reasons of package long. The tests with each are counted together.
var sharedReasons = []string{"only make test-all runs this test", "make check runs this test"}

// summarize prints the number of results of each kind, the reasons for the skipped tests, and the longest times.
func summarize(out io.Writer, results []result) {
	counts := map[string]int{}
	skipped := map[string][]result{} // by reason
	for _, r := range results {
		counts[r.Action]++
		if r.Action != "skip" {
			continue
		}
		for _, reason := range sharedReasons {
			if strings.HasPrefix(r.Reason, reason) {
				r.Reason = reason
			}
		}
		skipped[r.Reason] = append(skipped[r.Reason], r)
	}
	fmt.Fprintf(out, "tests and subtests: %d passed, %d failed, %d skipped\n", counts["pass"], counts["fail"], counts["skip"])

	reasons := slices.SortedFunc(maps.Keys(skipped), func(a, b string) int {
		return cmp.Or(len(skipped[b])-len(skipped[a]), strings.Compare(a, b))
	})
	for _, reason := range reasons {
		tests := skipped[reason]
		fmt.Fprintf(out, "%6d skipped, such as %s: %s\n", len(tests), tests[0].name(), reason)
	}

	summarizeTimes(out, results)
}

// summarizeTimes prints the test binaries with the most CPU time. If that was not measured, it prints the slowest tests, whose
// times include the waits for a CPU. It leaves out subtests, whose time is usually part of their parents'.
func summarizeTimes(out io.Writer, results []result) {
	var binaries, tests []result
	var cpuSeconds float64
	for _, r := range results {
		switch {
		case r.Action == "cpu":
			binaries = append(binaries, r)
			cpuSeconds += r.Seconds
		case !strings.Contains(r.Test, "/"):
			tests = append(tests, r)
		}
	}
	if len(binaries) == 0 {
		fmt.Fprintln(out, "slowest:", listLongest(tests, maxSlowTests))
		return
	}
	fmt.Fprintf(out, "CPU time of the tests: %.0f s; most in %s\n", cpuSeconds, listLongest(binaries, maxCostlyBinaries))
}

// listLongest sorts the results by their times, and lists the n longest.
func listLongest(results []result, n int) string {
	slices.SortStableFunc(results, func(a, b result) int { return cmp.Compare(b.Seconds, a.Seconds) })
	var items []string
	for _, r := range results[:min(len(results), n)] {
		items = append(items, fmt.Sprintf("%s %.0f s", r.name(), r.Seconds))
	}
	return strings.Join(items, ", ")
}

func (r result) name() string {
	if r.Test == "" {
		return strings.TrimPrefix(r.Package, module+"/")
	}
	return path.Base(r.Package) + "." + r.Test
}
