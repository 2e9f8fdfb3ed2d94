package commands

import (
	"fmt"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// builtInModules are the modules of Redis whose commands Larder has. Libraries and desktop tools look for these names, and compare the
// versions, before they offer JSON or filters. No module can be loaded.
var builtInModules = []struct {
	name    string
	version int64
}{{"ReJSON", 80000}, {"bf", 80000}}

const loadsModules = adminRow | command.NoAsyncLoading

var moduleRows = []session.Row{{
	Command: command.Command{Name: "MODULE", Arity: -2, Group: "server", Since: "4.0.0", Summary: "Commands about modules."},
	Sub: []session.Row{
		adminSub("HELP", 2, command.Loading|command.Stale, "5.0.0", "Lists the subcommands.", moduleHelp),
		adminSub("LIST", 2, adminRow|command.Tells, "4.0.0", "Lists the modules of Redis whose commands are built in.", moduleList, "nondeterministic_output_order"),
		noModules("LOAD", -3, "4.0.0"),
		noModules("LOADEX", -3, "7.0.0"),
		noModules("UNLOAD", 3, "4.0.0"),
	},
}}

func moduleList(_ session.Client, _ [][]byte, w *resp.Writer) { writeModules(w) }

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

func infoModules(_ *figures, b *infoText) {
	for _, m := range builtInModules {
		b.text("module", fmt.Sprintf("name=%s,ver=%d,api=1,filters=0,usedby=[],using=[],options=[]", m.name, m.version))
	}
}

// noModules is a command that is always denied: with Redis's error under enable-module-command no, otherwise with the real cause.
func noModules(name string, arity int, since string) session.Row {
	c := adminSub(name, arity, loadsModules, since, "Is refused.", nil)
	c.Denied = func(c session.Client) string {
		if c.Host().Config.Load().Text("enable-module-command") == "no" {
			return notAllowed("MODULE", "enable-module-command")
		}
		return "ERR Larder cannot load or unload modules. MODULE LIST shows those that are built in."
	}
	return c
}

func moduleHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	help(w, "MODULE",
		"LIST",
		"    Lists the modules of Redis whose commands are built in. LOAD, LOADEX and UNLOAD are refused.")
}
