package session

import "github.com/larder-db/larder/server/internal/access/accounts"

// ConsoleClient describes an in-process connection of the web console, which passes it to transport.Server.Admit. Its
// commands count neither as hits or misses, nor as accesses of their keys, on this node or on any other.
type ConsoleClient struct {
	Login *accounts.Login
	DB    int   // the database in which the connection starts
	Edit  *Edit // the change for which the connection was opened, or nil
}

// Edit is a change that must take effect only if its object still has the state that the user has seen.
type Edit struct {
	// Command makes the change. The console sends a data command within a script that compares first. Permissions, the audit
	// log and MONITOR then apply to Command in place of EVAL. The script's own calls are checked as usual.
	Command [][]byte
	// Seen is the state for a server command, whose handler compares it. It is "" if the object did not exist.
	Seen string
}

// adoptConsole configures a new session for the console.
func (s *session) adoptConsole(c *ConsoleClient) {
	s.client.Console, s.client.NoTouch, s.db = true, true, c.DB
}

// consoleEdit returns the edit for which the console has opened the connection, or nil.
func (s *session) consoleEdit() *Edit {
	if c, ok := s.conn.User.(*ConsoleClient); ok {
		return c.Edit
	}
	return nil
}

// substituteEdit makes the script of an edit count as the edit's command.
func (s *session) substituteEdit(r *request) {
	if edit := s.consoleEdit(); edit != nil && r.entry != nil && r.entry.Descriptor.HasSource() {
		r.sent = &parsedCommand{entry: s.host.Table.Called(edit.Command), args: edit.Command}
	}
}

// Seen returns Edit.Seen, and reports whether the command is an edit of the console.
func (c Client) Seen() (state string, isEdit bool) {
	if edit := c.s.consoleEdit(); edit != nil {
		return edit.Seen, true
	}
	return "", false
}
