package session

import (
	"fmt"
	"time"

	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// scriptCalls are the commands that scripts have called, for INFO, SLOWLOG and MONITOR of the node that answers the client. The goroutine that
// runs the scripts fills them, and the loop of the client counts them with the reply.
type scriptCalls struct {
	host      *Host
	begun     time.Duration // of the call under way
	reads     *scriptReads  // of the running call; nil: its keys are not tracked
	viewTime  time.Duration // see scriptReads.add
	stats     map[*Entry]*CommandStat
	codes     []string // of errors
	slow      []SlowEntry
	lines     []byte // for MONITOR
	truncated bool   // there were more lines than maxCallLines
}

const (
	maxCallLines = 16 << 20 // bytes of lines for MONITOR that one reply may wait for
	maxCallCodes = 1 << 16  // errors of one reply that are counted by code
)

// Calling implements resp.Calls.
func (c *scriptCalls) Calling() { c.begun = node.Monotonic() }

// Called implements resp.Calls.
func (c *scriptCalls) Called(db int, args [][]byte, ran bool, failure string) {
	took := node.Monotonic() - c.begun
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
	stat := c.stats[e]
	if stat == nil {
		if c.stats == nil {
			c.stats = map[*Entry]*CommandStat{}
		}
		stat = &CommandStat{}
		c.stats[e] = stat
	}
	if !ran {
		stat.Rejected++
		return
	}
	if c.reads != nil {
		c.reads.add(c.host.Tracking, e.Row, args, c.viewTime)
	}
	stat.Calls++
	stat.record(took)
	if failure != "" {
		stat.Failed++
	}
	if c.host.isSlow(took) {
		c.noteSlow(args, took)
	}
	if c.host.monitors.any() {
		c.show(db, e, args)
	}
}

// noteSlow keeps as many slow calls as the slow log has room for: the latest.
func (c *scriptCalls) noteSlow(args [][]byte, took time.Duration) {
	if most := c.host.Slow.most(c.host); len(c.slow) >= 2*max(most, 1) {
		c.slow = append(c.slow[:0], c.slow[len(c.slow)-most:]...)
	}
	c.slow = append(c.slow, SlowEntry{At: time.Now(), Took: took, Args: slowArgsOf(args, c.host.Config.Load()), Addr: "?:0"}) // as redis-server has it
}

func (c *scriptCalls) show(db int, e *Entry, args [][]byte) {
	if c.truncated = c.truncated || len(c.lines) > maxCallLines; c.truncated {
		return
	}
	if words := quoted(e, args); words != nil {
		now := time.Now()
		c.lines = fmt.Appendf(c.lines, "+%d.%06d [%d lua]", now.Unix(), now.Nanosecond()/1000, db)
		c.lines = append(append(c.lines, words...), "\r\n"...)
	}
}

// reset forgets the calls of scripts that begin anew.
func (c *scriptCalls) reset() {
	if len(c.stats)+len(c.codes) > 0 {
		*c = scriptCalls{host: c.host, reads: c.reads}
	}
}

// countCalls counts what scripts have called, and forgets it. MONITOR shows the calls after the script.
func (l *Loop) countCalls(calls resp.Calls) {
	c, _ := calls.(*scriptCalls)
	if c == nil || len(c.stats)+len(c.codes) == 0 {
		return
	}
	for e, stat := range c.stats {
		l.stats[e.ID].Add(stat)
	}
	for _, code := range c.codes {
		l.host.Errors.count(code)
	}
	for _, e := range c.slow {
		l.host.Slow.add(e, l.host)
	}
	l.calledLines, l.linesLost = append(l.calledLines, c.lines...), l.linesLost || c.truncated
	c.reset()
}

// showCalled puts the lines of scripts' calls after those that are there.
func (l *Loop) showCalled() {
	if len(l.calledLines) > 0 {
		l.lines, l.calledLines = append(l.lines, l.calledLines...), nil
	}
}
