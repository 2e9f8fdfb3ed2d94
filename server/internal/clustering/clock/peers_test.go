package clock

import (
	"testing"
	"time"
)

const hour = time.Hour

func TestMajorityOffset(t *testing.T) {
	for _, c := range []struct {
		peers  []time.Duration
		offset time.Duration
		ok     bool
	}{
		{nil, 0, true},
		{[]time.Duration{time.Second}, 0, true},
		{[]time.Duration{hour}, 0, false},
		{[]time.Duration{hour, 0}, 0, true},
		{[]time.Duration{hour, hour + time.Second}, -hour, true},
		{[]time.Duration{hour, -hour}, 0, false},
		{[]time.Duration{0, -hour, -hour, -hour}, hour, true},
		{[]time.Duration{0, hour, hour}, 0, false},
	} {
		var samples []sample
		for _, d := range c.peers {
			samples = append(samples, sample{machine: d})
		}
		if offset, ok := majorityOffset(samples); offset != c.offset || ok != c.ok {
			t.Errorf("with peers at %v: got %v, %t, want %v, %t", c.peers, offset, ok, c.offset, c.ok)
		}
	}
}

func TestStartingTime(t *testing.T) {
	for _, c := range []struct {
		name    string
		samples []sample
		want    time.Duration
	}{
		{"alone", nil, 0},
		{"a running peer", []sample{{slewed: hour, checked: true}}, hour},
		{"a starting peer that is ahead", []sample{{slewed: hour}}, 0},
		{"a starting peer that is behind", []sample{{slewed: -hour}}, -hour},
		{"a starting peer that is behind the log", []sample{{slewed: -3 * hour}}, 0},
		{"two starting peers that are ahead", []sample{{slewed: hour}, {slewed: hour}}, hour},
		{"a running peer and a starting one", []sample{{slewed: -hour}, {checked: true}}, 0},
	} {
		if got := startingTime(c.samples, -2*hour); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
