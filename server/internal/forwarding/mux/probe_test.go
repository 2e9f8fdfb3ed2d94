package mux

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/server/internal/forwarding/liveness"
)

func TestProbesFindAStalledDialer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialer, acceptor := startLink(t)
		dialer.open()
		peer := acceptor.accepted[0].channel.Liveness()
		want := func(when string, got, want liveness.State) {
			t.Helper()
			if got != want {
				t.Errorf("%s: got state %d, want %d", when, got, want)
			}
		}
		want("after input", peer.State(), liveness.Responsive)
		time.Sleep(50 * time.Millisecond)
		want("when idle", peer.State(), liveness.Unknown)
		want("after a probe", peer.Await(), liveness.Responsive)

		resume := make(chan struct{})
		dialer.posted <- func() { <-resume }
		time.Sleep(50 * time.Millisecond)
		want("while stalled", peer.Await(), liveness.Silent)
		close(resume)
		synctest.Wait()
		want("after the stall", peer.State(), liveness.Responsive)

		dialer.run(dialer.link.Close)
		time.Sleep(2 * shutdownTimeout)
		want("after the end", peer.Await(), liveness.Silent)
	})
}

// The dialer's writer sends heartbeats even while its loop is stalled.
func TestHeartbeatsDoNotHideAStalledDialer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialer, acceptor := startLink(t)
		dialer.open()
		peer := acceptor.accepted[0].channel.Liveness()
		resume := make(chan struct{})
		defer close(resume)
		dialer.posted <- func() { <-resume }
		time.Sleep(50 * time.Millisecond)
		for began := time.Now(); time.Since(began) < 4*heartbeatInterval; time.Sleep(time.Millisecond) {
			if got := peer.Await(); got != liveness.Silent {
				t.Fatalf("after %v: got state %d, want Silent", time.Since(began), got)
			}
		}
	})
}

func TestDialerOfAnEarlierReleaseIsNotProbed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, conn := net.Pipe()
		acceptor := startEnd(t, conn, true)
		go func() { _, _ = io.Copy(io.Discard, old) }() // ends with the link
		if _, err := old.Write(appendHeader(nil, header{kind: frameOpen, channel: 1})); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if got := acceptor.accepted[0].channel.Liveness().State(); got != liveness.Responsive {
			t.Errorf("got state %d, want Responsive", got)
		}
	})
}
