package session

// refuseDebugging rejects a script that follows SCRIPT DEBUG. It mimics redis-server when a debugging session cannot
// start: it ends the debugging session, sends an error, which redis-cli --ldb displays, and closes the connection.
func (s *session) refuseDebugging(r *request) step {
	if s.unfinished() > 0 {
		return retry
	}
	s.client.Debugs = false
	s.markRefused(r)
	w := s.writer()
	w.Array(1)
	w.Simple("<endsession>")
	w.Error("ERR Larder does not support script debugging: the script was not run")
	defer s.conn.CloseAfterFlush()
	return s.respond(r, w, untimed)
}
