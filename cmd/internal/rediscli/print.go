package rediscli

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/tidwall/redcon"
)

// formatRaw formats a reply for scripts: strings unquoted, and each array element on its own line.
func formatRaw(reply []byte) string {
	_, r := redcon.ReadNextRESP(reply)
	switch {
	case isNil(r):
		return ""
	case r.Type == redcon.Error:
		return string(r.Data) + "\n"
	case r.Type != redcon.Array:
		return string(r.Data)
	}
	var parts []string
	r.ForEach(func(e redcon.RESP) bool {
		parts = append(parts, formatRaw(e.Raw))
		return true
	})
	return strings.Join(parts, "\n")
}

func isNil(r redcon.RESP) bool {
	return len(r.Raw) > 1 && r.Raw[1] == '-' && (r.Type == redcon.Bulk || r.Type == redcon.Array)
}

// formatQuoted formats a reply for a terminal, with its type and numbered elements. indent precedes every line but the
// first.
func formatQuoted(reply []byte, indent string) string {
	_, r := redcon.ReadNextRESP(reply)
	switch {
	case isNil(r):
		return "(nil)\n"
	case r.Type == redcon.Error:
		return "(error) " + string(r.Data) + "\n"
	case r.Type == redcon.Integer:
		return "(integer) " + string(r.Data) + "\n"
	case r.Type == redcon.String:
		return string(r.Data) + "\n"
	case r.Type == redcon.Bulk:
		return quote(r.Data) + "\n"
	case r.Count == 0:
		return "(empty array)\n"
	}
	var text strings.Builder
	width, i := len(strconv.Itoa(r.Count)), 0
	r.ForEach(func(e redcon.RESP) bool {
		if i++; i > 1 {
			text.WriteString(indent)
		}
		fmt.Fprintf(&text, "%*d) %s", width, i, formatQuoted(e.Raw, indent+strings.Repeat(" ", width+2)))
		return true
	})
	return text.String()
}

// quote formats bytes as a C string literal.
func quote(b []byte) string {
	short := map[byte]string{'\\': `\\`, '"': `\"`, '\n': `\n`, '\r': `\r`, '\t': `\t`, '\a': `\a`, '\b': `\b`}
	var text strings.Builder
	text.WriteByte('"')
	for _, c := range b {
		switch s := short[c]; {
		case s != "":
			text.WriteString(s)
		case c < ' ' || c > '~':
			fmt.Fprintf(&text, `\x%02x`, c)
		default:
			text.WriteByte(c)
		}
	}
	text.WriteByte('"')
	return text.String()
}

// isText reports whether a command's reply is multi-line text, which is never quoted.
func isText(words []string) bool {
	first := strings.ToLower(words[0])
	second := ""
	if len(words) > 1 {
		second = strings.ToLower(words[1])
	}
	switch first {
	case "info", "lolwut":
		return true
	case "cluster":
		return second == "nodes" || second == "info"
	case "client":
		return second == "list" || second == "info"
	case "latency":
		return second == "doctor" || second == "graph"
	case "memory":
		return second == "doctor" || second == "malloc-stats"
	}
	return false
}
