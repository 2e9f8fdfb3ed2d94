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
	// longReason begins the reasons of package long. They are counted together.
	longReason = "only make test-all runs this test"

	maxSlowTests = 5
)

// summarize prints the number of results of each kind, the reasons for the skipped tests, and the slowest tests.
func summarize(out io.Writer, results []result) {
	counts := map[string]int{}
	skipped := map[string][]result{} // by reason
	for _, r := range results {
		counts[r.Action]++
		if r.Action != "skip" {
			continue
		}
		if strings.HasPrefix(r.Reason, longReason) {
			r.Reason = longReason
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

	var slowest []string
	for _, r := range slowestTests(results) {
		slowest = append(slowest, fmt.Sprintf("%s %.0f s", r.name(), r.Seconds))
	}
	fmt.Fprintln(out, "slowest:", strings.Join(slowest, ", "))
}

func (r result) name() string { return path.Base(r.Package) + "." + r.Test }

// slowestTests leaves out subtests, whose time is usually part of their parents'.
func slowestTests(results []result) []result {
	tests := slices.DeleteFunc(slices.Clone(results), func(r result) bool { return strings.Contains(r.Test, "/") })
	slices.SortStableFunc(tests, func(a, b result) int { return cmp.Compare(b.Seconds, a.Seconds) })
	return tests[:min(len(tests), maxSlowTests)]
}
