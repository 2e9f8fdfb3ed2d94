package session

import (
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/replyio"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/resp"
)

// forwardedWait is the state of a forwarded command that waits for keys or for a cache value. It follows the leader with its
// remaining timeout; see server/internal/forwarding/dispatch/blocked.go.
type forwardedWait struct {
	dispatch.Wait
	timeoutAt int  // the index of the timeout in the arguments
	inSeconds bool // the unit of that argument; otherwise milliseconds
}

// newForwardedWait returns the state for a request with the flag Blocking, or nil if its arguments make it return at once.
func newForwardedWait(r *request, now time.Time) *forwardedWait {
	desc, x := r.entry.Descriptor, &forwardedWait{}
	if r.announced { // it has been waiting on this node
		x.Since = now
	}
	if desc.Builds {
		f, why := command.ParseFetch(r.args)
		if x.Timeout, x.timeoutAt = time.Duration(f.Wait)*time.Millisecond, f.WaitAt; why != "" || f.Wait == 0 {
			return nil
		}
		return x
	}
	wanted, ok := command.WantsEntries(desc, r.args)
	if ok {
		x.RelativeIDs = desc.IsRead() && slices.ContainsFunc(r.args[len(r.args)-len(wanted.Keys):], isRelativeID)
	} else if desc.Waits(r.args) {
		wanted, ok = desc.Wants(r.args, reply.Discard)
		x.inSeconds = !wanted.Gone
	}
	if !ok {
		return nil
	}
	x.Timeout, x.timeoutAt, x.Takes = wanted.Timeout, wanted.TimeoutAt, !desc.IsRead() && !wanted.Gone
	return x
}

func isRelativeID(id []byte) bool { return string(id) == "$" || string(id) == "+" }

// encodeTimeout returns the argument for the rest of a timeout. It is never 0, which would mean no timeout.
func encodeTimeout(left time.Duration, inSeconds bool) []byte {
	if left = max(left.Truncate(time.Millisecond), time.Millisecond); inSeconds {
		return strconv.AppendFloat(nil, left.Seconds(), 'f', 3, 64)
	}
	return strconv.AppendInt(nil, left.Milliseconds(), 10)
}

// shortenTimeout subtracts the time that a blocked call has waited from the timeout in its request.
func (c *forwardedCall) shortenTimeout(now time.Time) {
	if x := c.wait; x.Timeout > 0 && x.HasBegun() {
		args := c.args()
		args[x.timeoutAt] = encodeTimeout(x.Timeout-now.Sub(x.Since), x.inSeconds)
		c.Request = replyio.AppendCommand(c.Request[:0], args...)
	}
}

// resolveIDs replaces the stream IDs of XREAD.
func (c *forwardedCall) resolveIDs(ids [][]byte) {
	args := c.args()
	copy(args[max(len(args)-len(ids), 1):], ids)
	c.Request = replyio.AppendCommand(c.Request[:0], args...)
}

// blockedCall returns the call that may be blocked at the leader, such as BLPOP, or nil. u may be nil.
func (u *upstream) blockedCall() *forwardedCall {
	if u == nil || u.Blocked() == nil {
		return nil
	}
	return callOf(u.Blocked())
}

// unblock cancels a call that may be blocked, as for CLIENT UNBLOCK, and reports whether there was one. If it is indeed blocked,
// the client gets reply, or the timeout reply if that is nil. u may be nil.
func (u *upstream) unblock(reply []byte) bool {
	if u == nil || u.Unblockable() == nil {
		return false
	}
	c := callOf(u.Unblockable())
	if reply == nil {
		reply = c.timeoutReply()
	}
	answersNow := c.Status == dispatch.Unsent
	u.step(dispatch.Event{Kind: dispatch.Unblock, Data: reply})
	if answersNow {
		u.session.resumeCommands()
	}
	return true
}

// timeoutReply returns the encoded timeout reply of a blocking call.
func (c *forwardedCall) timeoutReply() []byte {
	w := &resp.Writer{RESP3: c.resp3}
	switch desc := c.entry.Descriptor; {
	case desc.Builds:
		writeBuildTimeout(nil, &buildWait{}, w)
	case desc.Tried:
		writeUnknownLockHolder(w)
	default:
		return c.nullReply()
	}
	return w.Buf
}

// halfCloseIfBlocked reports the client's half-close to the stream. u may be nil.
func (u *upstream) halfCloseIfBlocked() {
	if u != nil {
		u.step(dispatch.Event{Kind: dispatch.HungUp})
	}
}
