package stepcosts

import (
	"flag"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/workloads"
)

var writeCosts = flag.Bool("write-costs", false, "rewrite "+costsFile+" with the measured costs")

const costsFile = "testdata/costs.txt"

// The indexes of costs.
const (
	allocations = iota
	handlerRuns
	keyLookups
	logEntries
)

var costNames = [...]string{"allocations", "handler runs", "key lookups", "log entries"}

// costs are the counts of one step, or the totals of a server.
type costs [len(costNames)]float64

// tolerances allow for pools, growing buffers and occasional dry runs.
var tolerances = costs{allocations: 0.5, handlerRuns: 0.1, keyLookups: 0.1}

// maxAttempts is how often a workload is measured before it fails. Each round counts with its least costs: one that has risen is
// too high in every attempt, whereas background tasks add to the rounds that a busy machine prolongs.
const maxAttempts = 5

func TestCostsPerStepDoNotRise(t *testing.T) {
	long.Costly(t, "writes the data of every workload")
	s := startServer(t)
	if *writeCosts {
		rewriteCosts(t, s)
	}
	stated := readCosts(t)
	for _, w := range measuredWorkloads() {
		limits, ok := stated[w.Name]
		if !ok {
			t.Errorf("%s lacks the workload %q; add it with -write-costs", costsFile, w.Name)
			continue
		}
		least := s.measure(w)
		excesses := findExcesses(quantile(least, 0.25), limits)
		for attempt := 1; attempt < maxAttempts && excesses != nil; attempt++ {
			for round, c := range s.measure(w) {
				for i := range c {
					least[round][i] = min(least[round][i], c[i])
				}
			}
			excesses = findExcesses(quantile(least, 0.25), limits)
		}
		if excesses != nil {
			t.Errorf("a step of %q has %s; if that is intended, run the test with -write-costs", w.Name, strings.Join(excesses, ", and "))
		}
	}
}

// findExcesses describes the costs that are above their limits.
func findExcesses(got, limits costs) (excesses []string) {
	for i, name := range costNames {
		if i == allocations && long.RaceEnabled { // sync.Pool then drops items at random
			continue
		}
		if got[i] > limits[i]+tolerances[i] {
			excesses = append(excesses, fmt.Sprintf("%.2f %s instead of %.2f", got[i], name, limits[i]))
		}
	}
	return excesses
}

// quantile returns the q-quantile of each cost over the rounds.
func quantile(rounds []costs, q float64) (result costs) {
	for i := range result {
		var values []float64
		for _, round := range rounds {
			values = append(values, round[i])
		}
		slices.Sort(values)
		result[i] = values[int(q*float64(len(values)))]
	}
	return result
}

func rewriteCosts(t *testing.T, s *testServer) {
	if long.RaceEnabled {
		t.Fatal("-write-costs cannot count allocations under the race detector")
	}
	text := fmt.Appendf(nil, "%-22s", "per step")
	for _, name := range costNames {
		text = fmt.Appendf(text, " | %12s", name)
	}
	for _, w := range measuredWorkloads() {
		var highest costs
		for range maxAttempts {
			for i, median := range quantile(s.measure(w), 0.5) {
				highest[i] = max(highest[i], median)
			}
		}
		text = fmt.Appendf(text, "\n%-22s", w.Name)
		for _, cost := range highest {
			text = fmt.Appendf(text, " | %12.2f", math.Ceil(cost*100)/100)
		}
	}
	if err := os.WriteFile(costsFile, append(text, '\n'), 0o644); err != nil {
		t.Fatal(err)
	}
}

// readCosts returns the stated costs by the names of their workloads.
func readCosts(t *testing.T) map[string]costs {
	text, err := os.ReadFile(costsFile)
	if err != nil {
		t.Fatal(err)
	}
	stated := map[string]costs{}
	_, rows, _ := strings.Cut(string(text), "\n")
	for row := range strings.Lines(rows) {
		var c costs
		cells := strings.Split(row, "|")
		if len(cells) != 1+len(c) {
			t.Fatalf("%s: %q has %d cells, want %d", costsFile, row, len(cells), 1+len(c))
		}
		for i := range c {
			if c[i], err = strconv.ParseFloat(strings.TrimSpace(cells[1+i]), 64); err != nil {
				t.Fatalf("%s: %v", costsFile, err)
			}
		}
		stated[strings.TrimSpace(cells[0])] = c
	}
	return stated
}

// measuredWorkloads omits the workloads that differ from others mainly in their connections.
func measuredWorkloads() []workloads.Workload {
	return slices.DeleteFunc(workloads.All(), func(w workloads.Workload) bool { return w.Group == workloads.Ordinary })
}
