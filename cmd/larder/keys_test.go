package main

import (
	"fmt"
	"math"
	"net"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/lardertest"
)

func TestKeysShowsTheSharesOfPrefixes(t *testing.T) {
	s := lardertest.Start(t)
	conn, err := net.Dial("tcp", s.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	c := redistest.NewClient(t, conn)
	c.Do("SELECT", "1")
	const fill = `for i = 1, 1000 do
		redis.call('SET', 'page/' .. i, string.rep('v', 3000), 'EX', 1000)
		redis.call('SET', 'user/' .. i, string.rep('v', 1000))
	end`
	c.Do("EVAL", fill, "0")
	for _, samples := range []int{2000, 1999} {
		report, err := (&keysCmd{Addr: s.Addr(), DB: 1, Separator: "/", Depth: 1, Samples: samples}).inspect()
		if err != nil || len(report.Prefixes) != 2 || report.Estimated != (samples < 2000) {
			t.Fatalf("with %d samples: %+v, %v", samples, report, err)
		}
		pages, users := report.Prefixes[0], report.Prefixes[1]
		if pages.Prefix != "page/" || math.Abs(pages.Share-0.75) > 0.07 || pages.WithoutTTL != 0 || users.WithoutTTL != 1 {
			t.Errorf("with %d samples: %+v, want three quarters in pages with a TTL", samples, report)
		}
		var out strings.Builder
		if err := report.print(&out); err != nil || !strings.Contains(out.String(), fmt.Sprintf(`"user/"  %.0f `, users.Keys)) {
			t.Errorf("the table is %q, with the error %v", out.String(), err)
		}
	}
	if stats := c.Do("INFO", "stats"); !strings.Contains(stats, "keyspace_hits:0\r") {
		t.Errorf("the inspection has counted as hits: %s", stats)
	}
}
