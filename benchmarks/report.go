package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
)

// report collects the results of all benchmarks.
type report struct {
	Machine string   `json:"machine"`
	Rows    []row    `json:"rows"`
	Notes   []string `json:"notes"`

	Peers  []*peerReport `json:"peers,omitempty"`
	Beside *besideReport `json:"beside,omitempty"`
	Bulk   *bulkReport   `json:"bulk,omitempty"`
	Cost   *costReport   `json:"cost,omitempty"`
	Scale  *scaleReport  `json:"scale,omitempty"`
	Search *searchReport `json:"search,omitempty"`
	Steady *steadyReport `json:"steady,omitempty"`
	Zones  zonesReport   `json:"zones,omitempty"`
	Shared sharedReport  `json:"shared,omitempty"`

	NetDisk  *netDiskReport `json:"netdisk,omitempty"`
	Commands commandReport  `json:"commands,omitempty"`
}

// row is one line of the table: Larder's result, redis-server's if it was measured, and the target.
type row struct {
	Work   string  `json:"work"`
	Unit   string  `json:"unit"`
	Larder float64 `json:"larder"`
	Redis  float64 `json:"redis,omitempty"`
	// Ratio is the value compared with Bound: Larder over Redis, or Larder's result itself.
	Ratio  float64 `json:"ratio"`
	Bound  float64 `json:"bound,omitempty"`
	AtMost bool    `json:"at_most,omitempty"` // Bound is an upper bound
	Met    *bool   `json:"met,omitempty"`     // nil if there is no target

	// The samples whose medians are Larder and Redis, if the result was measured in rounds.
	LarderRounds []float64 `json:"larder_rounds,omitempty"`
	RedisRounds  []float64 `json:"redis_rounds,omitempty"`
}

// valueOfRounds is like value for the medians of several rounds. The row also shows their ranges. redis may be nil.
func (r *report) valueOfRounds(work, unit string, larder, redis []float64, limit float64) {
	w := row{Work: work, Unit: unit, Larder: median(larder), Ratio: median(larder), Bound: limit, AtMost: true, LarderRounds: larder, RedisRounds: redis}
	if len(redis) > 0 {
		w.Redis = median(redis)
	}
	r.addWithVerdict(w)
}

// ratio adds a row whose target applies to the ratio of Larder's result to redis-server's.
func (r *report) ratio(work, unit string, larder, redis, bound float64, upperBound bool) {
	r.addWithVerdict(row{Work: work, Unit: unit, Larder: larder, Redis: redis, Ratio: larder / redis, Bound: bound, AtMost: upperBound})
}

// value adds a row with an absolute upper limit, or no target if limit is 0. redis is 0 if it was not measured.
func (r *report) value(work, unit string, larder, redis, limit float64) {
	r.addWithVerdict(row{Work: work, Unit: unit, Larder: larder, Redis: redis, Ratio: larder, Bound: limit, AtMost: true})
}

// atLeastOfRounds adds a row with a lower bound for the median of several rounds. The row also shows their range.
func (r *report) atLeastOfRounds(work string, larder []float64, bound float64) {
	r.addWithVerdict(row{Work: work, Larder: median(larder), Ratio: median(larder), Bound: bound, LarderRounds: larder})
}

// wantZero adds a row for a count whose target is zero.
func (r *report) wantZero(work string, n int) {
	met := n == 0
	r.add(row{Work: work, Larder: float64(n), Ratio: float64(n), AtMost: true, Met: &met})
}

// addWithVerdict adds a row, and records whether it meets its bound.
func (r *report) addWithVerdict(w row) {
	if w.Bound != 0 {
		met := w.Ratio >= w.Bound
		if w.AtMost {
			met = w.Ratio <= w.Bound
		}
		w.Met = &met
	}
	r.add(w)
}

func (r *report) add(w row) {
	r.Rows = append(r.Rows, w)
	fmt.Fprintln(os.Stderr, w.line())
}

func (r *report) note(format string, args ...any) {
	r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
	fmt.Fprintln(os.Stderr, r.Notes[len(r.Notes)-1])
}

func (w row) line() string {
	redis, ratio, bound, verdict := "", "", "", "printed"
	larder := cmp.Or(medianAndRange(w.LarderRounds), number(w.Larder))
	if w.Redis != 0 {
		redis = cmp.Or(medianAndRange(w.RedisRounds), number(w.Redis)) + " " + w.Unit
		ratio = fmt.Sprintf("%.2f", w.Larder/w.Redis)
	}
	if w.Met != nil {
		word := "at least "
		if w.AtMost {
			word = "at most "
		}
		bound, verdict = word+number(w.Bound), "**missed**"
		if *w.Met {
			verdict = "met"
		}
	}
	return fmt.Sprintf("| %s | %s %s | %s | %s | %s | %s |", w.Work, larder, w.Unit, redis, ratio, bound, verdict)
}

func (r *report) print(w io.Writer) {
	fmt.Fprintf(w, "%s\n", r.Machine)
	if len(r.Rows) > 0 {
		fmt.Fprint(w, "\n| work | larder | redis-server | ratio | target | |\n|---|---|---|---|---|---|\n")
	}
	for _, row := range r.Rows {
		fmt.Fprintln(w, row.line())
	}
	for _, peers := range r.Peers {
		fmt.Fprintln(w)
		peers.print(w)
	}
	if r.Commands != nil {
		fmt.Fprintln(w)
		r.Commands.print(w)
	}
	if r.Beside != nil {
		fmt.Fprintln(w)
		r.Beside.print(w)
	}
	if r.Bulk != nil {
		fmt.Fprintln(w)
		r.Bulk.print(w)
	}
	if r.Cost != nil {
		fmt.Fprintln(w)
		r.Cost.print(w)
	}
	if r.NetDisk != nil {
		fmt.Fprintln(w)
		r.NetDisk.print(w)
	}
	if r.Scale != nil {
		fmt.Fprintln(w)
		r.Scale.print(w)
	}
	if r.Search != nil {
		fmt.Fprintln(w)
		r.Search.print(w)
	}
	if r.Steady != nil {
		fmt.Fprintln(w)
		r.Steady.print(w)
	}
	if r.Zones != nil {
		fmt.Fprintln(w)
		r.Zones.print(w)
	}
	if r.Shared != nil {
		fmt.Fprintln(w)
		r.Shared.print(w)
	}
	for _, note := range r.Notes {
		fmt.Fprintf(w, "\n%s\n", note)
	}
}

func (r *report) writeJSON(file string) error {
	b, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(file, append(b, '\n'), 0o644)
}

// number formats a result with a precision that suits its magnitude.
func number(f float64) string {
	switch {
	case f == 0:
		return "0"
	case f >= 1000:
		s := fmt.Sprintf("%.0f", f)
		for i := len(s) - 3; i > 0; i -= 3 {
			s = s[:i] + " " + s[i:]
		}
		return s
	case f >= 20:
		return fmt.Sprintf("%.0f", f)
	default:
		return fmt.Sprintf("%.2f", f)
	}
}

// column returns one field of each sample.
func column[S any](samples []S, field func(S) float64) []float64 {
	values := make([]float64, len(samples))
	for i, s := range samples {
		values[i] = field(s)
	}
	return values
}

func median[T cmp.Ordered](values []T) T {
	sorted := slices.Sorted(slices.Values(values))
	return sorted[len(sorted)/2]
}

// target is the bound for Larder's median of a metric. A zero field is no bound.
type target struct {
	AtMost  float64 `json:"at_most,omitempty"`
	AtLeast float64 `json:"at_least,omitempty"`
}

// medianAndRange formats the samples of the rounds.
func medianAndRange(values []float64) string {
	switch len(values) {
	case 0:
		return ""
	case 1:
		return number(values[0])
	}
	return fmt.Sprintf("%s (%s–%s)", number(median(values)), number(slices.Min(values)), number(slices.Max(values)))
}

func verdict(met bool) string {
	if met {
		return "met"
	}
	return "**missed**"
}

// distinct returns the values of a field, in the order of the rows.
func distinct[R any](rows []R, field func(R) string) (values []string) {
	for _, w := range rows {
		if !slices.Contains(values, field(w)) {
			values = append(values, field(w))
		}
	}
	return values
}
