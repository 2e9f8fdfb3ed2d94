// Package scriptpace decides how many steps a script may take in a batch before its first write, and whether the later commands of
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
package scriptpace

import "github.com/larder-db/larder/engine/command"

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

// Name identifies a script by its hash, or a function by its name. The zero value identifies none.
type Name struct {
	Function bool
	Text     string
}

// Ratings records whether scripts have written or ended within probeAllowance. It belongs to one loop. The zero value is empty.
type Ratings struct{ quick map[Name]bool }

// Rate records whether a script is quick.
func (x *Ratings) Rate(name Name, quick bool) {
	if name.Text == "" || len(name.Text) > maxNameBytes {
		return
	}
	if x.quick == nil || len(x.quick) >= maxRated {
		x.quick = map[Name]bool{}
	}
	x.quick[name] = quick
}

// Plan is the decision for one call.
type Plan struct {
	Allowance int64
	Holds     bool // later commands wait for the call
	probed    Name // zero unless the call decides whether the script is quick
}

// Client is a connection's state. The zero value is ready for use.
type Client struct {
	probed Name // of its latest script in a batch
	probes int  // at most maxProbes
}

// Plan returns the plan for a script that is about to join a batch. stepsToWrite is the number of steps that the call has taken on a
// worker before it attempted a write, or 0.
func (c *Client) Plan(x *Ratings, name Name, stepsToWrite int64) Plan {
	quick, rated := x.quick[name]
	switch {
	case stepsToWrite > probeAllowance:
		x.Rate(name, false)
		return Plan{Allowance: 2*stepsToWrite + UsualAllowance, Holds: true}
	case !rated && c.probes < maxProbes:
		return Plan{Allowance: probeAllowance, Holds: true, probed: name}
	}
	return Plan{Allowance: UsualAllowance, Holds: rated && !quick}
}

// Begin records that a script has joined a batch with the given plan.
func (c *Client) Begin(p Plan) {
	c.probed = p.probed
	if p.probed.Text != "" {
		c.probes++
	}
}

// End records that the latest script, which held later commands back, has ended without yielding.
func (c *Client) End(x *Ratings) { x.Rate(c.probed, true) }
