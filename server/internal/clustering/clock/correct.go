package clock

import (
	"context"
	"errors"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Corrections returns the raftfsm.Options.ClockCorrections of a shard.
func (m *Monitor) Corrections(keys *keyspace.Keyspace) raftfsm.ClockCorrections {
	return corrections{m, keys}
}

// corrections implements raftfsm.ClockCorrections, which documents its methods.
type corrections struct {
	monitor *Monitor
	keys    *keyspace.Keyspace
}

func (c corrections) Offset() int64 { return c.keys.ClockOffset() }

func (c corrections) Enabled() bool { return !c.IsStandby() }

func (c corrections) IsStandby() bool { return c.keys.Following() != nil }

func (c corrections) Setbacks() []time.Duration { return c.monitor.boot.setbacks }

func (c corrections) Confirmed(after time.Time) bool {
	if c.monitor.isConfirmed(after) {
		return true
	}
	if !c.monitor.split.Load() { // otherwise the peers are asked at every tick anyway
		c.monitor.pollWanted.Store(true)
		background.Signal(c.monitor.wake)
	}
	return false
}

// isConfirmed reports whether the node has no peers, or if most nodes that it asked after the given time have its wall clock.
func (m *Monitor) isConfirmed(after time.Time) bool {
	checked, c, t := m.Checked(), m.compared.Load(), time.Now()
	if !checked || m.split.Load() {
		return false
	}
	return c == nil || c.at.After(after) && (m.wall(t).Sub(c.wall)-t.Sub(c.at)).Abs() <= control.ClockTolerance/2
}

// Reset implements control.Clocks.
func (m *Monitor) Reset(ctx context.Context) (shards []status.ShardClock) {
	m.Check(ctx)
	m.eachWrongShard(func(sh *local.Shard, c status.ShardClock) {
		err := m.checkCorrectable()
		if err == nil {
			err = sh.ProposeAndWait(ctx, new(engine.Batch))
		}
		if err == nil && m.Offset(sh.Group).Abs() > control.ClockTolerance {
			err = errUnconfirmed
		}
		if err != nil {
			c.Error = err.Error()
		}
		shards = append(shards, c)
	})
	return shards
}

var errUnconfirmed = errors.New("most nodes do not agree on the time: correct their clocks")

// checkCorrectable returns why the next entry of a shard would not correct its clock, or nil.
func (m *Monitor) checkCorrectable() error {
	if !m.isConfirmed(time.Time{}) {
		return errUnconfirmed
	}
	return nil
}

// shardWatch is what watchShards remembers of a shard that the node leads.
type shardWatch struct {
	offset   int64
	warnedAt time.Time
}

// watchShards proposes an empty entry to each shard whose clock is off, because it may be idle, or warns if that would not help.
// It also logs the corrections since the last call.
func (m *Monitor) watchShards() {
	led := map[uint32]shardWatch{}
	m.node.EachShard(func(sh *local.Shard) {
		if !sh.Group.CanRead() {
			return
		}
		w, known := m.led[sh.ID]
		offset := sh.Engine.Keys().ClockOffset()
		if known && offset != w.offset {
			m.log.Info("corrected the shard's clock after a step of the wall clock; TTLs keep their durations", "event", "clock",
				"shard", sh.ID, "was", status.ShardClock{Offset: w.offset - offset}.Describe())
		}
		led[sh.ID] = shardWatch{offset, w.warnedAt}
	})
	m.eachWrongShard(func(sh *local.Shard, c status.ShardClock) {
		switch err := m.checkCorrectable(); {
		case err == nil: // after a failure, the next call tries again
			sh.Group.Propose(&raftfsm.Proposal{Batch: new(engine.Batch), Loop: local.BackgroundLoop, Done: func(*raftfsm.Proposal, error) {}})
		case time.Since(led[sh.ID].warnedAt) >= warnInterval:
			led[sh.ID] = shardWatch{sh.Engine.Keys().ClockOffset(), time.Now()}
			m.log.Warn("the shard's clock differs from the wall clock: TTLs last their durations, but absolute times are off",
				"event", "clock", "shard", sh.ID, "offset", c.Describe(), "error", err)
		}
	})
	m.led = led
}
