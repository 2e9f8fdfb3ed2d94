package main

import (
	"slices"
	"testing"
	"time"
)

func TestCoreCounts(t *testing.T) {
	for cpus, want := range map[int][]int{1: {1}, 2: {1, 2}, 6: {1, 2, 4, 6}, 8: {1, 2, 4, 8}} {
		if got := coreCounts(cpus); !slices.Equal(got, want) {
			t.Errorf("%d CPUs: got %v, want %v", cpus, got, want)
		}
	}
}

func TestParseCPUList(t *testing.T) {
	want := []string{"0", "1", "2", "8", "10", "11"}
	if got, err := parseCPUList("0-2,8,10-11"); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v and error %v, want %v", got, err, want)
	}
	if got, err := parseCPUList("0-x"); err == nil {
		t.Errorf("got %v, want an error", got)
	}
}

func TestCoresOptionsRejectBadValues(t *testing.T) {
	for _, o := range []coresOptions{{keys: -1}, {duration: time.Millisecond}} {
		if err := o.complete(false); err == nil {
			t.Errorf("%+v was accepted", o)
		}
	}
}
