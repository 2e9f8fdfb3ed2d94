package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
)

// TestPromoteWaitsWhileCatchingUp: the command repeats the request while the standby catches up, and stops at any other error.
func TestPromoteWaitsWhileCatchingUp(t *testing.T) {
	const catchingUp = "it is still catching up: repeat the request at once, as larder cluster promote does"
	for detail, wantRequests := range map[string]int32{catchingUp: 3, "use --force": 1} {
		var requests atomic.Int32
		api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if requests.Add(1) < 3 {
				http.Error(w, `{"detail": "`+detail+`"}`, http.StatusServiceUnavailable)
				return
			}
			_, _ = w.Write([]byte(`{"moment": 7}`))
		}))
		c := clusterPromoteCmd{adminTarget: adminTarget{Admin: api.Listener.Addr().String()}, Timeout: time.Hour}
		p, err := c.promote()
		api.Close()
		if requests.Load() != wantRequests || (err == nil && p.Moment == 7) != (detail == catchingUp) {
			t.Errorf("%s: %+v, %v after %d requests, want %d", detail, p, err, requests.Load(), wantRequests)
		}
	}
}

func TestDiffPrintsTheEndOfTheLog(t *testing.T) {
	var out strings.Builder
	printLogEnds(&out, &backup.Diff{Ends: []backup.LogEnd{{Shard: 2, Index: 9, Clock: 1000}}})
	if want := "shard 2: the stored log ends at entry 9, written at 1970-01-01 00:00:01.000 UTC\n"; out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}
