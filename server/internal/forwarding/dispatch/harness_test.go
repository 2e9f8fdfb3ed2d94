package dispatch

import (
	"bytes"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/server/resp"
)

// testHost implements Host.
type testHost struct {
	leader   string
	client   Client
	outdated bool
	denial   []byte
	preamble Preamble // of the next call that is sent

	traces  bool
	witness *testLedger // nil until it has opened a ledger
	awaited bool        // calls wait for that

	localReply []byte // of each read that ReadLocally runs; nil if it runs none
}

func (h *testHost) Config() Config {
	return Config{Self: "self", Patience: 5 * time.Second, Drain: 500 * time.Millisecond, Leaderless: 3 * time.Second, Collected: 3}
}

func (h *testHost) Client() Client              { return h.client }
func (h *testHost) Leader() string              { return h.leader }
func (h *testHost) Outdated(calls []*Call) bool { return h.outdated && len(calls) > 0 }
func (h *testHost) Forbids(*Call) []byte        { return h.denial }
func (h *testHost) MayRelay(c *Call) bool       { return !c.HasLocalSteps }
func (h *testHost) Traces() bool                { return h.traces }

func (h *testHost) ReadLocally(reads []*Call) [][]byte {
	if h.localReply == nil {
		return nil
	}
	return slices.Repeat([][]byte{h.localReply}, len(reads))
}

func (h *testHost) Prepare(*Call) (p Preamble) {
	p, h.preamble = h.preamble, Preamble{}
	return p
}

func (h *testHost) LedgerFor(current Ledger) (Ledger, bool) {
	l := h.witness
	if l == nil || l.state != LedgerOpen {
		return nil, h.awaited
	}
	if s, ok := current.(*testStream); ok && s.ledger == l {
		return s, false
	}
	s := &testStream{ledger: l, name: StreamName{l.id, l.term, uint64(len(l.streams) + 1)}, kept: map[uint64][]byte{}}
	l.streams = append(l.streams, s)
	return s, false
}

// testLedger is a ledger at a witness.
type testLedger struct {
	id, term uint64
	state    LedgerState
	streams  []*testStream
	reading  bool
}

// testStream implements Ledger.
type testStream struct {
	ledger    *testLedger
	name      StreamName
	kept      map[uint64][]byte
	reads     []Call // copies, which the witness has not run yet
	confirmed uint64
}

func (s *testStream) Name() StreamName             { return s.name }
func (s *testStream) State() LedgerState           { return s.ledger.state }
func (s *testStream) Confirm(seq uint64)           { s.confirmed = seq }
func (s *testStream) EarlyReply(seq uint64) []byte { return s.keptReply(seq) }
func (s *testStream) IsReading() bool              { return s.ledger.reading }
func (s *testStream) Leave()                       { s.kept = nil }

func (s *testStream) ExpectWrite(reads []*Call) (forLog []byte, ok bool) {
	for _, c := range reads {
		s.reads = append(s.reads, *c)
	}
	return nil, true
}

func (s *testStream) Outcome(seq uint64) (resp.Reply, bool) {
	if s.ledger.state != LedgerClosed {
		return resp.Reply{}, false
	}
	return resp.Reply{Bytes: s.keptReply(seq)}, true
}

func (s *testStream) keptReply(seq uint64) []byte {
	if seq <= s.confirmed {
		return nil
	}
	return s.kept[seq]
}

// parseCommands decodes commands whose arguments contain no line breaks.
func parseCommands(b []byte) (commands [][]string) {
	for lines := bytes.Split(b, []byte("\r\n")); len(lines) > 1; {
		n, _ := strconv.Atoi(string(lines[0][1:]))
		args := make([]string, n)
		for i := range args {
			args[i] = string(lines[2+2*i])
		}
		commands, lines = append(commands, args), lines[1+2*n:]
	}
	return commands
}
