package commands

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// fieldsetDescriptors returns the HIMPORT subcommands that manage a connection's fieldsets. The engine defines the others.
func fieldsetDescriptors() []session.Descriptor {
	desc := func(name string, arity int, flags command.Flags, syntax, summary string, run func(c session.Client, args [][]byte, w *resp.Writer)) session.Descriptor {
		return session.Descriptor{
			Name: name, Arity: arity, Flags: flags | command.NoScript, Group: "hash", Since: "8.10.0", Summary: summary, Syntax: syntax, Complexity: "O(N)",
			Run: run, Alone: true,
		}
	}
	return []session.Descriptor{{
		Name: "HIMPORT", Arity: -2, Group: "hash", Since: "8.10.0", Summary: "Loads many hashes that share the same field names.",
		Sub: []session.Descriptor{
			desc("DISCARD", 3, command.Fast, "fieldset-name", "Discards a fieldset of this connection.", discardFieldset),
			desc("DISCARDALL", 2, command.Fast, "", "Discards all fieldsets of this connection.", discardFieldsets),
			desc("PREPARE", -4, command.DenyOOM, "fieldset-name field...", "Defines a named list of fields for HIMPORT SET on this connection.", prepareFieldset),
		},
	}}
}

// prepareFieldset implements HIMPORT PREPARE.
func prepareFieldset(c session.Client, args [][]byte, w *resp.Writer) {
	if why := c.Prepare(args[2], args[3:]); why != "" {
		w.Error(why)
		return
	}
	w.Simple(reply.OK)
}

// discardFieldset implements HIMPORT DISCARD.
func discardFieldset(c session.Client, args [][]byte, w *resp.Writer) {
	if c.DiscardFieldset(args[2]) {
		w.Int(1)
	} else {
		w.Int(0)
	}
}

// discardFieldsets implements HIMPORT DISCARDALL.
func discardFieldsets(c session.Client, _ [][]byte, w *resp.Writer) {
	w.Int(int64(c.DiscardFieldsets()))
}
