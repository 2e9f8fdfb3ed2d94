package session

import (
	"fmt"

	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/resp"
)

// runUnlisted handles a name that is not in the command table: a command of another node, LARDER.WHERE, an HTTP request, a
// PROXY protocol header, or else an unknown command. It also handles any command of a node that has not introduced its client.
func (s *session) runUnlisted(r *request) step {
	if s.origin != nil {
		if st := s.serveNode(r); st != proceed {
			return st
		}
	}
	args, w := r.args, s.writer()
	switch name := args[0]; {
	case isHTTPRequest(name): // as in Redis, no further input runs
		s.host.Log.Warn("closing a connection that sent an HTTP request to the Redis port: this may be a cross-protocol attack through a browser", "addr", addrOf(s.conn.RemoteAddr()))
		s.conn.Close()
	case isProxyHeader(args): // an error reply would be taken for the reply of the client's first command
		s.host.logProxyHeader(s.conn.RemoteAddr())
		s.conn.Close()
	case resp.IsWord(name, membership.WhereCommand) && len(args) == 1:
		s.host.writeWhere(w)
	default:
		return s.reject(r, unknownCommandError(args))
	}
	return s.respond(r, w, untimed)
}

// writeWhere writes the reply of LARDER.WHERE, which is for nodes and Larder's own tools: the addresses of the cluster port and
// the admin API, each empty if it is disabled.
func (h *Host) writeWhere(w *resp.Writer) {
	m := h.Node.Member
	peer := m.At.Peer
	if m.Endpoint == nil {
		peer = ""
	}
	w.Array(2)
	w.BulkString(peer)
	w.BulkString(m.At.Admin)
}

// isHTTPRequest reports whether a command name is the start of the first or second line of an HTTP request. A web page
// can make a browser send such a request to this port, with commands in its body.
func isHTTPRequest(name []byte) bool { return resp.IsWord(name, "POST") || resp.IsWord(name, "HOST:") }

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
