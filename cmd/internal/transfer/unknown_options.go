package transfer

import (
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/command"
)

// A newer source may use a known command in a form that Larder lacks. That counts as unsupported data, like an unknown command. A
// subcommand or a number of arguments can be checked in advance. An option shows only in the target's reply, but a command parses
// all its arguments before it changes anything.

// hasUnknownForm reports whether a command has a subcommand, or a number of arguments, that its descriptor lacks.
func hasUnknownForm(desc *command.Command, args [][]byte) bool {
	if !desc.ArityOK(len(args)) {
		return true
	}
	if len(desc.Sub) == 0 || len(args) < 2 {
		return false
	}
	sub := desc.Subcommand(args[1])
	return sub == nil || !sub.ArityOK(len(args))
}

// argumentErrors has parts of the errors that commands return for an unknown option, in lower case. Some take it for the next operand.
var argumentErrors = []string{
	"syntax error", "wrong number of arguments", "unknown argument", "unknown option", "unknown subcommand", "unsupported option",
	"unsupported unit", "unrecognized x", "invalid stream id specified", "mandatory argument",
}

// isUnknownOption reports whether the error, for a command that has succeeded on the source, means that Larder lacks one of its options.
func isUnknownOption(refused ServerError) bool {
	text := strings.ToLower(string(refused))
	return slices.ContainsFunc(argumentErrors, func(part string) bool { return strings.Contains(text, part) })
}

// describeUnknownOption returns the name under which such a command is reported.
func describeUnknownOption(args [][]byte) string {
	return fmt.Sprintf("option of command %.30q", args[0])
}
