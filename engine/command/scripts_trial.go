package command

import (
	"bytes"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/value"
)

// The keys that a script computes are known only while it runs. A trial runs it under the shared lock to collect the cold ones: either
// from its start, before its log entry, or as a fork of the running script (scripts_look_ahead.go). A trial's
// writes change nothing: they record their misses, and get a plausible reply so that the script continues.
//
// Workers of job queues pop an ID and then use the keys that it names. All trials of an entry see the same queue, so a pop
// is answered with the element after those that earlier trials were given.
//
// A trial is only a hint. A wrong guess loads keys that are not needed, or leaves keys for Apply to load.

// PopForecast counts the elements that the trials of one log entry have been given. The zero value is ready for use.
type PopForecast struct{ ends []forecastEnd }

// forecastEnd is one end of a list or sorted set.
type forecastEnd struct {
	db       int
	key      []byte
	fromBack bool
	taken    int64
}

// maxForecastEnds limits the ends that a PopForecast distinguishes. Pops from further ones get the first element.
const maxForecastEnds = 64

// take returns the offset of the next count elements at an end.
func (f *PopForecast) take(db int, key []byte, fromBack bool, count int64) (offset int64) {
	for i := range f.ends {
		if e := &f.ends[i]; e.db == db && e.fromBack == fromBack && bytes.Equal(e.key, key) {
			e.taken += count
			return e.taken - count
		}
	}
	if len(f.ends) < maxForecastEnds {
		f.ends = append(f.ends, forecastEnd{db, bytes.Clone(key), fromBack, count})
	}
	return 0
}

// ScriptTrial is the state of one script across its trials.
type ScriptTrial struct {
	forecast *PopForecast
	offsets  []int64 // of the script's pops, so that a repeated trial gets the same elements
	pops     int     // in the current trial

	calls         int // in the current trial
	totalCalls    int // in all earlier ones
	mostCalls     int // of any earlier one
	stalledTrials int // trials that have not got further than an earlier one
	// failed is set once a trial has ended with an error, as for a script that computes with the nil of a cold key. Cold values
	// then read as "0".
	failed bool
}

const (
	// Trials before an entry cover only the beginning of a script, because each starts it again. The script looks ahead for the rest.
	maxTrialCalls, maxTotalTrialCalls = 128, 512
	// A stalled trial descends a level of a tree, unless fetched data has been evicted again.
	maxStalledTrials = 7
)

// MayRepeat reports whether the script gets another trial. It is called once after each trial that has missed data.
func (t *ScriptTrial) MayRepeat() bool {
	if t.calls <= t.mostCalls {
		t.stalledTrials++
	}
	t.mostCalls = max(t.mostCalls, t.calls)
	t.totalCalls += t.calls
	return t.calls <= maxTrialCalls && t.totalCalls < maxTotalTrialCalls && t.stalledTrials < maxStalledTrials
}

// beforeTrialCall counts a call during a trial, and ends the trial at its limit.
func (r *scriptRunner) beforeTrialCall(cmd *Command, args [][]byte) {
	if r.ahead != nil {
		r.ahead.SetBlind(cmd.Blind(args))
	}
	r.trial.calls++
	if r.isTrialOver() {
		r.abortToRerun()
	}
}

func (r *scriptRunner) isTrialOver() bool {
	if r.ahead != nil {
		return r.ahead.isForkOver(r.state.Steps())
	}
	return r.trial.calls > maxTrialCalls
}

// pollTrial implements script.Limits.Poll. A hint needs no consistent state, so a trial lets writers and fills pass.
func (r *scriptRunner) pollTrial() error {
	switch {
	case r.inCommand:
	case r.isTrialOver():
		return script.ErrElsewhere
	default:
		r.tx.YieldLock()
	}
	return nil
}

// beginTrialRead limits the effort of a read, which holds the lock throughout, and returns the writer for its reply.
func (r *scriptRunner) beginTrialRead(to reply.Writer) reply.Writer {
	r.tx.SetPatience(trialBudget.Steps * bytesPerStep)
	if r.trial.failed {
		return &coldValueGuesser{to, r.tx}
	}
	return to
}

// coldValueGuesser replaces the nulls of a read that has missed data.
type coldValueGuesser struct {
	reply.Writer
	tx *keyspace.Tx
}

func (w *coldValueGuesser) Null() {
	if w.tx.Cold() {
		w.BulkString("0")
	} else {
		w.Writer.Null()
	}
}

// trialWriter is the writer with which a handler finds the trial. It discards the reply.
type trialWriter struct {
	reply.Writer
	trial *ScriptTrial
}

func (w *trialWriter) Error(string) { w.trial.failed = true }

// Run runs a trial of a logged script or function. The transaction's mode must be Trying.
func (t *ScriptTrial) Run(tx *keyspace.Tx, cmd *Command, args [][]byte, forecast *PopForecast) {
	t.forecast, t.pops, t.calls = forecast, 0, 0
	cmd.Do(tx, args, &trialWriter{reply.Discard, t})
}

// ScriptName returns the source, the hash or the function's name in a logged command that runs a script.
func ScriptName(args [][]byte) []byte { return args[extraScriptArgs(args[0])+1] }

// nextOffset returns the offset of the elements for the script's next pop.
func (t *ScriptTrial) nextOffset(db int, key []byte, fromBack bool, count int64) int64 {
	if t.pops == len(t.offsets) {
		t.offsets = append(t.offsets, t.forecast.take(db, key, fromBack, count))
	}
	t.pops++
	return t.offsets[t.pops-1]
}

// maxForecastCount limits the elements that one pop of a trial returns.
const maxForecastCount = 256

// popAsRead returns the read that stands in for a pop, or nil for another command.
func (t *ScriptTrial) popAsRead(db int, cmd *Command, args [][]byte) [][]byte {
	var read string
	var fromBack, counted bool
	switch cmd.Name {
	case "LPOP", "RPOP":
		read, fromBack, counted = "LINDEX", cmd.Name == "RPOP", len(args) == 3
	case "RPOPLPUSH":
		read, fromBack = "LINDEX", true
	case "LMOVE":
		read, fromBack = "LINDEX", isWord(args[3], "RIGHT")
	case "ZPOPMIN":
		read, counted = "ZRANGE", len(args) == 3
	case "ZPOPMAX":
		read, fromBack, counted = "ZREVRANGE", true, len(args) == 3
	default:
		return nil
	}
	count := int64(1)
	if counted {
		n, _ := value.ParseInt(args[2])
		count = min(max(n, 1), maxForecastCount)
	}
	first := t.nextOffset(db, args[1], fromBack, count)
	last := first + count - 1
	number := func(n int64) []byte { return strconv.AppendInt(nil, n, 10) }
	if read != "LINDEX" {
		return [][]byte{[]byte(read), args[1], number(first), number(last), []byte("WITHSCORES")}
	}
	if fromBack {
		first, last = -1-last, -1-first
	}
	if counted {
		return [][]byte{[]byte("LRANGE"), args[1], number(first), number(last)}
	}
	return [][]byte{[]byte(read), args[1], number(first)}
}

// bulkCollector keeps the strings of a reply, and discards the rest.
type bulkCollector struct {
	reply.Writer
	elements [][]byte
}

func (c *bulkCollector) Bulk(b []byte) { c.elements = append(c.elements, bytes.Clone(b)) }

// forecastPop answers a pop with the read that popAsRead has returned.
func forecastPop(tx *keyspace.Tx, pop *Command, read [][]byte, to reply.Writer) {
	run, found := Lookup(read[0]).Do, &bulkCollector{Writer: reply.Discard}
	switch {
	case pop.Name == "RPOP" && len(read) == 4: // a range is in the opposite order
		run(tx, read, found)
		to.Array(len(found.elements))
		for _, element := range slices.Backward(found.elements) {
			to.Bulk(element)
		}
		return
	case pop.Group != "list": // the pop also removes the members from the set's second tree
		run(tx, read, found)
		for _, member := range found.elements {
			score := [][]byte{[]byte("ZSCORE"), read[1], member}
			Lookup(score[0]).Do(tx, score, reply.Discard)
		}
	}
	run(tx, read, to)
}

// probeCall records the misses of a script's write during a trial.
func (r *scriptRunner) probeCall(cmd *Command, args [][]byte) {
	r.tx.TryKeys(r.keysOf(cmd, args), func() { cmd.Try(r.tx, args) })
}

// keysOf returns the keys that a call names.
func (r *scriptRunner) keysOf(cmd *Command, args [][]byte) []keyspace.Key {
	positions, _ := cmd.KeyPositions(args, nil) // a command with invalid arguments uses no keys
	keys := make([]keyspace.Key, len(positions))
	for i, at := range positions {
		keys[i] = keyspace.Key{DB: r.db, Key: args[at]}
	}
	return keys
}

// tryCall stands in for a script's call of a write or a long read during a trial.
func (r *scriptRunner) tryCall(cmd *Command, args [][]byte, to reply.Writer) {
	tx := r.tx
	if cmd.Flags&Write != 0 {
		r.probeCall(cmd, args)
	}
	switch read := r.trial.popAsRead(r.db, cmd, args); {
	case read != nil:
		tx.Again(r.mode, r.db)
		forecastPop(tx, cmd, read, to)
	case cmd.Flags&Write == 0:
		to.Array(0)
	case cmd.Name == "SET" || cmd.Name == "HMSET":
		to.Simple(reply.OK)
	case cmd.Name == "XADD":
		to.BulkString("0-1")
	default: // most writes reply with a count
		to.Int(1)
	}
	r.state.Spend(tx.Effort()/bytesPerStep, 0)
}
