package session

import (
	"fmt"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// admit checks whether the client may run a command now. It returns the command, e or one of its subcommands, with the arguments that are to be
// run. It returns no entry if the command ends here: then done says whether it was answered or queued (MULTI), or has to be given again.
func (s *session) admit(e *Entry, args [][]byte) (_ *Entry, _ [][]byte, done bool) {
	if s.origin != nil && s.origin.known && string(args[0]) == readsCommand {
		return nil, nil, s.serveReads(args)
	}
	if s.origin != nil && s.handleIntroduction(args) {
		return nil, nil, true
	}
	if e = s.resolve(e, args); e == nil {
		return nil, nil, true
	}
	row := e.Row
	if u := s.account.User(); !u.Rights.Unlimited {
		if why := s.forbids(u, e, args); why != "" {
			return nil, nil, s.reject(e, why)
		}
		if row.Builds {
			args = s.onlyLooks(e, args)
		}
	}
	if s.follows == nil && s.host.Node.Pause.Holds(row) && (s.host.Node.Pause.HoldsAll() || !s.isReadOnlyScript(row, args)) { // as in Redis, replicas never wait
		s.loop.endRead()
		return nil, nil, s.postpone()
	}
	s.client.lastCommand = e
	if s.client.Debugs && (row.HasSource() || row.BySHA()) {
		return nil, nil, s.refuseDebugging(e)
	}
	s.deliverPublished()
	if why := s.deniedWhileSubscribed(e); why != "" {
		return nil, nil, s.reject(e, why)
	}
	if s.origin != nil && (s.multi == nil || row.Name == execName) && s.refuses(e) {
		return nil, nil, s.refuse()
	}
	if e.databases && s.origin == nil { // another node has done it for its client
		args = row.LimitDatabases(args, s.host.Config.Load().Databases)
	}
	if e.pairs != nil {
		if e, args = s.paired(e, args); e == nil {
			return nil, nil, true
		}
	}
	if s.multi != nil && (e.Own == nil || !e.Own.InMulti) {
		return nil, nil, s.enqueue(e, args)
	}
	return e, args, false
}

// resolve finds the subcommand, and checks that the command is complete and that the client has logged in. It returns nil once it has answered.
func (s *session) resolve(e *Entry, args [][]byte) *Entry {
	if e == nil {
		s.unknown(args)
		return nil
	}
	if e.Container() && len(args) > 1 {
		sub := s.host.Table.Sub(e, args[1])
		if sub == nil {
			s.reject(e, fmt.Sprintf("ERR unknown subcommand '%s'. Try %s HELP.", resp.Shortened(args[1], resp.ShownBytes), e.Row.Name))
			return nil
		}
		e = sub
	}
	if !e.Row.ArityOK(len(args)) {
		s.reject(e, "ERR wrong number of arguments for '"+e.Name+"' command")
		return nil
	}
	if e.Own != nil && e.Own.Denied != nil {
		if why := e.Own.Denied(Client{s}); why != "" {
			s.reject(e, why)
			return nil
		}
	}
	if e.Row.Flags&command.NoAuth == 0 && s.mustLogIn() {
		s.reject(e, "NOAUTH Authentication required.")
		return nil
	}
	return e
}

// unknown answers a command that is not in the table.
func (s *session) unknown(args [][]byte) {
	switch {
	case isBrowser(args[0]):
		s.turnAway()
	case resp.IsWord(args[0], node.WhereCommand) && len(args) == 1:
		s.answerWhere()
	default:
		s.reject(nil, unknownCommand(args))
	}
}

// isBrowser says whether a command is the first or second line of an HTTP request: a page that a browser shows can make
// it send one here, with commands in the body.
func isBrowser(name []byte) bool { return resp.IsWord(name, "POST") || resp.IsWord(name, "HOST:") }

// turnAway closes the connection before anything that follows is run, as Redis does.
func (s *session) turnAway() {
	s.host.Log.Warn("an HTTP request came in on the Redis port: somebody may be trying to reach this server through a browser; the connection is closed", "addr", addrOf(s.conn.RemoteAddr()))
	s.conn.Close()
}

func unknownCommand(args [][]byte) string {
	var shown []byte
	for _, a := range args[1:] {
		if len(shown) >= resp.ShownBytes {
			break
		}
		shown = fmt.Appendf(shown, "'%s' ", resp.Shortened(a, resp.ShownBytes-len(shown)))
	}
	return fmt.Sprintf("ERR unknown command '%s', with args beginning with: %s", resp.Shortened(args[0], resp.ShownBytes), shown)
}
