package commands

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/session"
)

// TestSyntaxes reads every syntax, and some that are none.
func TestSyntaxes(t *testing.T) {
	t.Parallel()
	all := maps.Clone(usages)
	for _, desc := range command.Table() {
		all[desc.Name] = usage{syntax: desc.Syntax}
		for _, sub := range desc.Sub {
			all[desc.Name+"|"+sub.Name] = usage{syntax: sub.Syntax}
		}
	}
	for name, u := range all {
		if _, err := command.ParseSyntax(u.syntax); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	for wrong := range strings.SplitSeq("[|{}|[a|a]|a(b|a{b|a b)|a#x|a  b| |a ", "|") {
		if list, err := command.ParseSyntax(wrong); err == nil && wrong != "" {
			t.Errorf("%q is %v", wrong, list)
		}
	}
}

// TestUsagesAreOfCommands: what is documented of a command that is not there is left over.
func TestUsagesAreOfCommands(t *testing.T) {
	t.Parallel()
	table := session.NewTable(func(string) (string, bool) { return "", false }, func() command.Thresholds { return command.Thresholds{} }, NewProcess(nil).Families()...)
	for name := range usages {
		if table.ByFullName([]byte(name)) == nil {
			t.Errorf("there is no %s", name)
		}
	}
}

// TestCommandsOnDataHaveAScope finds server commands that are missing from the table of package route.
func TestCommandsOnDataHaveAScope(t *testing.T) {
	t.Parallel()
	table := session.NewTable(func(string) (string, bool) { return "", false }, func() command.Thresholds { return command.Thresholds{} }, NewProcess(nil).Families()...)
	for _, name := range table.Names {
		e := table.ByFullName([]byte(name))
		if e == nil || e.Container() || e.Descriptor.Name == "HELP" || e.Descriptor.Name == "DEBUG" || strings.HasSuffix(name, "subscribe") || strings.HasPrefix(name, "ft.config") {
			continue
		}
		if slices.Contains([]string{"search", "stream", "cache", "scripting", "pubsub"}, e.Descriptor.Group) && !e.AtLeader() {
			t.Errorf("%s runs on the client's node, want a scope with a shard", name)
		}
	}
}
