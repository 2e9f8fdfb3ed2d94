package lardertest

import (
	"fmt"
	"strings"

	"github.com/larder-db/larder/internal/embedded"
)

// SetError makes the node answer its clients' commands with an error instead of running them, also after a restart. text
// starts with the error's code, as in "LOADING Redis is loading the dataset in memory". An empty text ends the errors.
//
// If commands are named, such as "SET" or "CLIENT", only those fail. Do, the port of the directive [Sentinel], the commands
// within scripts, and the commands that other nodes forward are not affected.
func (n *Node) SetError(text string, commands ...string) {
	n.cluster.t.Helper()
	n.cluster.checkOpen("SetError")
	if strings.ContainsAny(text, "\r\n") {
		n.cluster.check(fmt.Errorf("SetError(%q): an error reply cannot contain a line break", text))
	}
	fault := &embedded.Fault{Text: strings.TrimPrefix(text, "-")}
	for _, name := range commands {
		if name == "" || strings.ContainsAny(name, " |") {
			n.cluster.check(fmt.Errorf("SetError: %q is not the name of a command: omit subcommands and arguments", name))
		}
		fault.Commands = append(fault.Commands, strings.ToLower(name))
	}
	n.fault.Store(fault)
}

// SetError calls [Node.SetError] on all nodes.
func (c *Cluster) SetError(text string, commands ...string) {
	c.t.Helper()
	for _, n := range c.nodes {
		n.SetError(text, commands...)
	}
}
