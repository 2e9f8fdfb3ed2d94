package session

import (
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/forwarding/traffic"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/tracking"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/push"
)

// scriptCalls collects the commands that scripts call, for INFO, SLOWLOG and MONITOR on the node that replies. The
// goroutine that runs the scripts fills it, and the client's loop merges it into the statistics with the reply.
type scriptCalls struct {
	host     *Host
	begun    time.Duration         // start of the current command
	db       int                   // selected before the current command
	caught   bool                  // see Catching
	reads    *tracking.ScriptReads // tracks the keys that are read, or nil
	probe    *traffic.Probe        // examines the calls, or nil
	viewTime time.Duration         // see tracking.ScriptReads.Add
	stats    map[*Entry]*stats.CommandStat
	codes    []string // error codes
	slow     []stats.SlowEntry
	lines    push.ScriptLines
}

// maxCallCodes limits the error codes that are collected for one reply.
const maxCallCodes = 1 << 16

// Calling implements resp.Calls.
func (c *scriptCalls) Calling(db int) { c.begun, c.db, c.caught = process.Uptime(), db, false }

// Catching records that the script handles the errors of the current command.
func (c *scriptCalls) Catching() { c.caught = true }

// Called implements resp.Calls.
func (c *scriptCalls) Called(db int, args [][]byte, ran bool, failure string) {
	took := process.Uptime() - c.begun
	if failure != "" && len(c.codes) < maxCallCodes {
		c.codes = append(c.codes, resp.ErrorCodeOf(failure))
	}
	e := c.host.Table.FindOld(args[0])
	if e == nil {
		return
	}
	if e.Container() && len(args) > 1 {
		if sub := c.host.Table.Sub(e, args[1]); sub != nil {
			e = sub
		}
	}
	stat := c.statOf(e)
	if c.probe != nil {
		c.probe.ExamineScriptCall(&c.host.traffic, e.callIn(db, args), ran, c.caught, failure)
	}
	if !ran {
		stat.Rejected++
		return
	}
	if e.namesDatabases {
		c.host.Node.Combined.Add(traffic.DatabasesOf(e.callIn(c.db, args)).Union(keyspace.DatabasesOf(c.db)))
	}
	if c.reads != nil {
		c.reads.Add(e.Descriptor, args, c.viewTime)
	}
	stat.Calls++
	stat.Record(took, failure != "")
	if v := c.host.Config.Load(); stats.IsSlow(took, v) {
		// the address that redis-server reports
		c.recordSlow(stats.SlowEntry{At: time.Now(), Took: took, Args: stats.TruncateArgs(args, v), Addr: "?:0"})
	}
	if c.host.monitors.Any() && c.lines.HasRoom() {
		c.lines.Add(time.Now(), db, monitorArgs(e, args))
	}
}

func (c *scriptCalls) statOf(e *Entry) *stats.CommandStat {
	stat := c.stats[e]
	if stat == nil {
		if c.stats == nil {
			c.stats = map[*Entry]*stats.CommandStat{}
		}
		stat = &stats.CommandStat{}
		c.stats[e] = stat
	}
	return stat
}

// add adds the commands of other scripts.
func (c *scriptCalls) add(other *scriptCalls) {
	for e, stat := range other.stats {
		c.statOf(e).Add(stat)
	}
	c.codes = append(c.codes, other.codes[:min(len(other.codes), maxCallCodes-len(c.codes))]...)
	for _, e := range other.slow {
		c.recordSlow(e)
	}
	c.lines.Merge(&other.lines)
}

// recordSlow collects a slow command. It discards old ones that would not fit into the slow log.
func (c *scriptCalls) recordSlow(e stats.SlowEntry) {
	if most := stats.LogCapacity(c.host.Config.Load().SlowlogMaxLen); len(c.slow) >= 2*max(most, 1) {
		c.slow = append(c.slow[:0], c.slow[len(c.slow)-most:]...)
	}
	c.slow = append(c.slow, e)
}

// reset discards the collected commands.
func (c *scriptCalls) reset() {
	if len(c.stats)+len(c.codes) > 0 {
		*c = scriptCalls{host: c.host, reads: c.reads, probe: c.probe}
	}
}

// mergeScriptCalls adds the commands that scripts have called to the statistics and the slow log, and resets calls.
// Their MONITOR lines follow the line of the script.
func (l *Loop) mergeScriptCalls(calls resp.Calls) {
	c, _ := calls.(*scriptCalls)
	if c == nil || len(c.stats)+len(c.codes) == 0 {
		return
	}
	for e, stat := range c.stats {
		l.metrics.AddStat(e.ID, stat)
	}
	for _, code := range c.codes {
		l.host.Errors.Count(code)
	}
	for _, e := range c.slow {
		l.host.Slow.Add(e, l.host.Config.Load().SlowlogMaxLen)
	}
	l.lines.HoldScripts(&c.lines)
	c.reset()
}
