package mux

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/internal/link"
)

func TestProbesFindAStalledDialer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialer, acceptor := startLink(t)
		dialer.open()
		peer := acceptor.accepted[0].channel.Liveness()
		want := func(when string, got, want Liveness) {
			t.Helper()
			if got != want {
				t.Errorf("%s: got state %d, want %d", when, got, want)
			}
		}
		want("after input", peer.State(), Responsive)
		time.Sleep(50 * time.Millisecond)
		want("when idle", peer.State(), Unknown)
		want("after a probe", peer.Await(), Responsive)

		resume := make(chan struct{})
		dialer.posted <- func() { <-resume }
		time.Sleep(50 * time.Millisecond)
		want("while stalled", peer.Await(), Silent)
		close(resume)
		synctest.Wait()
		want("after the stall", peer.State(), Responsive)

		dialer.run(dialer.link.Close)
		time.Sleep(2 * link.ShutdownTimeout)
		want("after the end", peer.Await(), Silent)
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
		for began := time.Now(); time.Since(began) < 4*link.HeartbeatInterval; time.Sleep(time.Millisecond) {
			if got := peer.Await(); got != Silent {
				t.Fatalf("after %v: got state %d, want Silent", time.Since(began), got)
			}
		}
	})
}
