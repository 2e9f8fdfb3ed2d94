package session

import (
	"errors"
	"io"
	"time"

	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/resp"
)

// A feed is a reply of unlimited length. A worker writes it and waits whenever the client reads slowly, so the unread
// output stays bounded regardless of client-output-buffer-limit.

const (
	// feedChunkBytes is the size of each hand-off to the loop. The worker waits while more than maxFeedUnread bytes are
	// unread, and polls every feedPollInterval.
	feedChunkBytes   = 256 << 10
	maxFeedUnread    = 1 << 20
	feedPollInterval = 2 * time.Millisecond
	// feedTimeout is how long a client may take to read a chunk. The data that a feed reads stays pinned during that
	// time.
	feedTimeout = time.Minute
)

var errFeedAborted = errors.New("the client disconnected or reads too slowly, or the data is no longer available")

// forFeed is the kind of wait of a client that is receiving a feed.
var forFeed = &waitKind{name: "feed", charged: waits.ClientOutput, running: true}

// Feed runs write on a worker to stream a long reply to the client, with backpressure. If write fails, the connection
// is closed, which is the only way to signal a truncated reply. The stream is aborted as soon as ends reports that its
// source is going away. Feed returns false, and does nothing, if too many feeds are running.
func (c Client) Feed(ends func() bool, write func(to io.Writer) error) bool {
	s, e := c.s, c.s.client.lastCommand
	begins := make(chan wait, 1)
	if !s.host.Workers.Feeds.TryGo(func() {
		w := <-begins
		err := write(&feed{s: s, cancelled: w.ended, sourceEnding: ends})
		s.loop.transport.Post(func() {
			w.answer(func() {
				if err != nil {
					s.host.Log.Warn("closing a client: a streamed reply was aborted", "command", e.Name, "client", s.conn.ID(), "addr", s.clientAddr(), "error", err)
					s.conn.Close()
					return
				}
				s.respondAfterWait(func(*resp.Writer) {})
			})
		})
	}) {
		return false
	}
	begins <- s.block(forFeed, nil)
	return true
}

// feed is an io.Writer through which a worker sends output to a client, with backpressure.
type feed struct {
	s         *session
	cancelled func() bool // reports whether the client has stopped waiting; called on the loop
	// reports whether the source of the data is going away
	sourceEnding func() bool
}

func (f *feed) Write(b []byte) (n int, err error) {
	for n < len(b) {
		piece := b[n:min(len(b), n+feedChunkBytes)]
		if err := f.sendChunk(append([]byte(nil), piece...)); err != nil {
			return n, err
		}
		n += len(piece)
	}
	return n, nil
}

// sendChunk sends a chunk and returns once the client has read enough to accept another.
func (f *feed) sendChunk(piece []byte) error {
	begun := time.Now()
	for {
		if f.s.host.Workers.Ending() || f.sourceEnding() { // checked even if the client reads quickly
			return errFeedAborted
		}
		unread, err := f.postChunk(piece)
		switch {
		case err != nil || unread <= maxFeedUnread:
			return err
		case time.Since(begun) > feedTimeout:
			return errFeedAborted
		}
		piece = nil
		time.Sleep(feedPollInterval)
	}
}

// postChunk appends a chunk, which may be empty, to the connection's output, and returns the number of unread bytes.
func (f *feed) postChunk(piece []byte) (unread int, err error) {
	err = f.runOnLoop(func() {
		if len(piece) > 0 {
			f.s.replies.Touch()
			f.s.conn.WriteOwned(piece)
		}
		unread = f.s.conn.OutputBuffered()
	})
	return unread, err
}

// runOnLoop runs do on the session's loop and waits for it. It returns errFeedAborted if the client is gone.
func (f *feed) runOnLoop(do func()) (err error) {
	done := make(chan struct{})
	posted := f.s.loop.transport.Post(func() {
		defer close(done)
		if f.cancelled() || f.s.closed || f.s.conn.Closing() {
			err = errFeedAborted
			return
		}
		do()
	})
	if !posted {
		return errFeedAborted
	}
	<-done
	return err
}
