package session

import (
	"errors"
	"testing"
)

// TestFeedsEndEarly: what is about to go away is not sent to its end, however quickly the client reads.
func TestFeedsEndEarly(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c := ts.dial()
	c.Must("GET a", "$-1\r\n")
	ends := false
	f := &feed{cancelled: func() bool { return false }, sourceEnding: func() bool { return ends }}
	onLoop(ts, func(s *session) { f.s = s })
	if _, err := f.Write([]byte("+first\r\n")); err != nil {
		t.Error(err)
	}
	ends = true
	if n, err := f.Write([]byte("+second\r\n")); n != 0 || !errors.Is(err, errFeedAborted) {
		t.Errorf("%d bytes, %v", n, err)
	}
	c.Want("+first\r\n")
}
