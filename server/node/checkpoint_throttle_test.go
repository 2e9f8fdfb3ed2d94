package node

import (
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/store"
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
	sh := &Shard{Node: &Node{}, Engine: e}
	sh.Node.Serve(heard)
	sh.updateThrottle()
	sh.Spend(1e9, 0)
	if sh.isThrottled() {
		t.Error("a start would take a moment, and writes wait")
	}
	sh.throttle.limit.Store(&rateLimit{from: sh.Node.uptime(), rate: 1e-6})
	if sh.isThrottled() {
		t.Error("nothing is written, and writes wait")
	}
	sh.Spend(1000, 1000)
	if !sh.isThrottled() {
		t.Error("far more is written than may be, and writes go on")
	}
	for end := time.Now().Add(time.Minute); heard.times.Load() == 0; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("no loop was woken")
		}
	}
	sh.throttle.limit.Store(&rateLimit{rate: maxWriteRate})
	if sh.isThrottled() {
		t.Error("there was time enough, and writes wait")
	}
	sh.updateThrottle()
	if sh.throttle.limit.Load() != nil {
		t.Error("a start would take a moment, and writes are slowed")
	}
}

// TestBrakedShare: the further checkpoints are behind, the slower writes are, but they always go on.
func TestBrakedShare(t *testing.T) {
	last := 2.0
	for replay := time.Duration(throttleReplayTime); replay < 2*maxReplayTime; replay += time.Second / 4 {
		share := throttledRate(replay)
		if share > last || share < minWriteRate || share > maxWriteRate {
			t.Errorf("%v: %v, before %v", replay, share, last)
		}
		last = share
	}
	if last != minWriteRate {
		t.Errorf("%v is let through at the end", last)
	}
}
