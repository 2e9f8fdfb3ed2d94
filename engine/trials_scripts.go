package engine

import (
	"hash/maphash"
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// A script overlaps its own reads by looking ahead (command/scripts_look_ahead.go). Trials before an entry overlap those of
// different scripts, each of which may need only one key.
//
// A trial costs about as much CPU time as its script (command.ScriptTrial). A script therefore gets trials only after Apply
// has waited for the disk while running it, and only as long as they keep finding cold data on a slow disk. Each replica
// decides that for itself, because a trial changes no result.

const (
	// trialCredit is the number of trials that a script gets after it last waited for the disk.
	trialCredit = 256
	// maxColdScripts limits the scripts that get trials at one time.
	maxColdScripts = 256
)

var scriptSeed = maphash.MakeSeed()

// coldScripts holds the scripts that have recently needed cold data. Only the applying goroutine uses it.
type coldScripts struct {
	credits map[uint64]int // remaining trials, by the hash of command.ScriptName

	keyspace *keyspace.Keyspace
	stamp    int64
	trials   keyspace.Trials
	forecast command.PopForecast
	args     [][]byte
	pending  []*triedScript // scripts whose last trial missed keys or nodes
}

type triedScript struct {
	queuedCommand
	id    uint64
	trial command.ScriptTrial
}

// scriptID identifies the script that a logged command runs. ok is false for other commands.
func scriptID(cmd *command.Command, args [][]byte) (id uint64, ok bool) {
	if cmd.Flags&command.RunsScript == 0 || cmd.Do == nil {
		return 0, false
	}
	return maphash.Bytes(scriptSeed, command.ScriptName(args)), true
}

// noteWait records that Apply has waited for the disk during a command, which may be a transaction.
func (s *coldScripts) noteWait(c queuedCommand) {
	_ = eachStep(c, func(c queuedCommand) error { // never fails
		if id, ok := scriptID(c.cmd, c.args); ok {
			s.renew(id)
		}
		return nil
	})
}

// hasCredit reports whether a command is a script that gets trials.
func (s *coldScripts) hasCredit(c *queuedCommand) bool {
	if len(s.credits) == 0 {
		return false
	}
	id, ok := scriptID(c.cmd, c.args)
	return ok && s.credits[id] > 0
}

func (s *coldScripts) renew(id uint64) {
	if _, known := s.credits[id]; !known && (s.credits == nil || len(s.credits) >= maxColdScripts) {
		s.credits = map[uint64]int{}
	}
	s.credits[id] = trialCredit
}

// warm loads the keys and nodes that the scripts among the encoded commands of an entry, and among the local reads of its batch, are likely
// to need. b may be nil. It ignores errors: Apply meets them again if a script does need the data.
func (s *coldScripts) warm(ks *keyspace.Keyspace, stamp int64, commands []byte, b *Batch) {
	if len(s.credits) == 0 {
		return
	}
	s.keyspace, s.stamp, s.forecast = ks, stamp, command.PopForecast{}
	_ = eachCommand(commands, &s.args, s.add) // never fails
	for i := 0; b != nil && i < len(b.calls); i++ {
		if c := &b.calls[i]; c.Local && c.View == NoView {
			_ = eachStepOfCall(c, s.add) // never fails
		}
	}
	s.finishPending()
}

// eachStepOfCall is eachStep for a call that has not been checked yet.
func eachStepOfCall(c *Call, visit func(queuedCommand) error) error {
	cmd := c.Descriptor.Resolve(c.Args)
	if c.DB >= keyspace.Databases || !cmd.ArityOK(len(c.Args)) {
		return nil
	}
	return eachStep(queuedCommand{cmd: cmd, db: c.DB, args: c.Args, importer: c.Importer}, visit)
}

// add runs the first trial of a command if it is a script with credit.
func (s *coldScripts) add(c queuedCommand) error {
	id, ok := scriptID(c.cmd, c.args)
	if !ok || s.credits[id] == 0 {
		return nil
	}
	if s.credits[id]--; s.credits[id] == 0 {
		delete(s.credits, id)
	}
	if script := (&triedScript{queuedCommand: c, id: id}); s.try(script) {
		script.args = slices.Clone(c.args)
		if s.pending = append(s.pending, script); len(s.pending) == maxPendingTrials {
			s.finishPending()
		}
	}
	return nil
}

func (s *coldScripts) try(c *triedScript) (missed bool) {
	return s.keyspace.TryScript(&s.trials, c.db, s.stamp, func(tx *keyspace.Tx) {
		tx.SetImporter(c.importer)
		c.trial.Run(tx, c.cmd, c.args, &s.forecast)
	})
}

// finishPending alternately fetches the misses of the pending scripts and tries those again.
func (s *coldScripts) finishPending() {
	pending := s.pending
	s.pending = nil
	for len(pending) > 0 {
		err := s.keyspace.FetchMisses(&s.trials)
		if s.trials.WaitedForDisk() {
			for _, c := range pending {
				s.renew(c.id)
			}
		}
		if err != nil {
			return
		}
		pending = slices.DeleteFunc(pending, func(c *triedScript) bool { return !c.trial.MayRepeat() || !s.try(c) })
	}
}
