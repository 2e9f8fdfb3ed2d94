package session

// answerWhere replies to LARDER.WHERE with the addresses of the cluster port and the admin API, each empty if it is
// disabled. The command is for nodes and Larder's own tools, and is not in the command table. It always returns true.
func (s *session) answerWhere() bool {
	s.loop.endRead()
	m := s.host.Node.Member
	peer := m.At.Peer
	if m.Endpoint == nil {
		peer = ""
	}
	w := s.writer()
	w.Array(2)
	w.Bulk([]byte(peer))
	w.Bulk([]byte(m.At.Admin))
	s.sendReply(w)
	return true
}
