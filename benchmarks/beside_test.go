package main

import (
	"strings"
	"testing"
	"time"
)

func TestBesideOptionsRejectBadValues(t *testing.T) {
	for _, o := range []besideOptions{{keys: 10}, {nodes: 2}, {rate: -1}, {window: time.Millisecond}, {events: "scan,typo"}} {
		if err := o.complete(false, 0); err == nil {
			t.Errorf("%+v was accepted", o)
		}
	}
}

func TestBesideTargetsCompareTheSameRound(t *testing.T) {
	var r besideReport
	sample := func(get, set float64) besideSample {
		return besideSample{applicationResult: applicationResult{HotGet: latencySummary{P99: get}, Set: latencySummary{P99: set}}}
	}
	for _, idle := range []float64{1, 10, 100} {
		r.add(idleEvent, "Larder", sample(idle, idle))
		r.add("delete_many", "Larder", sample(2*idle, 5*idle))
		r.add("delete_many", "Valkey", sample(1000, 1000))
	}
	var out strings.Builder
	r.print(&out)
	want := "|---|\n| delete_many | hot `GET` p99 | 2 (2–2) | at most 6 | met |\n| delete_many | `SET` p99 | 5 (5–5) | at most 4 | **missed** |\n"
	if got := strings.ReplaceAll(out.String(), ".00", ""); !strings.HasSuffix(got, want) {
		t.Errorf("got\n%s\nwant it to end with\n%s", got, want)
	}
}

func TestCommandListNumbersAllArguments(t *testing.T) {
	want := string(appendCommand(appendCommand(nil, []byte("DEL"), keyOf(5), keyOf(6)), []byte("DEL"), keyOf(7), keyOf(8)))
	if got := string(newCommandList("DEL key:# key:#", 0, 5, 2).encoded); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
