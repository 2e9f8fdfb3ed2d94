package readplan

import "github.com/larder-db/larder/engine/command"

// This file decides how many steps a script may take in a batch before its first write, and whether the later commands of
// its connection must wait for it.
//
// A script that exceeds its allowance yields (engine/command/scripts_yield.go), and can run again only if no later command has
// overtaken it. A connection therefore holds back the commands behind a script, unless the script has proved to be quick. Pipelines
// of quick scripts still share a batch.
//
// Invariants:
//
//   - A script that has attempted a write on a worker gets an allowance that exceeds the steps that it took there.
//   - The ratings of a loop, and the probes of a connection, are limited.

const (
	// probeAllowance is the allowance, in steps, with which a script proves to be quick.
	probeAllowance = command.MinScriptAllowance
	// UsualAllowance is the allowance of other scripts. It takes less than a second.
	UsualAllowance = 16 * probeAllowance
	// maxProbes limits the scripts that one connection probes, because some clients generate a new source for each call.
	maxProbes = 64
	// maxRated limits the scripts and functions that a loop remembers as quick or slow, and maxNameBytes their names.
	maxRated     = 4096
	maxNameBytes = 256
)

// ScriptName identifies a script by its hash, or a function by its name. The zero value identifies none.
type ScriptName struct {
	Function bool
	Text     string
}

// ScriptRatings records whether scripts have written or ended within probeAllowance. It belongs to one loop. The zero value is empty.
type ScriptRatings struct{ quick map[ScriptName]bool }

// Rate records whether a script is quick.
func (x *ScriptRatings) Rate(name ScriptName, quick bool) {
	if name.Text == "" || len(name.Text) > maxNameBytes {
		return
	}
	if x.quick == nil || len(x.quick) >= maxRated {
		x.quick = map[ScriptName]bool{}
	}
	x.quick[name] = quick
}

// ScriptPlan is the decision for one call.
type ScriptPlan struct {
	Allowance int64
	Holds     bool       // later commands wait for the call
	probed    ScriptName // zero unless the call decides whether the script is quick
}

// ScriptClient is a connection's state. The zero value is ready for use.
type ScriptClient struct {
	probed ScriptName // of its latest script in a batch
	probes int        // at most maxProbes
}

// ScriptPlan returns the plan for a script that is about to join a batch. stepsToWrite is the number of steps that the call has taken on a
// worker before it attempted a write, or 0.
func (c *ScriptClient) Plan(x *ScriptRatings, name ScriptName, stepsToWrite int64) ScriptPlan {
	quick, rated := x.quick[name]
	switch {
	case stepsToWrite > probeAllowance:
		x.Rate(name, false)
		return ScriptPlan{Allowance: 2*stepsToWrite + UsualAllowance, Holds: true}
	case !rated && c.probes < maxProbes:
		return ScriptPlan{Allowance: probeAllowance, Holds: true, probed: name}
	}
	return ScriptPlan{Allowance: UsualAllowance, Holds: rated && !quick}
}

// Begin records that a script has joined a batch with the given plan.
func (c *ScriptClient) Begin(p ScriptPlan) {
	c.probed = p.probed
	if p.probed.Text != "" {
		c.probes++
	}
}

// End records that the latest script, which held later commands back, has ended without yielding.
func (c *ScriptClient) End(x *ScriptRatings) { x.Rate(c.probed, true) }
