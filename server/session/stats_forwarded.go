package session

// A command counts in the statistics of the node that runs it, so that the sum over all nodes has it once. The client's node
// counts a forwarded call only if no leader's session does: if it has split the call, sent it to itself, or failed it.

// tally records which session counts a call and its error.
type tally uint8

const (
	untallied        tally = iota // announce counts the call
	tallyDeferred                 // the request has been forwarded, so countForwarded decides
	talliedHere                   // the call is counted, and record counts its error
	talliedElsewhere              // by the leader's session, or for a part by the session that has split the command
)

// countCall counts a request that has passed the gate, unless it has been forwarded.
func (s *session) countCall(r *request) {
	if r.tally == untallied {
		r.tally = talliedHere
		s.loop.stats[r.entry.ID].Calls++
	}
}

// countForwarded counts a forwarded call that is about to finish.
func (s *session) countForwarded(c *forwardedCall) {
	switch {
	case c.leaderCounts:
		c.tally = talliedElsewhere
		s.loop.metrics.forwarded++
	case c.tally != talliedHere:
		c.tally = talliedHere
		s.loop.stats[c.entry.ID].Calls++
	}
}

// repeatsLocalCommand reports whether a command of a forwarded session repeats one that the client's node has run and counted.
func repeatsLocalCommand(e *Entry) bool {
	return e.Name == "multi" || e.Name == "unwatch" || e.Name == "select" || e.Name == "hello"
}
