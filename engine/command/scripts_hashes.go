package command

import (
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/engine/script"
)

// The long constants of a logged script, which are its source and its user's permissions, go through the log once, and are then
// named by their hashes. The options Keeps and ByHash specify the form of the source. That of the permissions is given by one of
// these first bytes, with which no rule begins.
const (
	keptLimitsPrefix   = '!' // the text follows, and is added to the state
	hashedLimitsPrefix = '#' // the hash of a text in the state follows
)

// minKeptLimitsBytes is the size from which permissions are worth retaining.
const minKeptLimitsBytes = 64

const errLimitsEvicted = "TRYAGAIN The script was not run, because it has waited too long for the log. Send it again."

// loggedLimits returns the permissions that an argument of a logged script holds or names, or nil if the state lacks them.
func loggedLimits(tx *keyspace.Tx, arg []byte) *rights.Limits {
	switch {
	case len(arg) > 0 && arg[0] == hashedLimitsPrefix:
		if kept := tx.KeptScript(arg[1:]); kept != nil {
			return rights.ReadLimits([]byte(kept.Source))
		}
		return nil
	case len(arg) > 0 && arg[0] == keptLimitsPrefix:
		limits := rights.ReadLimits(arg[1:])
		if text, hash := limits.Encoded(); tx.Mode() == keyspace.Writing {
			tx.KeepScript(hash, text)
		}
		return limits
	}
	return rights.ReadLimits(arg)
}

// Abbreviator replaces the constants of scripts by their hashes, just before a command is added to an entry.
type Abbreviator struct {
	Keys *keyspace.Keyspace // of the shard, which this node leads
	Now  time.Duration      // monotonic

	args     [][]byte
	replaced Abbreviations
	isRead   bool       // see AbbreviateRead
	keep     [][][]byte // its second result
}

// Abbreviations has the original arguments that an Abbreviator has replaced.
type Abbreviations []replacedArg

type replacedArg struct {
	index int
	text  string
}

// Abbreviate returns the arguments with which a script or a transaction in its logged form goes into the entry. It does not modify args.
func (a Abbreviator) Abbreviate(cmd *Command, args [][]byte) ([][]byte, Abbreviations) {
	a.abbreviate(cmd, args)
	return a.args, a.replaced
}

func (a *Abbreviator) abbreviate(cmd *Command, args [][]byte) {
	a.args = args
	if cmd != execCommand {
		a.abbreviateScript(cmd, 0)
		return
	}
	at := 2                                     // after the name and the header
	_ = EachNested(args, func(c Nested) error { // Apply reports the error
		if c.Descriptor != nil {
			a.abbreviateScript(c.Descriptor, at+1)
		}
		at += 1 + len(c.Args)
		return nil
	})
}

// abbreviateScript handles the command that begins at an index of the arguments, if it is a logged script.
func (a *Abbreviator) abbreviateScript(cmd *Command, at int) {
	if cmd.Flags&RunsScript == 0 {
		return
	}
	extra := extraScriptArgs(a.args[at])
	if extra == 2 {
		a.abbreviateLimits(at + 2)
	}
	if extra > 0 && strings.HasPrefix(cmd.PlainName(), "EVAL") {
		a.abbreviateSource(at, at+extra+1)
	}
}

func (a *Abbreviator) abbreviateLimits(at int) {
	if size := len(a.args[at]); size < minKeptLimitsBytes || size > maxKeptScriptBytes {
		return
	}
	text, hash := rights.ReadLimits(a.args[at]).Encoded()
	switch a.Keys.PlanText(hash, len(text), false, a.Now) {
	case keyspace.InFullToKeep:
		if kept := append([]byte{keptLimitsPrefix}, text...); a.isRead {
			a.requestKeep(nil, kept)
		} else {
			a.replace(at, text, kept)
		}
	case keyspace.AsHash:
		a.replace(at, text, append([]byte{hashedLimitsPrefix}, hash...))
	}
}

// abbreviateSource handles the source of the script that begins at an index. The option Keeps means that the client will call it again.
func (a *Abbreviator) abbreviateSource(at, sourceAt int) {
	before := loggedOptions(a.args[at+1])
	if size := len(a.args[sourceAt]); ScriptOptions(before)&ByHash != 0 || size < minKeptScriptBytes || size > maxKeptScriptBytes {
		return
	}
	p := script.ProgramOf(a.args[sourceAt])
	if !MayKeep(p) {
		return
	}
	options := before &^ int64(Keeps)
	switch a.Keys.PlanText(p.Hash, len(p.Source()), options != before, a.Now) {
	case keyspace.InFullToKeep:
		if a.isRead {
			a.requestKeep([]byte(p.Source()), nil)
		} else {
			options |= int64(Keeps)
		}
	case keyspace.AsHash:
		options |= int64(ByHash)
		a.replace(sourceAt, p.Source(), []byte(p.Hash))
	}
	if options != before {
		a.replace(at+1, string(a.args[at+1]), withLoggedOptions(a.args[at:at+2], options)[1])
	}
}

func (a *Abbreviator) replace(index int, original string, arg []byte) {
	if a.replaced == nil {
		a.args = slices.Clone(a.args)
	}
	a.args[index] = arg
	a.replaced = append(a.replaced, replacedArg{index, original})
}

// Restore returns the arguments that Abbreviate was given, from those that it has returned.
func (list Abbreviations) Restore(args [][]byte) [][]byte {
	if len(list) == 0 {
		return args
	}
	args = slices.Clone(args)
	for _, r := range list {
		args[r.index] = []byte(r.text)
	}
	return args
}
