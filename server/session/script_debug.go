package session

// refuseDebugging rejects a script that follows SCRIPT DEBUG. It mimics redis-server when a debugging session cannot
// start: it ends the debugging session, sends an error, which redis-cli --ldb displays, and closes the connection. It
// returns false if the command must be retried later.
func (s *session) refuseDebugging(e *Entry) bool {
	if s.unfinished() > 0 {
		return false
	}
	s.loop.endRead()
	s.client.Debugs = false
	s.loop.stats[e.ID].Rejected++
	w := s.writer()
	w.Array(1)
	w.Simple("<endsession>")
	w.Error("ERR Larder does not support script debugging: the script was not run")
	s.host.Errors.count(w.ErrorCode())
	s.sendReply(w)
	s.conn.CloseAfterFlush()
	return true
}
