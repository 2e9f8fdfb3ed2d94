package config

import (
	"errors"
	"slices"
	"strings"

	"github.com/larder-db/larder/internal/slotstats"
)

// slotMetrics is the kind of cluster-slot-stats-enabled.
type slotMetrics struct{}

type slotMetricsWord struct {
	word    string
	metrics slotstats.Metrics
}

// slotMetricsWords begins with the words for no and all metrics.
var slotMetricsWords = []slotMetricsWord{{"no", 0}, {"yes", slotstats.AllMetrics}, {"cpu", slotstats.CPU}, {"net", slotstats.Network}, {"mem", slotstats.Memory}}

func (slotMetrics) list() {}

func (slotMetrics) parse(_ slotstats.Metrics, in input) (metrics slotstats.Metrics, err error) {
	for _, arg := range in.args {
		i := slices.IndexFunc(slotMetricsWords, func(w slotMetricsWord) bool { return strings.EqualFold(w.word, arg) })
		switch {
		case i >= 0:
			metrics |= slotMetricsWords[i].metrics
		case arg != "":
			return 0, errors.New("argument(s) must be one of the following: no, yes, cpu, net, mem")
		}
	}
	return metrics, nil
}

func (slotMetrics) show(metrics slotstats.Metrics) string {
	var words []string
	for _, w := range slotMetricsWords {
		if w.metrics == metrics {
			return w.word
		}
		if w.metrics != 0 && metrics&w.metrics == w.metrics {
			words = append(words, w.word)
		}
	}
	return strings.Join(words, " ")
}

func (k slotMetrics) file(metrics slotstats.Metrics) []string { return []string{k.show(metrics)} }
