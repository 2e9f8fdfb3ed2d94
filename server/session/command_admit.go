package session

import (
	"fmt"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// admit checks whether the client may run a command now. If so, it returns the command (e or one of its subcommands)
// and the arguments to run it with. Otherwise it returns a nil entry, and done reports whether the command was consumed
// (answered, or queued by MULTI) or must be retried.
func (s *session) admit(e *Entry, args [][]byte) (_ *Entry, _ [][]byte, done bool) {
	if s.origin != nil && s.origin.introduced && string(args[0]) == readsCommand {
		return nil, nil, s.serveReads(args)
	}
	if s.origin != nil && s.handlePeerCommand(args) {
		return nil, nil, true
	}
	u := s.account.User()
	if u.Quota != (acl.Quota{}) {
		if ok, done := s.enforceQuota(u, e); !ok {
			return nil, nil, done
		}
	}
	if e = s.resolveCommand(e, args); e == nil {
		return nil, nil, true
	}
	row := e.Row
	if !u.Rights.Unlimited {
		if why := s.checkPermissions(u, s.nextDB(), e, args); why != "" {
			return nil, nil, s.reject(e, why)
		}
		if row.Builds {
			args = s.disableLeaseIfReadOnly(e, args)
		}
	}
	// as in Redis, replicas are never paused
	if s.replicaGone == nil && s.host.Node.Pause.Holds(row) && (s.host.Node.Pause.HoldsAll() || !s.isReadOnlyScript(row, args)) {
		s.loop.endRead()
		return nil, nil, s.awaitUnpause()
	}
	if s.awaitTransfer(e) {
		return nil, nil, false
	}
	s.client.lastCommand = e
	if s.client.Debugs && (row.HasSource() || row.BySHA()) {
		return nil, nil, s.refuseDebugging(e)
	}
	s.deliverPublished()
	if why := s.deniedWhileSubscribed(e); why != "" {
		return nil, nil, s.reject(e, why)
	}
	if s.origin != nil && (s.multi == nil || row.Name == execName) && s.mustRefuseForwarded(e) {
		return nil, nil, s.refuseForwarded()
	}
	if e.namesDatabases && s.origin == nil { // the forwarding node has already applied its own limit
		args = row.LimitDatabases(args, s.host.Config.Load().Databases)
	}
	if e.pairsEntry != nil {
		if e, args = s.expandFieldset(e, args); e == nil {
			return nil, nil, true
		}
	}
	if s.multi != nil && (e.Own == nil || !e.Own.InMulti) {
		return nil, nil, s.enqueue(e, args)
	}
	return e, args, false
}

// resolveCommand looks up the subcommand, if any, and checks the arity, the configuration's restrictions and
// authentication. If a check fails, it replies with an error and returns nil.
func (s *session) resolveCommand(e *Entry, args [][]byte) *Entry {
	if e == nil {
		s.handleUnknownCommand(args)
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

// handleUnknownCommand handles a name that is not in the table: an HTTP request, LARDER.WHERE, or else an error reply.
func (s *session) handleUnknownCommand(args [][]byte) {
	switch {
	case isHTTPRequest(args[0]):
		s.closeHTTPClient()
	case resp.IsWord(args[0], node.WhereCommand) && len(args) == 1:
		s.answerWhere()
	default:
		s.reject(nil, unknownCommandError(args))
	}
}

// isHTTPRequest reports whether a command name is the start of the first or second line of an HTTP request. A web page
// can make a browser send such a request to this port, with commands in its body.
func isHTTPRequest(name []byte) bool { return resp.IsWord(name, "POST") || resp.IsWord(name, "HOST:") }

// closeHTTPClient logs a warning and closes the connection before any further input runs, as Redis does.
func (s *session) closeHTTPClient() {
	s.host.Log.Warn("closing a connection that sent an HTTP request to the Redis port: this may be a cross-protocol attack through a browser", "addr", addrOf(s.conn.RemoteAddr()))
	s.conn.Close()
}

// unknownCommandError returns Redis's error text for an unknown command.
func unknownCommandError(args [][]byte) string {
	var shown []byte
	for _, a := range args[1:] {
		if len(shown) >= resp.ShownBytes {
			break
		}
		shown = fmt.Appendf(shown, "'%s' ", resp.Shortened(a, resp.ShownBytes-len(shown)))
	}
	return fmt.Sprintf("ERR unknown command '%s', with args beginning with: %s", resp.Shortened(args[0], resp.ShownBytes), shown)
}
