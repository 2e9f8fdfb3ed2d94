package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

// sharedOptions returns the options that a new node needs to agree with the members, each after a space. If the status is
// unavailable, it prints a warning instead.
func sharedOptions(client *admin.Client) string {
	ctx, cancel := context.WithTimeout(context.Background(), adminTimeout)
	defer cancel()
	r, err := client.Status(ctx)
	if err != nil {
		fmt.Fprintf(os.Stderr, "larder: warning: the command lacks the directives that all nodes must share, such as cluster-enabled: %v\n", err)
	}
	return formatOptions(r.Directives)
}

// formatOptions returns the options for the common values that are not defaults, each after a space.
func formatOptions(directives []metadata.DirectiveReport) (options string) {
	for _, d := range directives {
		if !d.Default {
			options += " --" + d.Name + " " + quoteForShell(d.Value)
		}
	}
	return options
}

var plainWord = regexp.MustCompile(`^[\w./:,@=+-]+$`)

// quoteForShell returns text as one word of a POSIX shell.
func quoteForShell(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// describeDifference returns the predicate of a sentence about a node that lacks the common value.
func describeDifference(d metadata.DirectiveReport, id metadata.NodeID) string {
	return fmt.Sprintf("has %s %s, and other nodes have %s", d.Name, quoteForShell(d.Differing[id]), quoteForShell(d.Value))
}

// formatDirectives returns a line for each value that differs from the common one. It omits the required directives, which the
// outlook names.
func formatDirectives(directives []metadata.DirectiveReport) (lines string) {
	for _, d := range directives {
		if d.Required {
			continue
		}
		for _, id := range slices.Sorted(maps.Keys(d.Differing)) {
			lines += fmt.Sprintf("node %s %s\n", shortID(id), describeDifference(d, id))
		}
	}
	return lines
}

// warnOfDirectives prints a warning for each directive in which the node at a client address differs from the common value.
func warnOfDirectives(r *status.Report, address string) {
	for _, n := range r.Nodes {
		for _, d := range r.Directives {
			if _, differs := d.Differing[n.ID]; differs && n.Client == address {
				fmt.Fprintln(os.Stderr, "larder: warning: the node", describeDifference(d, n.ID))
			}
		}
	}
}
