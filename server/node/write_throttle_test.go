package node

import (
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// roomHeard counts how often loops are told that there is room.
type roomHeard struct {
	noSessions
	times atomic.Int64
}

func (r *roomHeard) Room() { r.times.Add(1) }

// TestBrake: writes that outrun their pace wait, and go on by themselves, with nothing applied meanwhile.
func TestBrake(t *testing.T) {
	quiet := slog.New(slog.DiscardHandler)
	e, err := engine.Open(engine.Options{Store: store.Options{FS: vfs.NewMem(), Dir: "db", Logger: quiet}, Random: RandomID, Reserve: 1 << 30, Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	}()
	heard := &roomHeard{}
	c, _, err := config.Load(config.Options{})
	if err != nil {
		t.Fatal(err)
	}
	sh := &Shard{Node: newNode(c, quiet, nil), Engine: e}
	sh.Node.SetEviction(c.Load())
	sh.createComponents()
	sh.Node.Serve(heard)
	sh.Spend(1e9, 0)
	sh.updateThrottle(sh.writePressure())
	if sh.isThrottled() {
		t.Error("writes wait without any pressure")
	}
	sh.throttle.limit.Store(&rateLimit{from: process.Uptime(), spent: time.Duration(sh.throttle.spent.Load()), rate: 1e-6})
	if sh.isThrottled() {
		t.Error("writes wait although nothing has been written under the limit")
	}
	sh.Spend(1000, 1000)
	if !sh.isThrottled() {
		t.Error("writes continue far beyond the limit")
	}
	for end := time.Now().Add(time.Minute); heard.times.Load() == 0; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("no loop was woken")
		}
	}
	sh.updateThrottle(governor.Pressure{})
	if sh.throttle.limit.Load() != nil {
		t.Error("the limit stays without any pressure")
	}
}
