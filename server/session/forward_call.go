package session

import (
	"strconv"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/replyio"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/multi"
)

// forwardedCall is a command, or a whole transaction, that is forwarded to the leader.
type forwardedCall struct {
	call // exec is set only if some steps of the transaction run locally
	dispatch.Call
	parts        []int // indexes of the transaction's steps that were sent
	scripts      forwardedScripts
	reportsReads bool           // the leader must collect the keys that the call's scripts read
	leaderCounts bool           // the session to which it was last sent counts it; see stats.Tally
	wasSent      bool           // set only for pops
	onReply      func([]byte)   // receives the reply of a hidden call; may be nil
	wait         *forwardedWait // set if the command may block
	generation   uint64         // of the routing under which it was placed
	relayedBytes int            // of its reply, which reach the client apart from its outcome
	part         *part          // set if it is a part of another call
}

// callOf returns the call that describe has returned c for.
func callOf(c *dispatch.Call) *forwardedCall { return c.Owner.(*forwardedCall) }

// describe completes the description of the call for a stream, and returns it.
func (c *forwardedCall) describe() *dispatch.Call {
	c.Owner = c
	c.Sharded, c.Imports, c.HasLocalSteps = c.generation != 0, c.importer, c.exec != nil
	c.CoversSlots = c.part != nil && c.part.Covers
	if c.wait != nil {
		c.Wait = &c.wait.Wait
	}
	switch {
	case c.Hidden:
	case c.isExec():
		c.Leading = 1 + len(c.parts)
	case c.entry.Descriptor.Flags&command.Blocking != 0:
		c.Blocks = dispatch.ForData
	case c.entry.Descriptor.Has(command.WaitsForReplicas):
		c.Blocks = dispatch.ForReplicas
	}
	return &c.Call
}

// newHiddenCall returns an internal call, whose reply the client does not get.
func newHiddenCall(from caller, args ...string) *forwardedCall {
	return &forwardedCall{call: call{caller: from}, Call: dispatch.Call{Request: replyio.AppendCommand(nil, args...), Hidden: true}}
}

// Calls are reused, up to maxFreeCalls per loop, with request buffers of up to maxFreeRequest bytes.
const (
	maxFreeCalls   = 1024
	maxFreeRequest = 512
)

// newForwardedCall returns an empty call.
func (l *Loop) newForwardedCall() (c *forwardedCall) {
	n := len(l.freeCalls)
	if n == 0 {
		return &forwardedCall{}
	}
	c, l.freeCalls = l.freeCalls[n-1], l.freeCalls[:n-1]
	return c
}

// freeForwardedCall keeps an answered call for reuse.
func (l *Loop) freeForwardedCall(c *forwardedCall) {
	c.Spooled.Release()
	if len(l.freeCalls) < maxFreeCalls && cap(c.Request) <= maxFreeRequest {
		*c = forwardedCall{Call: dispatch.Call{Request: c.Request[:0]}}
		l.freeCalls = append(l.freeCalls, c)
	}
}

// args returns the arguments of the call's first command.
func (c *forwardedCall) args() [][]byte { return c.commands()[0] }

// Replies to calls that the leader did not answer.
var (
	noLeaderReply      = []byte("-CLUSTERDOWN the shard has no leader\r\n")
	leaderLostReply    = []byte("-CLUSTERDOWN the connection to the shard's leader was lost\r\n")
	IndeterminateReply = encodeError(gather.Indeterminate)
)

// decidedOutcome returns the outcome of a call that the leader will not answer.
func (l *Loop) decidedOutcome(c *forwardedCall) outcome {
	var reply []byte
	switch c.Status {
	case dispatch.Decided:
		if c.Finding == dispatch.Ran {
			return outcomeOf(l.host.completeKeptReply(c))
		}
		reply = c.Reply
	case dispatch.TimedOut:
		reply = c.timeoutReply()
	case dispatch.Indeterminate:
		reply = IndeterminateReply
	case dispatch.Overtaken:
		reply = leaderLostReply
	case dispatch.Aborted:
		reply = c.nullReply()
	case dispatch.Leaderless:
		reply = noLeaderReply
	case dispatch.Unsettled:
		reply = encodeError(TryAgain.Error())
		if c.Wait.HasBegun() {
			reply = c.timeoutReply()
		}
	}
	o := outcomeOf(encoded(reply))
	if o.failed() { // no leader has seen this error
		c.leaderCounts = false
	}
	return o
}

// finishForwarded completes a call that is in no upstream.
func (s *session) finishForwarded(c *forwardedCall, o outcome) {
	defer s.loop.freeForwardedCall(c)
	if c.MaybeApplied && o.failed() {
		o, c.leaderCounts = outcomeOf(encoded(IndeterminateReply)), false
	}
	reply := o.reply
	if c.onReply != nil && !s.closed {
		c.onReply(reply.Prefix(reply.Len()))
	}
	if c.Hidden || s.closed {
		return
	}
	if c.part != nil {
		c.part.split.collect(c.part, reply)
		return
	}
	s.remoteCalls--
	if x := c.exec; x != nil {
		if x.serverSteps == multi.BlockingSteps {
			s.unblock()
		}
		if c.mergeLocalSteps(reply) {
			s.runningExec, o.reply = x, resp.Reply{}
		}
	}
	if c.stale != nil {
		s.invalidateOwnWrite(&c.call)
	}
	c.messageID = c.MessageID
	s.loop.metrics.CountForwarded(c.entry.ID, &c.tally, c.leaderCounts)
	s.timing.ChargeLeader(c.seq, c.wait != nil || c.entry.Descriptor.Has(command.WaitsForReplicas))
	o.forwarded = c
	s.finish(&c.call, &o)
}

// mergeLocalSteps prepares the leader's EXEC reply to be interleaved with the steps that run locally. It reports whether the execution
// has taken the reply, and must continue. It clears c.exec unless finish has messages to publish.
func (c *forwardedCall) mergeLocalSteps(reply resp.Reply) (continues bool) {
	x := c.exec
	ran := x.replyLost || c.locateParts(reply)
	c.exec, x.dataSteps = nil, false // the leader has recorded the data commands
	switch {
	case !ran:
		return false
	case x.serverSteps == multi.PublishingSteps:
		c.exec = x
		return false
	}
	x.reply = reply.Clone()
	c.relayedBytes += reply.Len()
	return true
}

// locateParts records the offsets of each forwarded step's reply. It reports whether reply is an array of exactly those
// replies.
func (c *forwardedCall) locateParts(reply resp.Reply) bool {
	if !gather.HasPrefix(reply, "*"+strconv.Itoa(len(c.parts))+"\r\n") {
		return false
	}
	parts := c.parts
	gather.EachElement(reply, func(from, to int) {
		step := &c.exec.steps[parts[0]]
		step.from, step.to, parts = from, to, parts[1:]
	})
	return len(parts) == 0
}

// nullReply returns the encoded null array: the reply of an aborted EXEC, and the timeout reply of most blocking
// commands.
func (c *caller) nullReply() []byte {
	if c.resp3 {
		return []byte("_\r\n")
	}
	return []byte("*-1\r\n")
}
