package main

import (
	"slices"
	"testing"
)

func TestLedgerFindsMissingAndRepeatedJobs(t *testing.T) {
	// A job may run before its acknowledgement, or although the producer got an error. The last line is still being written.
	l := parseLedger("ran a\nacked a\nacked b\nraised c\nran c\nran c\nran c\nacked d\nran d\nacked e")
	if got, want := l.missing(), []string{"b"}; !slices.Equal(got, want) {
		t.Errorf("missing = %q, want %q", got, want)
	}
	if len(l.acked) != 3 || l.raised != 1 || l.repeated() != 1 {
		t.Errorf("%d acknowledged, %d raised and %d repeated jobs, want 3, 1 and 1", len(l.acked), l.raised, l.repeated())
	}
}
