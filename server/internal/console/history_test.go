package console

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/larder-db/larder/server/internal/observe/stats"
)

// TestHistoryIsAnHour: the oldest samples go, and an interval without one is told as such.
func TestHistoryIsAnHour(t *testing.T) {
	var h history
	now := time.Unix(1000, 0)
	if all, end := h.lists(); len(all["keys"]) != 0 || !end.IsZero() {
		t.Errorf("an empty history: %v %v", all, end)
	}
	for number := int64(1); number <= 500; number++ {
		if number == 499 {
			continue
		}
		s := sample{number: number}
		s.values[7] = float64(number)
		h.add(s, now)
	}
	all, end := h.lists()
	keys := all["keys"]
	if len(keys) != maxSamples || *keys[0] != 141 || keys[358] != nil || *keys[359] != 500 || end != now {
		t.Errorf("%d samples until %v", len(keys), end)
	}
}

func TestRates(t *testing.T) {
	before := counters{calls: 100, hits: 50, evicted: 7, at: time.Unix(0, 0)}
	now := counters{calls: 300, hits: 10, evicted: 7, at: time.Unix(10, 0)}
	var s sample
	s.setRates(&now, &before)
	text, err := json.Marshal([]float64{s.values[0], s.values[1], s.values[8]})
	if err != nil || string(text) != "[20,1,0]" { // hits were counted from zero again
		t.Errorf("%s %v", text, err)
	}
	if s.values[3] == s.values[3] {
		t.Errorf("p50 without a call: %v", s.values[3])
	}
	before.times[3], now.times[3], now.times[5] = 10, 10, 4
	s.setRates(&now, &before)
	if from, to := float64(stats.ClassEnd(4)), float64(stats.ClassEnd(5)); s.values[3] < from || s.values[4] > to+1 || s.values[11] < to {
		t.Errorf("p50 %v and p99 %v are of calls of the interval: between %v and %v", s.values[3], s.values[4], from, to)
	}
}
