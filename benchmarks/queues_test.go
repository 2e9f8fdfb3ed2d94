package main

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"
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

func TestAwaitBacklogWaitsWhileJobsRun(t *testing.T) {
	for name, test := range map[string]struct {
		run  []string // one job per poll
		want time.Duration
	}{
		"all jobs run":     {[]string{"a", "b", "c"}, 3 * queuesIdle},
		"the worker stops": {[]string{"a"}, 2 * queuesIdle},
		"no job runs":      {nil, queuesIdle},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				app := &queueApp{framework: &framework{name: "RQ"}, ledger: filepath.Join(t.TempDir(), "ledger")}
				var ledger []byte
				record := func(lines string) {
					ledger = append(ledger, lines...)
					if err := os.WriteFile(app.ledger, ledger, 0o600); err != nil {
						t.Error(err)
					}
				}
				record("acked a\nacked b\nacked c\n")
				go func() {
					for _, job := range test.run {
						time.Sleep(queuesIdle - time.Millisecond)
						record("ran " + job + "\n")
					}
				}()

				start := time.Now()
				b := &bench{ctx: t.Context()}
				if err := b.awaitBacklog(app); err != nil {
					t.Fatal(err)
				}
				if got := time.Since(start); got != test.want {
					t.Errorf("waited for %v, want %v", got, test.want)
				}
			})
		})
	}
}
