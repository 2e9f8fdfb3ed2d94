package command

import (
	"errors"
	"math/bits"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/sys/cpus"
)

// A script inside Apply cannot be killed, because every replica must stop at the same step. Its entry may instead give
// it an allowance: a number of steps within which it must write, publish or end. Otherwise it yields: it ends without
// any effect, and the client's session runs it again on a worker, where it blocks no shard and can be killed.
//
// The allowance is a power of two. Its exponent is in ScriptOptions from allowanceShift upward; 0 means no limit.
const (
	allowanceShift = 24
	allowanceMask  = 1<<6 - 1

	// MinScriptAllowance is the allowance of the scripts that follow a yielded script in the same entry, so that many
	// clients with the same endless script block the shard little longer than one.
	MinScriptAllowance = 1 << 20
)

// ScriptYielded is the reply of a script that has yielded.
const ScriptYielded = "TRYAGAIN The script ran unusually long before its first write, and was stopped without any effect. Send it again."

var errYielded = errors.New("the script has yielded")

// WithScriptAllowance adds an allowance of at least the given steps to a command that LoggedScript returned.
func WithScriptAllowance(args [][]byte, steps int64) [][]byte {
	if extraScriptArgs(args[0]) == 0 {
		return args
	}
	return withLoggedOptions(args, loggedOptions(args[1])&^(allowanceMask<<allowanceShift)|int64(AllowanceOption(steps)))
}

// AllowanceOption returns an allowance of at least the given steps as an option of LoggedScript.
func AllowanceOption(steps int64) ScriptOptions {
	return ScriptOptions(bits.Len64(uint64(max(steps, MinScriptAllowance)-1))) << allowanceShift
}

// takeAllowance moves the allowance from the options to its own field. Earlier feature levels ignore it.
func (o *scriptContext) takeAllowance(tx *keyspace.Tx) {
	exponent := o.ScriptOptions >> allowanceShift & allowanceMask
	o.ScriptOptions &^= allowanceMask << allowanceShift
	if exponent > 0 && tx.Level() >= levelYieldingScripts {
		o.allowance = 1 << min(exponent, 62)
	}
}

// pollInApply is called at fixed intervals of steps while a script runs inside Apply. It publishes the script's
// progress, admits readers, and returns errYielded once the allowance is used up, or the error of its verdict.
func (r *scriptRunner) pollInApply() error {
	r.tx.LongScripts().Polls.Add(1)
	now := keyspace.LongScript{Function: r.isFunction, MayYield: r.mayYield(), Name: r.name}
	if r.progress == nil { // the script has turned out to be long
		cpus.WakeMonitor()
	} else {
		now.Since = r.progress.Since
	}
	if r.progress == nil || *r.progress != now {
		r.progress = new(now)
		r.tx.PublishLongScript(r.progress)
	}
	if now.MayYield && r.state.Steps() > r.allowance {
		return errYielded
	}
	if r.inCommand {
		return nil
	}
	r.admitReaders()
	return r.checkVerdict()
}

// mayYield reports whether the script has an allowance, and has had no effect so far.
func (r *scriptRunner) mayYield() bool { return r.allowance > 0 && !r.wrote && !r.published }

// admitSteps is the number of steps after which a long script admits readers again. Doing so after every call would make
// the script wait for the readers once per call.
const admitSteps = 800

// admitReaders releases the keyspace's lock until the script calls its next command, or ends.
func (r *scriptRunner) admitReaders() {
	r.admittedAt = r.state.Steps()
	r.tx.AdmitReaders()
}

// endInApply withdraws the script's published progress. If err is errYielded, it writes the reply and returns true.
func (r *scriptRunner) endInApply(err error) (yielded bool) {
	if yielded = errors.Is(err, errYielded); yielded {
		r.tx.SetYielded()
		if y, ok := r.out.(reply.Yields); ok {
			y.Yield()
		}
		r.out.Error(ScriptYielded)
	}
	if r.progress != nil {
		r.tx.LongScripts().Current.Store(nil)
	}
	return yielded
}
