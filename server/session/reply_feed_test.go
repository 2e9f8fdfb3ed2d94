package session

import (
	"errors"
	"testing"
)

// A streamed reply is aborted when its source is about to close, however fast the client reads.
func TestFeedIsAbortedWhenSourceEnds(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c := ts.dial()
	c.Must("GET a", "$-1\r\n")
	ending := false
	f := &feed{cancelled: func() bool { return false }, sourceEnding: func() bool { return ending }}
	onLoop(ts, func(s *session) { f.s = s })
	if _, err := f.Write([]byte("+first\r\n")); err != nil {
		t.Error(err)
	}
	ending = true
	if n, err := f.Write([]byte("+second\r\n")); n != 0 || !errors.Is(err, errFeedAborted) {
		t.Errorf("Write returned %d, %v, want 0, errFeedAborted", n, err)
	}
	c.Want("+first\r\n")
}
