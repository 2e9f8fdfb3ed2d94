package session

import "github.com/larder-db/larder/server/resp"

// commandQueue holds the commands of a connection that have been parsed and have not run.
type commandQueue struct {
	pendingCommands []*request // the first may be session.req, to be retried; nil if empty
	commands        *commandFinder
}

// takePending removes and returns the first of pendingCommands.
func (q *commandQueue) takePending() *request {
	next := q.pendingCommands[0]
	q.pendingCommands = q.pendingCommands[1:]
	if len(q.pendingCommands) == 0 {
		q.pendingCommands = nil
	}
	return next
}

// postpone appends a command to those that have not run yet. The parser's memory is valid only until Data returns.
func (q *commandQueue) postpone(e *Entry, args [][]byte) {
	q.pendingCommands = append(q.pendingCommands, &request{call: call{entry: e}, args: resp.CloneArgs(args), ownsArgs: true})
}

// commandFinder looks up the commands of one kind of connection on one event loop. It remembers the latest result, because most
// clients repeat the same command.
type commandFinder struct {
	name   [16]byte
	length int    // of the latest name that has fitted
	entry  *Entry // the result for that name

	table  *Table
	port   PortKind
	isPeer bool // other nodes send the original names
}

// commandFinders holds the finders of an event loop.
type commandFinders struct {
	byPort [PrimaryPort + 1]commandFinder
	peers  commandFinder
}

// of returns the finder for a new connection.
func (all *commandFinders) of(t *Table, port PortKind, isPeer bool) *commandFinder {
	f := &all.byPort[port]
	if isPeer {
		f = &all.peers
	}
	f.table, f.port, f.isPeer = t, port, isPeer
	return f
}

// find returns the command with the name that the client sent, or nil.
func (f *commandFinder) find(name []byte) *Entry {
	if string(name) == string(f.name[:f.length]) {
		return f.entry
	}
	return f.lookUp(name)
}

func (f *commandFinder) lookUp(name []byte) (e *Entry) {
	if f.isPeer {
		e = f.table.FindOld(name)
	} else {
		e = f.port.filter(f.table.Find(name))
	}
	if len(name) <= len(f.name) {
		f.entry, f.length = e, copy(f.name[:], name)
	}
	return e
}
