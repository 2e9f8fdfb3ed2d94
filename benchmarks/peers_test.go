package main

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

func TestPeerReportComparesWithFasterPeer(t *testing.T) {
	r := peerReport{Servers: []string{"Larder", "Redis", "Valkey"}}
	for _, rate := range []float64{100, 900, 400} {
		r.addSample("GET", "Larder", peerSample{Rate: rate, CPUMicros: rate / 100})
		r.addSample("GET", "Redis", peerSample{Rate: 50})
		r.addSample("GET", "Valkey", peerSample{Rate: 40})
	}
	for server, rate := range map[string]float64{"Larder": 50, "Redis": 60, "Valkey": 100} {
		r.addSample("SET", server, peerSample{Rate: rate})
	}
	r.addSample("interrupted", "Larder", peerSample{Rate: 1})
	var out strings.Builder
	r.print(&out)
	for _, want := range []string{
		"| GET | 400 (100–900) | 50 (50–50) | 40 (40–40) | 8.00 (5.00–13.00) |",
		"| **geometric mean** | | | | **2.00** |",
		"| **worst**: SET | | | | **0.50** |",
		"| GET | 8.00 (5.00–13.00) | 10.00 (6.25–16.25) |",
		"| GET | 4.00 (1.00–9.00) |",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the report lacks %q:\n%s", want, out.String())
		}
	}
}

func TestMedianOfEvenNumberOfRatiosFavorsNeitherServer(t *testing.T) {
	if got, want := medianAndQuartiles([]float64{1.4, 0.6, 0.8, 1.2}), "1.00 (0.75–1.25)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestPeersDefaultToTwelveShortRounds(t *testing.T) {
	o := peerOptions{cores: coresShared}
	if err := o.complete(false, 0); err != nil || o.rounds != 12 || o.duration >= time.Second {
		t.Errorf("got %d rounds of %v and error %v, want 12 of under a second", o.rounds, o.duration, err)
	}
}

func TestRemovedBenchmarksNameTheirReplacements(t *testing.T) {
	for name, replacement := range replacements {
		if _, err := choose(name); err == nil || !strings.Contains(err.Error(), replacement) {
			t.Errorf("-only %s: got %v, want an error that names %s", name, err, replacement)
		}
		if _, err := choose(replacement); err != nil {
			t.Errorf("the replacement of %s: %v", name, err)
		}
	}
}

func TestRowShowsRange(t *testing.T) {
	var r report
	r.ratioOfRounds("GET", "/s", []float64{30, 90, 40}, []float64{50}, 1, false)
	if got, want := r.Rows[0].line(), "| GET | 40 (30–90) /s | 50 /s | 0.80 | at least 1.00 | **missed** |"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestPeerOptionsRejectBadValues(t *testing.T) {
	for _, o := range []peerOptions{
		{cores: "shared,both"}, {cores: coresShared, keys: -1}, {cores: coresShared, duration: -time.Second}, {cores: coresShared, match: "FLUSHALL"},
	} {
		if err := o.complete(false, 0); err == nil {
			t.Errorf("%+v was accepted", o)
		}
	}
}

func TestTemplateVariesNumbersAndValues(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	n := 40
	got := newTemplate("ZADD z # m:#", 0, random).appendRequest(nil, random, func() int { n++; return n })
	if want := "*4\r\n$4\r\nZADD\r\n$1\r\nz\r\n$12\r\n000000000041\r\n$14\r\nm:000000000042\r\n"; string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
	push := newTemplate("LPUSH l VALUE", 16, random)
	first, second := string(push.appendRequest(nil, random, nil)), string(push.appendRequest(nil, random, nil))
	if head := "*3\r\n$5\r\nLPUSH\r\n$1\r\nl\r\n$16\r\n"; first == second || !strings.HasPrefix(second, head) || len(second) != len(head)+18 {
		t.Errorf("got %q and %q, want different values of 16 bytes after %q", first, second, head)
	}
}
