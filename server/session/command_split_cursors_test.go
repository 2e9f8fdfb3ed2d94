package session

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/servertest"
)

func TestScanFailsIfItCannotCoverALostShard(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	c.Must("SET b 1", "+OK\r\n") // the first shard's
	c.Must("SET a 1", "+OK\r\n") // the second's
	cursor := servertest.Elements(c.Do("SCAN", "0", "COUNT", "1000"))[0]
	x.host.Node.SetRouting(x.routes().Without(x.shards[1]))
	if got := c.Do("SCAN", cursor); !strings.HasPrefix(got, "-"+scanInterrupted) {
		t.Errorf("an iteration that began with both shards continues with %q", got)
	}
	c.Must("SCAN 0 COUNT 1000", "*2\r\n$1\r\n0\r\n*1\r\n$1\r\nb\r\n")
	x.route()
	c.Must("SCAN "+cursor+" COUNT 1000", "*2\r\n$1\r\n0\r\n*1\r\n$1\r\na\r\n")
}

func TestScanIgnoresAnAbandonedIteration(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	for i := range 20 {
		c.Must(fmt.Sprintf("SET {b}%d 1", i), "+OK\r\n")
	}
	c.Do("SCAN", "0", "COUNT", "1")
	x.host.Node.SetRouting(x.routes().Without(x.shards[1]))
	keys := 0
	for cursor := "0"; ; {
		page, _ := redistest.Decode(c.Do("SCAN", cursor, "COUNT", "1"))
		if page.IsError() {
			t.Fatalf("an iteration that began after the move got %q", page.Text)
		}
		keys += len(page.Elements[1].Elements)
		if cursor = page.Elements[0].Text; cursor == "0" {
			break
		}
	}
	if keys != 20 {
		t.Errorf("the iteration has returned %d keys, want 20", keys)
	}
}
