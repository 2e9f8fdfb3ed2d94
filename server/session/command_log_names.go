package session

import "strings"

// logName returns the top-level name under which a command is logged, regardless of rename-command.
func (t *Table) logName(e *Entry) []byte {
	if e.Descriptor.Name == restoreAsking {
		return []byte("restore")
	}
	name, _, _ := strings.Cut(e.Name, "|")
	return []byte(name)
}

// restoreAsking is an alias of RESTORE. It is logged as RESTORE.
const restoreAsking = "RESTORE-ASKING"
