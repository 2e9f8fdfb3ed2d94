package session

import (
	"testing"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/internal/test/servertest"
)

func TestReadsSucceedWhileTheBudgetOfViewsIsExhausted(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1", "maxmemory 64mb")
	x := &pipelineTest{ts, ts.dial()}
	sh := x.host.Node.Sole()
	budget, usage := sh.Engine.Keys().ViewBudget(), front.ViewUsage{Versions: front.MaxVersions(1) + 1}
	commands := []string{"SET k v", "KEYS *", "DEL k"}
	replies := []string{"+OK\r\n", "*1\r\n$1\r\nk\r\n", ":1\r\n"}

	holdBatches(sh)
	x.sendHeld(commands...)
	budget.Charge(usage) // after the reservation
	servertest.Eventually(t, "the budget is exhausted", budget.IsExhausted)
	x.onLoop(func() { releaseBatches(sh) })
	x.want(replies...)

	if calls := x.send(commands); len(calls) != 1 {
		t.Errorf("%d calls have joined the batch, want the read and the write behind it to wait", len(calls))
	}
	x.want(replies...)
	budget.Release(usage)
	x.wantNothingHeld()
}
