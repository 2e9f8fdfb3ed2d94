package command

import "strings"

// containerBySubcommand maps each subcommand that release 0156cee could log to the name of its container. No such
// subcommand belongs to two containers.
var containerBySubcommand = map[string][]byte{}

// indexContainers fills containerBySubcommand from the command table.
func indexContainers() {
	for _, name := range []string{"FUNCTION", "MEMORY", "OBJECT", "XGROUP", "XINFO"} {
		for _, sub := range Lookup([]byte(name)).Sub {
			containerBySubcommand[sub.Name] = []byte(name)
		}
	}
}

// Unrename restores the original name of a logged command, in place. Release 0156cee logged the subcommands of a
// renamed container under the new name: after "rename-command XGROUP xg", its log contains "xg CREATE".
func Unrename(args [][]byte) {
	if len(args) < 2 || Lookup(args[0]) != nil {
		return
	}
	if name := containerBySubcommand[strings.ToUpper(string(args[1]))]; name != nil {
		args[0] = name
	}
}
