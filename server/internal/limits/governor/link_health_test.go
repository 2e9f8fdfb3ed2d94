package governor

import (
	"testing"
	"time"
)

// probeLink records one probe per letter: fast, slow, timed out or refused.
func probeLink(l *Link, probes string, repeat int) {
	for range repeat {
		for _, p := range probes {
			switch p {
			case 'f':
				l.RecordRoundTrip(time.Second, 80*time.Millisecond, 150*time.Millisecond)
			case 's':
				l.RecordRoundTrip(time.Second, 280*time.Millisecond, 150*time.Millisecond)
			default:
				l.RecordFailure(p == 't')
			}
		}
	}
}

func TestLinkStates(t *testing.T) {
	var l Link
	for i, step := range []struct {
		probes string
		repeat int
		want   LinkState
	}{
		{"f", 10, LinkGood}, // a distant peer
		{"r", 10, LinkDown},
		{"f", 1, LinkGood}, // it has restarted
		{"sf", 1, LinkGood},
		{"sf", 1, LinkDoubtful},
		{"sf", 2, LinkSlow},
		{"fffffffffffffffffffs", 5, LinkSlow},
		{"f", shortWindow, LinkDoubtful},
		{"f", longWindow, LinkGood},
		{"t", 2, LinkDown},
	} {
		if probeLink(&l, step.probes, step.repeat); l.State() != step.want {
			t.Fatalf("step %d: the link is %v, want %v", i, l.State(), step.want)
		}
	}
}

func TestNodeBlamesItsLinksOnlyIfThoseOfOthersAreGood(t *testing.T) {
	var (
		good     = PeerLink{Reports: true, WellConnected: true}
		lossy    = PeerLink{State: LinkSlow, Reports: true, WellConnected: true}
		troubled = PeerLink{State: LinkSlow, Reports: true}
		dead     = PeerLink{State: LinkDown}
		vanished = PeerLink{State: LinkDown, TimesOut: true}
		bridged  = PeerLink{State: LinkDown, TimesOut: true, Vouched: true}
	)
	for _, c := range []struct {
		name       string
		leads, bad bool
		badLinks   int
		peers      []PeerLink
	}{
		{"both links lose packets", true, true, 2, []PeerLink{lossy, lossy}},
		{"all links lose packets", true, false, 2, []PeerLink{troubled, troubled}},
		{"one link is cut", true, false, 1, []PeerLink{bridged, good}},
		{"a quorum of five is reachable", true, false, 2, []PeerLink{lossy, lossy, good, good}},
		{"a dead node is no evidence", true, false, 1, []PeerLink{dead, lossy, good}},
		{"both peers have exited", true, false, 0, []PeerLink{dead, dead}},
		{"only heartbeats pass", true, true, 2, []PeerLink{vanished, vanished}},
		{"nothing passes", false, false, 0, []PeerLink{vanished, vanished}},
		{"no peers", false, false, 0, nil},
	} {
		if h := JudgeNetwork(NetworkHealth{}, time.Hour, c.leads, c.peers); h.Bad != c.bad || h.Resigns != c.bad || h.BadLinks != c.badLinks {
			t.Errorf("%s: %+v, want bad %t with %d links", c.name, h, c.bad, c.badLinks)
		}
	}
}
