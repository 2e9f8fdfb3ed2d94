package commands

import (
	"strconv"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// builtInModules lists the Redis modules whose commands Larder implements. Libraries and desktop tools check these
// names and versions before they offer JSON, filters or search. Larder cannot load modules.
var builtInModules = []struct {
	name    string
	version int64
}{{"ReJSON", 80000}, {"bf", 80000}, {"search", 80000}}

const moduleLoadFlags = adminFlags | command.NoAsyncLoading

var moduleDescriptors = []session.Descriptor{{
	Name: "MODULE", Arity: -2, Group: "server", Since: "4.0.0", Summary: "Lists the built-in modules.",
	Sub: []session.Descriptor{
		adminSub("HELP", 2, command.Loading|command.Stale, "5.0.0", "Lists the subcommands.", moduleHelp),
		adminSub("LIST", 2, adminFlags|command.Tells, "4.0.0", "Lists the Redis modules whose commands are built in.", moduleList, "nondeterministic_output_order"),
		unsupportedModuleDescriptor("LOAD", -3, "4.0.0"),
		unsupportedModuleDescriptor("LOADEX", -3, "7.0.0"),
		unsupportedModuleDescriptor("UNLOAD", 3, "4.0.0"),
	},
}}

func moduleList(_ session.Client, _ [][]byte, w *resp.Writer) { writeModules(w) }

// writeModules writes the list of built-in modules for MODULE LIST and HELLO.
func writeModules(w *resp.Writer) {
	w.Array(len(builtInModules))
	for _, m := range builtInModules {
		w.Map(4)
		w.BulkString("name")
		w.BulkString(m.name)
		w.BulkString("ver")
		w.Int(m.version)
		w.BulkString("path")
		w.BulkString("")
		w.BulkString("args")
		w.Array(0)
	}
}

func infoModules(_ *infoSnapshot, b *infoText) {
	for _, m := range builtInModules {
		field := append(append(append(b.begin("module"), "name="...), m.name...), ",ver="...)
		b.end(append(strconv.AppendInt(field, int64(m.version), 10), ",api=1,filters=0,usedby=[],using=[],options=[]"...))
	}
}

// unsupportedModuleDescriptor returns the descriptor of a MODULE subcommand that is always denied. The error is Redis's if
// enable-module-command is "no", and otherwise states the real cause.
func unsupportedModuleDescriptor(name string, arity int, since string) session.Descriptor {
	c := adminSub(name, arity, moduleLoadFlags, since, "Not supported: Larder cannot load or unload modules.", nil)
	c.Denied = func(c session.Client) string {
		if c.Host().Config.Load().Text("enable-module-command") == "no" {
			return notAllowed("MODULE", "enable-module-command")
		}
		return "ERR Larder cannot load or unload modules. MODULE LIST shows those that are built in."
	}
	return c
}

func moduleHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "MODULE",
		"LIST",
		"    Lists the Redis modules whose commands are built in. LOAD, LOADEX and UNLOAD are not supported.")
}
