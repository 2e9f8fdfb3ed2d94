package coldkeys

// Client is a connection's state for cold keys. The zero value is ready for use.
type Client struct {
	fetch    *Fetch // of its latest wait; nil once it has left that
	isTimed  bool   // the timeout of that wait has been started
	timedOut bool   // a wait has timed out; set if refused is
	refused  bool   // a read has been refused
	// callsBeforeWrite is the number of calls that had been issued when the latest write was admitted.
	callsBeforeWrite uint64
	// withoutLookAhead is the number of further waits during which it does not look ahead.
	withoutLookAhead int
	writeScore       int // rises with its recent writes of cold keys; from 0 to maxWriteScore
}

// Wait records that the client begins to wait for f.
func (c *Client) Wait(f *Fetch) { c.fetch, c.isTimed = f, false }

// Fetch returns the fetch of the latest wait, or nil.
func (c *Client) Fetch() *Fetch { return c.fetch }

// Leave withdraws the client from its fetch, if it has one.
func (c *Client) Leave() {
	if c.fetch != nil {
		c.fetch.Leave()
		c.fetch = nil
	}
}

// StartTimeout reports whether the caller must start the timeout of the current wait. It does so once per wait.
func (c *Client) StartTimeout() bool {
	wasTimed := c.isTimed
	c.isTimed = true
	return !wasTimed
}

// TimeOut ends the current wait without its keys.
func (c *Client) TimeOut() {
	c.Leave()
	c.timedOut = true
}

// HasTimedOut reports whether the client's remaining reads of cold keys are refused at once.
func (c *Client) HasTimedOut() bool { return c.timedOut }

// NoteWrite records that a write is admitted behind the given number of calls.
func (c *Client) NoteWrite(issued uint64) { c.callsBeforeWrite = issued }

// Refuse records that a read is refused, unless a write has been admitted behind it, and reports whether it is. The read follows
// the given number of calls.
func (c *Client) Refuse(issued uint64) bool {
	if issued < c.callsBeforeWrite {
		return false
	}
	c.timedOut, c.refused = true, true
	return true
}

// RefusesWrites reports whether a read has been refused.
func (c *Client) RefusesWrites() bool { return c.refused }

// NoteUnreadable records that a fetch of n keys has failed. Unreadable keys stay cold, so each command of a pipeline would fetch all
// the later ones again. The client therefore does not look ahead during its next n waits.
func (c *Client) NoteUnreadable(n int) { c.withoutLookAhead = max(c.withoutLookAhead, n) }

// MayLookAhead reports whether the client collects the keys of its later commands during this wait.
func (c *Client) MayLookAhead() bool {
	if c.withoutLookAhead == 0 {
		return true
	}
	c.withoutLookAhead--
	return false
}
