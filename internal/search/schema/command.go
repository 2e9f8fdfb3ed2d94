package schema

import (
	"bytes"
	"fmt"
	"strings"
)

// CreateCommand returns the FT.CREATE command for a stored definition, formatted by FormatCommand. If the definition
// cannot be read, it returns the reason in parentheses.
func CreateCommand(spec []byte) string {
	args, err := Args(spec)
	if err != nil {
		return "(" + err.Error() + ")"
	}
	return "FT.CREATE " + FormatCommand(args)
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
