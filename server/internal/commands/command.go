package commands

import (
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// introspectionFlags are the flags of COMMAND and its subcommands.
const introspectionFlags = command.Loading | command.Stale | command.Tells

var commandDescriptors = []session.Descriptor{
	{
		Name: "COMMAND", Arity: -1, Flags: introspectionFlags, Group: "server", Extra: "connection", Since: "2.8.13",
		Summary: "Returns the arity, flags and key positions of all commands.", Tips: []string{"nondeterministic_output_order"},
		Run: commandAll, Anytime: true,
		Sub: []session.Descriptor{
			commandDescriptor("COUNT", 2, "2.8.13", "Returns the number of commands.", commandCount),
			commandDescriptor("DOCS", -2, "7.0.0", "Returns the documentation of commands.", commandDocs, "nondeterministic_output_order"),
			commandDescriptor("GETKEYS", -4, "2.8.13", "Extracts the key names from a command and its arguments.", commandGetKeys),
			commandDescriptor("GETKEYSANDFLAGS", -4, "7.0.0", "Extracts the key names and their access flags from a command and its arguments.", commandGetKeysAndFlags),
			commandDescriptor("HELP", 2, "5.0.0", "Lists the subcommands.", commandHelp),
			commandDescriptor("INFO", -2, "2.8.13", "Returns the arity, flags and key positions of commands.", commandInfo, "nondeterministic_output_order"),
			commandDescriptor("LIST", -2, "7.0.0", "Lists command names, optionally filtered.", commandList, "nondeterministic_output_order"),
		},
	},
}

// commandDescriptor returns the descriptor of a COMMAND subcommand.
func commandDescriptor(name string, arity int, since, summary string, run func(session.Client, [][]byte, *resp.Writer), tips ...string) session.Descriptor {
	desc := clientDescriptor(name, arity, introspectionFlags, since, summary, run, tips...)
	desc.Group, desc.Extra, desc.Anytime = "server", "connection", true
	return desc
}

func commandHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "COMMAND",
		"(no subcommand)",
		"    Returns the arity, flags and key positions of all commands.",
		"COUNT",
		"    Returns the number of commands.",
		"DOCS [<command-name> ...]",
		"    Returns the documentation of the given commands, or of all commands.",
		"GETKEYS <full-command>",
		"    Extracts the key names from a command and its arguments.",
		"GETKEYSANDFLAGS <full-command>",
		"    Extracts the key names and their access flags from a command and its arguments.",
		"INFO [<command-name> ...]",
		"    Returns the arity, flags and key positions of the given commands, or of all commands.",
		"LIST [FILTERBY (MODULE <name>|ACLCAT <category>|PATTERN <pattern>)]",
		"    Lists command names, optionally filtered.")
}

func commandCount(c session.Client, _ [][]byte, w *resp.Writer) {
	w.Int(int64(len(c.Host().Table.All())))
}

// commandAll implements COMMAND without a subcommand.
func commandAll(c session.Client, _ [][]byte, w *resp.Writer) {
	t := c.Host().Table
	w.Raw(t.EncodedCommands(w.RESP3, func(w *resp.Writer) {
		w.Array(len(t.All()))
		for _, e := range t.All() {
			writeCommandInfo(t, w, e)
		}
	}))
}

func commandInfo(c session.Client, args [][]byte, w *resp.Writer) {
	if len(args) == 2 {
		commandAll(c, args, w)
		return
	}
	t := c.Host().Table
	w.Array(len(args) - 2)
	for _, name := range args[2:] {
		if e := t.ByFullName(name); e != nil {
			writeCommandInfo(t, w, e)
		} else {
			w.Null()
		}
	}
}

// writeCommandInfo writes the ten fields of COMMAND INFO for e, including its subcommands.
func writeCommandInfo(t *session.Table, w *resp.Writer, e *session.Entry) {
	desc := e.Descriptor
	w.Array(10)
	w.BulkString(e.Name)
	w.Int(int64(desc.Arity))
	writeStatusSet(w, desc.Flags.Names(), "")
	first, last, step := desc.KeyRange()
	w.Int(int64(first))
	w.Int(int64(last))
	w.Int(int64(step))
	writeStatusSet(w, e.Categories(), "@")
	w.Set(len(desc.Tips))
	for _, tip := range desc.Tips {
		w.BulkString(tip)
	}
	w.Set(len(desc.Keys))
	for i := range desc.Keys {
		writeKeySpec(w, &desc.Keys[i])
	}
	subs := t.Subs(e)
	w.Set(len(subs))
	for _, sub := range subs {
		writeCommandInfo(t, w, sub)
	}
}

// writeStatusSet writes words as a set of simple strings, each with the given prefix.
func writeStatusSet(w *resp.Writer, words []string, prefix string) {
	w.Set(len(words))
	for _, word := range words {
		w.Simple(prefix + word)
	}
}

// writeKeySpec writes a key specification: where the search for keys begins, and how the keys are found from there.
func writeKeySpec(w *resp.Writer, k *command.KeySpec) {
	if k.Notes != "" {
		w.Map(4)
		w.BulkString("notes")
		w.BulkString(k.Notes)
	} else {
		w.Map(3)
	}
	w.BulkString("flags")
	writeStatusSet(w, k.Use.Names(), "")
	if k.Unknown() {
		w.BulkString("begin_search")
		writeSpec(w, "unknown")
		w.BulkString("find_keys")
		writeSpec(w, "unknown")
		return
	}
	begin := max(k.First, k.Numkeys) // if a count precedes the keys, Numkeys is its index
	w.BulkString("begin_search")
	if k.Keyword != "" {
		writeSpec(w, "keyword", specField{"keyword", k.Keyword}, specField{"startfrom", k.From})
		begin = 0
	} else {
		writeSpec(w, "index", specField{"index", begin})
	}
	w.BulkString("find_keys")
	if k.Numkeys > 0 {
		writeSpec(w, "keynum", specField{"keynumidx", 0}, specField{"firstkey", 1}, specField{"keystep", max(k.Step, 1)})
		return
	}
	last := k.Last
	if last >= 0 {
		last -= begin
	}
	writeSpec(w, "range", specField{"lastkey", last}, specField{"keystep", k.Step}, specField{"limit", k.Limit})
}

// specField is a named string or int in a key specification.
type specField struct {
	name  string
	value any
}

// writeSpec writes the begin_search or find_keys part of a key specification.
func writeSpec(w *resp.Writer, kind string, fields ...specField) {
	w.Map(2)
	w.BulkString("type")
	w.BulkString(kind)
	w.BulkString("spec")
	w.Map(len(fields))
	for _, f := range fields {
		w.BulkString(f.name)
		if n, ok := f.value.(int); ok {
			w.Int(int64(n))
		} else {
			w.BulkString(f.value.(string))
		}
	}
}

func commandList(c session.Client, args [][]byte, w *resp.Writer) {
	t := c.Host().Table
	keep := func(*session.Entry) bool { return true }
	switch {
	case len(args) == 2:
	case len(args) == 5 && resp.IsWord(args[2], "FILTERBY") && resp.IsWord(args[3], "MODULE"):
		keep = func(*session.Entry) bool { return false }
	case len(args) == 5 && resp.IsWord(args[2], "FILTERBY") && resp.IsWord(args[3], "ACLCAT"):
		category := strings.ToLower(string(args[4]))
		keep = func(e *session.Entry) bool { return slices.Contains(e.Categories(), category) }
	case len(args) == 5 && resp.IsWord(args[2], "FILTERBY") && resp.IsWord(args[3], "PATTERN"):
		pattern := []byte(strings.ToLower(string(args[4])))
		keep = func(e *session.Entry) bool { return value.Glob(pattern, []byte(e.Name)) }
	default:
		w.Error(reply.Syntax)
		return
	}
	var names []string
	add := func(e *session.Entry) {
		if keep(e) {
			names = append(names, e.Name)
		}
	}
	for _, e := range t.All() {
		add(e)
		for _, sub := range t.Subs(e) {
			add(sub)
		}
	}
	w.Array(len(names))
	for _, name := range names {
		w.BulkString(name)
	}
}

// extractKeys returns the argument indexes and access flags of the keys in the command args, for COMMAND GETKEYS. On
// failure it writes an error and returns false.
func extractKeys(t *session.Table, args [][]byte, w *resp.Writer) (at []int, use []command.KeyUse, ok bool) {
	e := t.Find(args[0])
	if e != nil && e.Container() && len(args) > 1 {
		if sub := t.Sub(e, args[1]); sub != nil || e.Own == nil || e.Own.Run == nil {
			e = sub
		}
	}
	switch {
	case e == nil:
		w.Error("ERR Invalid command specified")
		return nil, nil, false
	case !slices.ContainsFunc(e.Descriptor.Keys, func(k command.KeySpec) bool { return k.Use&command.NotKey == 0 }):
		w.Error("ERR The command has no key arguments")
		return nil, nil, false
	case !e.Descriptor.ArityOK(len(args)):
		w.Error("ERR Invalid number of arguments specified for command")
		return nil, nil, false
	}
	if e.Name == "migrate" { // its key specs also match the empty placeholder before KEYS
		if t, wrong := parseMigrate(args); wrong == "" && len(t.keys) > 0 && &t.keys[0] != &args[3] {
			for i := len(args) - len(t.keys); i < len(args); i++ {
				at, use = append(at, i), append(use, e.Descriptor.Keys[0].Use)
			}
			return at, use, true
		}
	}
	for i := range e.Descriptor.Keys {
		one := command.Command{Keys: e.Descriptor.Keys[i : i+1]}
		list, err := one.KeyPositions(args, nil)
		if err != nil && e.Descriptor.Flags&command.NoMandatoryKeys == 0 {
			w.Error("ERR Invalid arguments specified for command")
			return nil, nil, false
		}
		for range list {
			use = append(use, e.Descriptor.UseOf(&e.Descriptor.Keys[i], args))
		}
		at = append(at, list...)
	}
	if len(at) == 0 && e.Descriptor.Flags&command.NoMandatoryKeys == 0 {
		w.Error("ERR Invalid arguments specified for command")
		return nil, nil, false
	}
	return at, use, true
}

func commandGetKeys(c session.Client, args [][]byte, w *resp.Writer) {
	args = args[2:]
	at, _, ok := extractKeys(c.Host().Table, args, w)
	if !ok {
		return
	}
	w.Array(len(at))
	for _, i := range at {
		w.Bulk(args[i])
	}
}

func commandGetKeysAndFlags(c session.Client, args [][]byte, w *resp.Writer) {
	args = args[2:]
	at, use, ok := extractKeys(c.Host().Table, args, w)
	if !ok {
		return
	}
	w.Array(len(at))
	for i, position := range at {
		w.Array(2)
		w.Bulk(args[position])
		writeStatusSet(w, use[i].Names(), "")
	}
}
