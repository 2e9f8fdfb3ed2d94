package node

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// This file connects the node to package waits.

// Waits returns the node's response times and periods of slow requests.
func (n *Node) Waits() *waits.Recorder { return &n.waits }

// Stages returns the stopwatches of the replica's work on its log.
func (sh *Shard) Stages() *waits.Stages { return &sh.stages }

// HoldCause names the reason for which the shard holds writes back.
func (sh *Shard) HoldCause() string {
	if why, _ := sh.holdReason(); why != "" {
		return string(why)
	}
	if limit := sh.throttle.limit.Load(); limit != nil {
		return limit.pressure.Cause
	}
	return ""
}

const minRunningTime = 100 * time.Millisecond

// RunningCommands returns the current command of each shard whose entry has been running for minRunningTime. It takes no shard's lock.
func (n *Node) RunningCommands() (list []waits.LongCommand) {
	n.Each(func(sh *Shard) {
		first, _ := sh.Engine.Running(0)
		took := sh.stages.Applying(process.Uptime())
		if took < minRunningTime {
			return
		}
		entry, _ := sh.Engine.Running(first.Sequence)
		if entry.Command != "" {
			c := waits.Command{Name: entry.Command, DB: entry.DB, Key: append([]byte(nil), entry.Key...)}
			list = append(list, waits.LongCommand{Command: c, Took: took, InLog: true})
		}
	})
	return list
}

// timedLog times the appends to a shard's log. The Raft group makes one at a time.
type timedLog struct {
	*aof.ShardLog
	sync *waits.Stopwatch
}

func (l timedLog) StoreLogs(logs []*raft.Log) error {
	l.sync.Start(process.Uptime())
	defer l.stop()
	return l.ShardLog.StoreLogs(logs)
}

func (l timedLog) WriteLogs(logs []*raft.Log) (finishSync func() error, err error) {
	l.sync.Start(process.Uptime())
	untimed, err := l.ShardLog.WriteLogs(logs)
	if untimed == nil {
		l.stop()
		return nil, err
	}
	return func() error {
		defer l.stop()
		return untimed()
	}, nil
}

func (l timedLog) stop() { l.sync.Stop(process.Uptime()) }

// timedEngine times the application of entries.
type timedEngine struct {
	raftfsm.Engine
	shard *Shard
}

// timedMachine is stateMachine with timing, unless the shard is the meta group, which has no clients.
func (sh *Shard) timedMachine(isMeta bool) raftfsm.Engine {
	if isMeta {
		return sh.stateMachine()
	}
	return timedEngine{sh.stateMachine(), sh}
}

func (e timedEngine) Apply(index, term uint64, entry []byte, b *engine.Batch) error {
	e.shard.stages.BeginApply(process.Uptime(), !e.shard.Engine.Keys().AllWarm())
	err := e.Engine.Apply(index, term, entry, b)
	e.shard.stages.EndApply(process.Uptime())
	return err
}

// WarmTogether passes on an optional method of the engine, which the embedded interface would hide.
func (e timedEngine) WarmTogether(entries [][]byte) int {
	stages := &e.shard.stages
	stages.BeginApply(process.Uptime(), !e.shard.Engine.Keys().AllWarm())
	warmed := e.shard.Engine.WarmTogether(entries)
	now := process.Uptime()
	stages.Loaded(now)
	stages.EndApply(now)
	return warmed
}
