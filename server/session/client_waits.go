package session

import "fmt"

// DescribeWaits appends a line that explains why the client's requests are unanswered. Its format may change.
func (c Client) DescribeWaits(line []byte) []byte {
	s := c.s
	name := "none"
	if s.waits.kind != nil {
		name = s.waits.kind.name
	}
	line = fmt.Appendf(line, "wait=%s unstarted=%d unfinished=%d refused=%d captured-reads=%d",
		name, len(s.pendingCommands), s.unfinished(), len(s.refusedCalls), s.viewReads.Len())
	for _, u := range s.upstreams {
		line = fmt.Appendf(line, " shard%d=(calls=%d link=%q node=%s paused=%t)", u.shard, u.Len(), u.State(), u.Node(), u.readPaused)
	}
	return append(line, '\n')
}
