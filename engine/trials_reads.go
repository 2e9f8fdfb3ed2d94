package engine

import (
	"sync/atomic"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// A script on a worker reads from a view, which would read the keys that it computes one at a time, and leave them cold. So it first gets
// trials, whose misses are loaded into the front. A script whose trials keep finding nothing goes without them, until its view has to
// read a key.

// maxFruitlessTrials is the number of calls in a row after which that happens.
const maxFruitlessTrials = 16

// fruitlessTrials counts those calls, by the ID of their script. Scripts may share a counter.
type fruitlessTrials [256]atomic.Uint32

// warmScripts loads the keys and nodes that the scripts of a read are likely to need.
func (e *Engine) warmScripts(c *Call, o *ReadOptions) {
	if e.keys.AllWarm() {
		return
	}
	var trials keyspace.Trials
	var forecast command.PopForecast
	e.eachScript(c, func(c queuedCommand, fruitless *atomic.Uint32) {
		if fruitless.Load() >= maxFruitlessTrials {
			return
		}
		fruitless.Add(1)
		var trial command.ScriptTrial
		run := func(tx *keyspace.Tx) {
			tx.SetImporter(c.importer)
			trial.Run(tx, c.cmd, c.args, &forecast)
		}
		for e.keys.TryScript(&trials, c.db, o.Now, run) {
			fruitless.Store(0)
			if !e.keys.FetchForRead(&trials, o.OnDiskWait) || !trial.MayRepeat() {
				return
			}
		}
	})
}

// resumeTrials is called after the scripts of a read have met cold keys.
func (e *Engine) resumeTrials(c *Call) {
	e.eachScript(c, func(_ queuedCommand, fruitless *atomic.Uint32) { fruitless.Store(0) })
}

// eachScript calls visit for a read if it is a script, or for the scripts of a transaction.
func (e *Engine) eachScript(c *Call, visit func(queuedCommand, *atomic.Uint32)) {
	_ = eachStepOfCall(c, func(c queuedCommand) error { // never fails
		if id, ok := scriptID(c.cmd, c.args); ok {
			visit(c, &e.fruitless[id%uint64(len(e.fruitless))])
		}
		return nil
	})
}
