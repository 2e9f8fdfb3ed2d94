package origin

import (
	"bytes"
	"fmt"
	"net"
	"slices"
	"testing"

	"github.com/larder-db/larder/internal/calltag"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/route"
)

func accept(t *testing.T, c *Client, header ...string) {
	t.Helper()
	if isHeader, isValid := c.AcceptHeader(words(header...)); !isHeader || !isValid {
		t.Fatalf("%s: isHeader = %t and isValid = %t, want both", header, isHeader, isValid)
	}
}

// traced returns an introduced client that has begun a stream.
func traced(t *testing.T) (*Client, *Stream) {
	c := New(Link{Shared: true})
	c.Introduce(Introduction{})
	accept(t, c, dispatch.LedgerCommand, dispatch.LedgerStream, "7", "3", "5")
	st, _ := c.Number()
	return c, st
}

func TestDirectClient(t *testing.T) {
	var c *Client
	_, hasID := c.ID()
	if c.AwaitsIntroduction() || c.IsOnOtherMachine() || c.NamesShard() || c.IsRefused() || c.IsCovering() ||
		c.RefusesOn(raftfsm.ErrNotLeader) || c.RequestsReceipt() || hasID || (Census{}).IsSurplus(c) {
		t.Error("a direct client has a property of a forwarded one")
	}
	if c.Vouch() != (dispatch.Vouch{}) || *c.Description() != (Introduction{}) {
		t.Errorf("Vouch = %v, Description = %+v, want zero values", c.Vouch(), c.Description())
	}
}

func TestOnlyDefiniteFailuresRefuse(t *testing.T) {
	for err, want := range map[error]bool{
		raftfsm.ErrNotLeader: true, raftfsm.ErrClosed: true, nil: false,
		fmt.Errorf("%w: %w", raftfsm.ErrIndeterminate, raftfsm.ErrClosed): false,
	} {
		if c := New(Link{}); c.RefusesOn(err) != want || c.IsRefused() != want {
			t.Errorf("%v: IsRefused = %t, want %t", err, c.IsRefused(), want)
		}
	}
}

func TestHeadersApplyOnce(t *testing.T) {
	c, st := traced(t)
	accept(t, c, dispatch.PartCommand, "SHARD", "99")
	accept(t, c, dispatch.LedgerCommand, dispatch.LedgerMessage, "42")
	want := dispatch.PartHeader{ForShard: true, Covers: true, Digest: 99}
	for _, isLast := range []bool{false, true} {
		if got := c.TakePart(isLast); got == nil || *got != want {
			t.Fatalf("TakePart(%t) = %v, want %v", isLast, got, want)
		}
	}
	if part, first, second := c.TakePart(true), c.TakeMessageID(), c.TakeMessageID(); part != nil || first != 42 || second != 0 {
		t.Errorf("the next part is %v, and the message IDs are %d and %d, want nil, 42 and 0", part, first, second)
	}
	if _, seq := c.Number(); st.ID(seq) != (calltag.ID{Ledger: 7, Stream: 5, Seq: 2}) {
		t.Errorf("the second call has the ID %+v", st.ID(seq))
	}
	accept(t, c, dispatch.LedgerCommand, dispatch.LedgerStream, "0", "0", "0")
	if st, _ := c.Number(); st != nil {
		t.Error("a call is traced after the end of the stream")
	}
}

func TestMalformedHeaders(t *testing.T) {
	for _, header := range [][]string{
		{dispatch.VouchCommand, "1", "2"}, {dispatch.VouchCommand, "4294967296", "2", "n"}, {dispatch.TicketCommand},
		{dispatch.LedgerCommand, dispatch.LedgerStream, "1", "x", "1"}, {dispatch.LedgerCommand, dispatch.LedgerMessage},
		{dispatch.LedgerCommand, dispatch.LedgerReads, "without a stream"}, {dispatch.LedgerCommand, dispatch.LedgerAwait},
	} {
		c := New(Link{})
		c.Introduce(Introduction{})
		if isHeader, isValid := c.AcceptHeader(words(header...)); !isHeader || isValid {
			t.Errorf("%s: isHeader = %t and isValid = %t, want true and false", header, isHeader, isValid)
		}
	}
	if isHeader, _ := New(Link{}).AcceptHeader(words(dispatch.PartCommand)); isHeader {
		t.Error("a part is accepted before the introduction")
	}
}

func TestAdopt(t *testing.T) {
	for _, test := range []struct {
		name  string
		shard uint32
		plan  route.Plan
		part  *dispatch.PartHeader
		want  bool
	}{
		{"only this node splits it", 0, route.Plan{Split: true}, nil, false},
		{"the other node has chosen among the shards", 2, route.Plan{Split: true}, nil, true},
		{"only this node refuses it", 2, route.Plan{Refusal: "no"}, nil, false},
		{"for all shards", 2, route.Plan{Keyless: true, Split: true}, nil, false},
		{"a part of that", 2, route.Plan{Keyless: true, Split: true}, &dispatch.PartHeader{ForShard: true}, true},
	} {
		c := New(Link{})
		c.Introduce(Introduction{Shard: test.shard})
		if got := c.Adopt(&test.plan, test.part); got != test.want || got && test.plan.Split {
			t.Errorf("%s: got %t and %+v, want %t and no split", test.name, got, test.plan, test.want)
		}
	}
}

func TestCoverageEndsWithItsCommand(t *testing.T) {
	c, holds := New(Link{}), true
	if !c.BeginCoverage(1, func() bool { return holds }) {
		t.Fatal("the part may not run")
	}
	holds = false
	if !c.EndCoverage(2) || !c.IsCovering() {
		t.Error("an earlier call has ended the coverage")
	}
	if c.EndCoverage(1) || !c.IsRefused() || c.IsCovering() {
		t.Error("the part has succeeded although its slots have moved")
	}
}

func TestCensusListsEachClientOnce(t *testing.T) {
	link, otherLink := &net.TCPAddr{Port: 1}, &net.TCPAddr{Port: 2}
	var clients []*Client
	census := Census{}
	add := func(link net.Addr, shard uint32, counted bool) {
		c := New(Link{Addr: link})
		c.Introduce(Introduction{Addr: "127.0.0.1:5", Shard: shard})
		if counted {
			c.Count()
		}
		census.Add(c)
		clients = append(clients, c)
	}
	add(link, 1, true)
	add(link, 2, true)
	add(link, 3, false)
	add(otherLink, 1, true)
	for i, want := range []bool{true, false, true, false} {
		if got := census.IsSurplus(clients[i]); got != want {
			t.Errorf("client %d: IsSurplus = %t, want %t", i, got, want)
		}
	}
}

func earlierCalls(tag calltag.Tag) (list []uint64) {
	for rest := tag.Earlier; len(rest) > 0; {
		var seq uint64
		seq, _, rest = calltag.NextReply(rest)
		list = append(list, seq)
	}
	return list
}

func TestRepliesAreTaggedOrConfirmed(t *testing.T) {
	short, longest := []byte("+OK\r\n"), bytes.Repeat([]byte("x"), MaxShortReply)
	for name, test := range map[string]struct {
		calls       func(*Stream)
		wantEarlier []uint64
		wantReceipt bool
	}{
		"a short reply":     {func(s *Stream) { s.NoteReply(1, short) }, []uint64{1}, false},
		"before a write":    {func(s *Stream) { s.NoteReply(1, short); s.NoteProtected() }, nil, false},
		"a long reply":      {func(s *Stream) { s.NoteReply(1, nil) }, nil, true},
		"behind a read":     {func(s *Stream) { s.NoteWitnessedRead(); s.NoteReply(1, short) }, nil, true},
		"too many replies":  {func(s *Stream) { s.NoteReply(1, longest); s.NoteReply(2, longest) }, nil, true},
		"reads that fit":    {func(s *Stream) { s.TagReads(make([]byte, MaxTaggedReadBytes)) }, nil, false},
		"reads that do not": {func(s *Stream) { s.TagReads(make([]byte, MaxTaggedReadBytes)); s.TagReads(short) }, nil, true},
	} {
		c, st := traced(t)
		test.calls(st)
		if earlier, receipt := earlierCalls(st.Tag(1, false)), c.RequestsReceipt(); !slices.Equal(earlier, test.wantEarlier) || receipt != test.wantReceipt {
			t.Errorf("%s: the tag has %v and RequestsReceipt = %t, want %v and %t", name, earlier, receipt, test.wantEarlier, test.wantReceipt)
		}
		if c.RequestsReceipt() || (c.ReceiptsDue() == 1) != test.wantReceipt {
			t.Errorf("%s: %d receipts are due", name, c.ReceiptsDue())
		}
	}
}
