package schema

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
)

// Commands returns the commands that recreate a stored definition: FT.CREATE and each FT.ALTER, or FT.ALIASADD. Their second
// argument is the definition's name.
func Commands(spec []byte) (commands [][][]byte, err error) {
	if alias, index, ok := keyspace.ParseAlias(string(spec)); ok {
		return [][][]byte{{[]byte("FT.ALIASADD"), []byte(alias), []byte(index)}}, nil
	}
	lists, err := argumentLists(spec)
	if err != nil {
		return nil, err
	} else if len(lists[0]) == 0 {
		return nil, errCorrupt
	}
	commands = append(commands, append([][]byte{[]byte("FT.CREATE")}, lists[0]...))
	for _, fields := range lists[1:] {
		commands = append(commands, append([][]byte{[]byte("FT.ALTER"), lists[0][0], []byte("SCHEMA"), []byte("ADD")}, fields...))
	}
	return commands, nil
}

// CommandLines returns Commands, formatted by FormatCommand. If the definition cannot be read, it returns the reason in
// parentheses.
func CommandLines(spec []byte) (lines []string) {
	commands, err := Commands(spec)
	if err != nil {
		return []string{"(" + err.Error() + ")"}
	}
	for _, args := range commands {
		lines = append(lines, FormatCommand(args))
	}
	return lines
}

// CreateCommand returns CommandLines as one line.
func CreateCommand(spec []byte) string { return strings.Join(CommandLines(spec), " ; ") }

// AddedFields returns the fields of an FT.ALTER, given the arguments after the index name.
func AddedFields(args [][]byte) ([][]byte, error) {
	a := arguments{rest: args}
	a.accept("SKIPINITIALSCAN") // the scan runs in the background and delays nothing
	switch {
	case !a.accept("SCHEMA"):
		a.failf("ALTER must be followed by SCHEMA")
	case !a.accept("ADD"):
		a.failf("Unknown action passed to ALTER SCHEMA")
	case !a.more():
		a.failf("No fields provided")
	}
	return a.rest, a.err
}

// FormatCommand returns arguments as one line of printable ASCII, in the syntax of redis-cli's prompt.
func FormatCommand(args [][]byte) string {
	var b strings.Builder
	for i, arg := range args {
		if i > 0 {
			b.WriteByte(' ')
		}
		needsQuotes := func(r rune) bool { return r <= ' ' || r > '~' || r == '"' || r == '\'' || r == '\\' }
		if len(arg) > 0 && !bytes.ContainsFunc(arg, needsQuotes) {
			b.Write(arg)
			continue
		}
		b.WriteByte('"')
		for _, c := range arg {
			switch {
			case c == '"' || c == '\\':
				b.Write([]byte{'\\', c})
			case c < ' ' || c > '~':
				fmt.Fprintf(&b, `\x%02x`, c)
			default:
				b.WriteByte(c)
			}
		}
		b.WriteByte('"')
	}
	return b.String()
}
