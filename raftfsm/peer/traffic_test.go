package peer

import "testing"

// TestTrafficCountsOnlyReplicationBytes checks that Raft and snapshot bytes are counted, but forwarded client bytes are
// not.
func TestTrafficCountsOnlyReplicationBytes(t *testing.T) {
	a, b := listen(t, options("a")), listen(t, options("b"))
	for _, s := range []Service{{Raft, 1}, {Forward, 0}, {Snapshot, 1}} {
		l := b.Serve(s)
		dialed, err := dial(t, a, b, s)
		if err != nil {
			t.Fatal(err)
		}
		accepted, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		checkRoundTrip(t, dialed, accepted) // five bytes each way
	}
	for name, e := range map[string]*Endpoint{"a": a, "b": b} {
		if got := e.Traffic(); got.In != 10 || got.Out != 10 || got.Connections != 3 || (got.Snapshots == 1) != (e == a) {
			t.Errorf("%s: %+v", name, got)
		}
	}
	a.ResetTraffic()
	if got := a.Traffic(); got != (Traffic{Connections: 3}) {
		t.Errorf("after a reset %+v", got)
	}
}
