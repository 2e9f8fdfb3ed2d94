package commands

import (
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/coordinator"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// searchOption is an option of FT.CONFIG.
type searchOption struct {
	name, value string
	directive   string // that holds the value; "" if the value is fixed
}

func searchOptions(v *config.Values) []searchOption {
	return []searchOption{
		{"CURSOR_MAX_IDLE", strconv.FormatInt(coordinator.MaxCursorIdle.Milliseconds(), 10), ""},
		{"DEFAULT_DIALECT", strconv.Itoa(v.SearchDialect), "search-default-dialect"},
		{"MAXAGGREGATERESULTS", "unlimited", ""},
		{"MAXEXPANSIONS", "unlimited", ""},
		{"MAXPREFIXEXPANSIONS", "unlimited", ""},
		{"MAXSEARCHRESULTS", strconv.Itoa(coordinator.MaxResults), ""},
		{"MINPREFIX", strconv.Itoa(coordinator.MinPrefixBytes), ""},
		{"ON_TIMEOUT", "fail", ""},
		{"TIMEOUT", strconv.FormatInt(v.SearchTimeoutMillis, 10), "search-timeout"},
	}
}

// searchConfigDescriptor describes FT.CONFIG. Like CONFIG, it affects only the node that receives it.
func searchConfigDescriptor() session.Descriptor {
	desc := func(name string, arity int, flags command.Flags, summary, syntax string, run func(session.Client, [][]byte, *resp.Writer)) session.Descriptor {
		return session.Descriptor{Name: name, Arity: arity, Flags: flags, Group: "search", Since: "8.0.0", Summary: summary, Syntax: syntax, Run: run}
	}
	return session.Descriptor{
		Name: "FT.CONFIG", Arity: -2, Group: "search", Since: "8.0.0", Summary: "Reads and sets the options of search. Superseded by CONFIG.",
		Sub: []session.Descriptor{
			desc("GET", 3, adminConnectionFlags|command.Tells, "Returns one option of search, or all for *.", "option", searchConfigGet),
			desc("HELP", -2, command.Loading|command.Stale, "Lists the subcommands.", "", searchConfigHelp),
			desc("SET", 4, adminConnectionFlags, "Sets an option of search.", "option value", searchConfigSet),
		},
	}
}

func searchConfigHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "FT.CONFIG",
		"GET <option>|*",
		"    Returns the value of an option, or of all options.",
		"SET TIMEOUT|DEFAULT_DIALECT <value>",
		"    Sets the directive search-timeout or search-default-dialect on this node.")
}

func searchConfigGet(c session.Client, args [][]byte, w *resp.Writer) {
	options := slices.DeleteFunc(searchOptions(c.Host().Config.Load()), func(o searchOption) bool {
		return string(args[2]) != "*" && !resp.IsWord(args[2], o.name)
	})
	if w.RESP3 {
		w.Map(len(options))
	} else {
		w.Array(len(options))
	}
	for _, o := range options {
		if !w.RESP3 {
			w.Array(2)
		}
		w.Simple(o.name)
		w.BulkString(o.value)
	}
}

func searchConfigSet(c session.Client, args [][]byte, w *resp.Writer) {
	options, value := searchOptions(c.Host().Config.Load()), string(args[3])
	i := slices.IndexFunc(options, func(o searchOption) bool { return resp.IsWord(args[2], o.name) })
	switch {
	case i < 0:
		w.Error("Invalid option")
	case options[i].directive != "":
		configSet(c, [][]byte{args[0], args[1], []byte(options[i].directive), args[3]}, w)
	case strings.EqualFold(value, options[i].value), value == "-1" && options[i].value == "unlimited":
		w.Simple(reply.OK)
	default:
		w.Error("Not modifiable at runtime: " + options[i].name + " is always " + options[i].value)
	}
}
