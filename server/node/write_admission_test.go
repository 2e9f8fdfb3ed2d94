package node

import (
	"cmp"
	"log/slog"
	"slices"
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
	sh.Node.policy.Store(&evictionPolicy{})
	sh.Node.Serve(heard)
	sh.Spend(1e9, 0)
	sh.updateThrottle(sh.writePressure())
	if sh.isThrottled() {
		t.Error("writes wait without any pressure")
	}
	sh.throttle.limit.Store(&rateLimit{from: sh.Node.uptime(), spent: time.Duration(sh.throttle.spent.Load()), rate: 1e-6})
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
	sh.updateThrottle(WritePressure{})
	if sh.throttle.limit.Load() != nil {
		t.Error("the limit stays without any pressure")
	}
}

// Clients offer several times the rate that background work sustains. That work frees room in bursts, as checkpoints do.
func TestRateControllerFindsTheSustainableRate(t *testing.T) {
	const tick = admissionInterval
	for _, c := range []struct {
		sustainable, offered float64
		burst                time.Duration
	}{
		{0.05, 0.1, 200 * time.Millisecond},
		{0.05, 1, 500 * time.Millisecond},
		{0.005, 0.02, 400 * time.Millisecond},
	} {
		var controller rateController
		var backlog, rate, second float64
		var seconds []float64
		// The pressure begins at a backlog of one burst, and the hard limit is at four.
		perBurst := c.sustainable * c.burst.Seconds()
		for now := tick; now <= time.Minute; now += tick {
			admitted := c.offered
			if rate > 0 {
				admitted = min(admitted, rate)
			}
			spent := min(admitted*tick.Seconds(), 4*perBurst-backlog)
			if backlog, second = backlog+spent, second+spent; now%c.burst == 0 {
				backlog = max(backlog-perBurst, 0)
			}
			rate = controller.update(ramp(backlog, perBurst, 4*perBurst), tick, time.Duration(spent*float64(time.Second)), admitted < c.offered)
			if now%time.Second == 0 {
				seconds, second = append(seconds, second/c.sustainable), 0
			}
		}
		if steady := seconds[20:]; slices.Min(steady) < 0.8 || slices.Max(steady) > 1.2 {
			t.Errorf("%+v: the rates per second, over the sustainable one, are %.2f", c, seconds)
		}
		for range 10 * time.Second / tick {
			rate = controller.update(0, tick, time.Duration(min(cmp.Or(rate, 1), c.offered)*float64(tick)), rate > 0 && rate < c.offered)
		}
		if rate != 0 {
			t.Errorf("%+v: the limit is still %f ten seconds after the pressure has ended", c, rate)
		}
	}
}
