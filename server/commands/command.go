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

// aboutCommands are the flags of COMMAND and its subcommands.
const aboutCommands = command.Loading | command.Stale | command.Tells

var commandRows = []session.Row{
	{
		Command: command.Command{
			Name: "COMMAND", Arity: -1, Flags: aboutCommands, Group: "server", Extra: "connection", Since: "2.8.13",
			Summary: "Describes all commands.", Tips: []string{"nondeterministic_output_order"},
		},
		Run: commandAll, Anytime: true,
		Sub: []session.Row{
			commandRow("COUNT", 2, "2.8.13", "Returns the number of commands.", commandCount),
			commandRow("DOCS", -2, "7.0.0", "Returns what is documented of commands.", commandDocs, "nondeterministic_output_order"),
			commandRow("GETKEYS", -4, "2.8.13", "Returns the keys of a full command.", commandGetKeys),
			commandRow("GETKEYSANDFLAGS", -4, "7.0.0", "Returns the keys of a full command, and what it does with each.", commandGetKeysAndFlags),
			commandRow("HELP", 2, "5.0.0", "Lists the subcommands.", commandHelp),
			commandRow("INFO", -2, "2.8.13", "Describes commands.", commandInfo, "nondeterministic_output_order"),
			commandRow("LIST", -2, "7.0.0", "Lists the names of commands.", commandList, "nondeterministic_output_order"),
		},
	},
}

func commandRow(name string, arity int, since, summary string, run func(session.Client, [][]byte, *resp.Writer), tips ...string) session.Row {
	row := clientRow(name, arity, aboutCommands, since, summary, run, tips...)
	row.Group, row.Extra, row.Anytime = "server", "connection", true
	return row
}

func commandHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	help(w, "COMMAND",
		"(no subcommand)",
		"    Describes all commands.",
		"COUNT",
		"    Returns the number of commands.",
		"DOCS [<command-name> ...]",
		"    Returns what is documented of those commands, or of all.",
		"GETKEYS <full-command>",
		"    Returns the keys of a full command.",
		"GETKEYSANDFLAGS <full-command>",
		"    Returns the keys of a full command, and what it does with each.",
		"INFO [<command-name> ...]",
		"    Describes those commands, or all.",
		"LIST [FILTERBY (MODULE <name>|ACLCAT <category>|PATTERN <pattern>)]",
		"    Lists the names of commands.")
}

func commandCount(c session.Client, _ [][]byte, w *resp.Writer) {
	w.Int(int64(len(c.Host().Table.All())))
}

func commandAll(c session.Client, _ [][]byte, w *resp.Writer) {
	t := c.Host().Table
	all := t.All()
	w.Array(len(all))
	for _, e := range all {
		writeInfo(t, w, e)
	}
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
			writeInfo(t, w, e)
		} else {
			w.Null()
		}
	}
}

// writeInfo describes a command in COMMAND INFO's ten fields.
func writeInfo(t *session.Table, w *resp.Writer, e *session.Entry) {
	row := e.Row
	w.Array(10)
	w.BulkString(e.Name)
	w.Int(int64(row.Arity))
	writeWords(w, row.Flags.Names(), "")
	first, last, step := row.KeyRange()
	w.Int(int64(first))
	w.Int(int64(last))
	w.Int(int64(step))
	writeWords(w, e.Categories(), "@")
	w.Set(len(row.Tips))
	for _, tip := range row.Tips {
		w.BulkString(tip)
	}
	w.Set(len(row.Keys))
	for i := range row.Keys {
		writeKeySpec(w, &row.Keys[i])
	}
	subs := t.Subs(e)
	w.Set(len(subs))
	for _, sub := range subs {
		writeInfo(t, w, sub)
	}
}

func writeWords(w *resp.Writer, words []string, prefix string) {
	w.Set(len(words))
	for _, word := range words {
		w.Simple(prefix + word)
	}
}

// writeKeySpec describes where keys are found: where the search begins, and how it goes on from there.
func writeKeySpec(w *resp.Writer, k *command.KeySpec) {
	if k.Notes != "" {
		w.Map(4)
		w.BulkString("notes")
		w.BulkString(k.Notes)
	} else {
		w.Map(3)
	}
	w.BulkString("flags")
	writeWords(w, k.Use.Names(), "")
	if k.Unknown() {
		w.BulkString("begin_search")
		writeSpec(w, "unknown")
		w.BulkString("find_keys")
		writeSpec(w, "unknown")
		return
	}
	begin := max(k.First, k.Numkeys) // of keys after their number, Numkeys is the place of that
	w.BulkString("begin_search")
	if k.Keyword != "" {
		writeSpec(w, "keyword", field{"keyword", k.Keyword}, field{"startfrom", k.From})
		begin = 0
	} else {
		writeSpec(w, "index", field{"index", begin})
	}
	w.BulkString("find_keys")
	if k.Numkeys > 0 {
		writeSpec(w, "keynum", field{"keynumidx", 0}, field{"firstkey", 1}, field{"keystep", max(k.Step, 1)})
		return
	}
	last := k.Last
	if last >= 0 {
		last -= begin
	}
	writeSpec(w, "range", field{"lastkey", last}, field{"keystep", k.Step}, field{"limit", k.Limit})
}

// field is a named word or number of a key specification.
type field struct {
	name  string
	value any
}

func writeSpec(w *resp.Writer, kind string, fields ...field) {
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

// keysOf finds the keys of the full command that COMMAND GETKEYS was given, with what is done with each.
func keysOf(t *session.Table, args [][]byte, w *resp.Writer) (at []int, use []command.KeyUse, ok bool) {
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
	case !slices.ContainsFunc(e.Row.Keys, func(k command.KeySpec) bool { return k.Use&command.NotKey == 0 }):
		w.Error("ERR The command has no key arguments")
		return nil, nil, false
	case !e.Row.ArityOK(len(args)):
		w.Error("ERR Invalid number of arguments specified for command")
		return nil, nil, false
	}
	if e.Name == "migrate" { // its key specs also match the empty placeholder before KEYS
		if t, wrong := parseTransfer(args); wrong == "" && len(t.keys) > 0 && &t.keys[0] != &args[3] {
			for i := len(args) - len(t.keys); i < len(args); i++ {
				at, use = append(at, i), append(use, e.Row.Keys[0].Use)
			}
			return at, use, true
		}
	}
	for i := range e.Row.Keys {
		one := command.Command{Keys: e.Row.Keys[i : i+1]}
		list, err := one.KeyPositions(args, nil)
		if err != nil && e.Row.Flags&command.NoMandatoryKeys == 0 {
			w.Error("ERR Invalid arguments specified for command")
			return nil, nil, false
		}
		for range list {
			use = append(use, e.Row.UseOf(&e.Row.Keys[i], args))
		}
		at = append(at, list...)
	}
	if len(at) == 0 && e.Row.Flags&command.NoMandatoryKeys == 0 {
		w.Error("ERR Invalid arguments specified for command")
		return nil, nil, false
	}
	return at, use, true
}

func commandGetKeys(c session.Client, args [][]byte, w *resp.Writer) {
	args = args[2:]
	at, _, ok := keysOf(c.Host().Table, args, w)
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
	at, use, ok := keysOf(c.Host().Table, args, w)
	if !ok {
		return
	}
	w.Array(len(at))
	for i, position := range at {
		w.Array(2)
		w.Bulk(args[position])
		writeWords(w, use[i].Names(), "")
	}
}
