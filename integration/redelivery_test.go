package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// One worker has its job, and the reply to the other is still in the server's buffer, when the server is killed.
func TestKillNeitherLosesNorRepeatsAJob(t *testing.T) {
	long.Costly(t, "restarts a server")
	t.Parallel()
	s := startLarder(t)
	c, ctx := newClient(t, s), t.Context()
	large := strings.Repeat("j", 16<<20) // more than the sockets hold
	if err := c.RPush(ctx, "jobs", large, "answered", "waiting").Err(); err != nil {
		t.Fatal(err)
	}
	stalled, err := nodes.Dial(s.Addr(), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer stalled.Close()
	if err := stalled.Send(time.Minute, []string{"BLPOP", "jobs", "0"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the large job is taken", func() bool { return c.LLen(ctx, "jobs").Val() == 2 })
	if got, err := c.BLPop(ctx, 0, "jobs").Result(); err != nil || got[1] != "answered" {
		t.Fatalf("BLPOP = %q, %v, want the second job", got, err)
	}

	s.Kill()
	s.Start()
	eventually(t, "all pops are resolved", func() bool {
		return strings.Contains(c.Info(ctx, "stats").Val(), "larder_unconfirmed_pops:0\r") && c.LLen(ctx, "jobs").Val() > 1
	})
	if got := c.LRange(ctx, "jobs", 0, -1).Val(); !slices.Equal(got, []string{large, "waiting"}) {
		t.Errorf("the jobs are %.20q, want the large and the waiting one", got)
	}
	if stats := c.Info(ctx, "stats").Val(); !strings.Contains(stats, "larder_doubtful_pops:0\r") {
		t.Errorf("a pop is doubtful:\n%s", stats)
	}
}
