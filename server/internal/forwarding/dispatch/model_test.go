package dispatch

import (
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/replyio"
)

// modelCall is the client's record of a call.
type modelCall struct {
	Call
	id, key  int
	runs     int
	relayed  string
	finished bool
}

func (c *modelCall) reply() string { return fmt.Sprintf(":%d\r\n", c.id) }

// modelLink is a link and the leader's session behind it. The session numbers the commands that it parses.
type modelLink struct {
	connected bool
	commands  [][]string // not yet seen by the leader
	replies   []string   // on their way back

	stream  *testStream
	lastSeq uint64
	refuses bool
	frozen  [2]bool // the session refuses these keys as moved
}

// model runs a stream against a leader and a witness, with random faults.
type model struct {
	t      *testing.T
	random *rand.Rand
	host   *testHost
	stream Stream
	now    time.Time

	calls     []*modelCall
	link      *modelLink
	zombie    *modelLink // a closed link, whose commands may still reach its leader
	ledgers   []*testLedger
	collected string
	lastWrite [2]int // ID of the latest write of each key
	outcomes  map[string]int
}

func (m *model) step(e Event) {
	for _, a := range m.stream.Step(e, m.now, nil) {
		switch a.Kind {
		case Dial:
			m.link = &modelLink{}
		case Send:
			m.link.commands = append(m.link.commands, parseCommands(append(a.Data, a.Call.Request...))...)
		case CloseLink:
			m.zombie, m.link, m.collected = m.link, nil, ""
		case Relay:
			a.Call.Owner.(*modelCall).relayed += m.collected + string(a.Data)
			m.collected = ""
		case Collect:
			m.collected += string(a.Data)
		case Discard:
			m.collected = ""
		case Answer, AnswerRest:
			m.finish(a, m.collected+string(a.Data))
			m.collected = ""
		case AnswerEarly, AnswerDecided:
			m.finish(a, string(a.Call.Reply))
		case Reroute:
			m.host.outdated = false
			defer m.resubmit(a.Calls) // after the remaining actions
		}
	}
}

func (m *model) resubmit(calls []*Call) {
	for _, c := range calls {
		if c.Status >= Decided {
			m.finish(Action{Kind: AnswerDecided, Call: c}, string(c.Reply))
		} else {
			m.step(Event{Kind: Submit, Call: c})
		}
	}
}

// finish checks that a call gets its own reply if it has run, and an error that says otherwise only if it has not.
func (m *model) finish(a Action, reply string) {
	c := a.Call.Owner.(*modelCall)
	reply = c.relayed + reply
	switch {
	case c.finished:
		m.t.Fatalf("call %d is answered twice", c.id)
	case reply != "" && (reply != c.reply() || c.runs == 0):
		m.t.Fatalf("call %d has run %d times, and gets the reply %q", c.id, c.runs, reply)
	case reply == "" && c.Write && c.runs > 0 && c.Status != Indeterminate:
		m.t.Fatalf("write %d has run, and ends as %s", c.id, statusNames[c.Status])
	}
	c.finished = true
	m.outcomes[actionNames[a.Kind]]++
	m.outcomes[statusNames[c.Status]]++
	if a.Kind == AnswerDecided && c.Finding == Ran {
		m.outcomes["recovered"]++
	}
}

func (m *model) submit() {
	c := &modelCall{id: len(m.calls), key: m.random.IntN(2)}
	c.Call = Call{Owner: c, Effect: Read, HasLocalSteps: m.random.IntN(4) == 0}
	if m.random.IntN(2) == 0 {
		c.Effect, c.Write = Logged, true
	}
	if m.random.IntN(4) == 0 {
		c.Request, c.Leading, c.Watched = replyio.AppendCommand(nil, "MULTI"), 1, m.random.IntN(3) == 0
	}
	c.Request = replyio.AppendCommand(c.Request, "CALL", strconv.Itoa(c.id))
	m.calls = append(m.calls, c)
	m.step(Event{Kind: Submit, Call: &c.Call})
}

// serve lets the leader handle the next command of a link.
func (m *model) serve(k *modelLink) {
	args, reply := k.commands[0], "+OK\r\n"
	k.commands = k.commands[1:]
	k.lastSeq++
	number := func(i int) int { n, _ := strconv.Atoi(args[i]); return n }
	switch {
	case args[0] == LedgerCommand && args[1] == LedgerStream:
		k.stream, k.lastSeq = nil, 0
		if number(2) != 0 {
			k.stream = m.ledgers[number(2)-1].streams[number(4)-1]
		}
	case args[0] == "CALL":
		reply = m.run(k, m.calls[number(1)])
	}
	k.replies = append(k.replies, reply)
	if m.random.IntN(10) == 0 {
		k.replies = append(k.replies, ReceiptRequest)
	}
}

func (m *model) run(k *modelLink, c *modelCall) (reply string) {
	k.refuses = k.refuses || m.random.IntN(30) == 0 || k.stream != nil && k.stream.ledger.state != LedgerOpen
	k.frozen[c.key] = k.frozen[c.key] || m.random.IntN(30) == 0
	switch {
	case k.refuses:
		return NotLeaderReply
	case k.frozen[c.key]:
		return MovedReply
	case !c.Write && c.finished: // the witness has answered it
		return c.reply()
	}
	c.runs++
	if c.id < m.lastWrite[c.key] || c.Write && c.runs > 1 {
		m.t.Fatalf("call %d runs for time %d, after write %d", c.id, c.runs, m.lastWrite[c.key])
	}
	if c.Write {
		m.lastWrite[c.key] = c.id
		m.witness(k.stream, k.lastSeq, c)
	}
	return c.reply()
}

// witness keeps the reply to a write, and runs the reads before it.
func (m *model) witness(s *testStream, seq uint64, c *modelCall) {
	if s == nil || s.kept == nil {
		return
	}
	for ; len(s.reads) > 0 && s.reads[0].Seq < seq; s.reads = s.reads[1:] {
		read := s.reads[0].Owner.(*modelCall)
		read.runs++
		s.kept[s.reads[0].Seq] = []byte(read.reply())
	}
	s.kept[seq] = []byte(c.reply())
}

// deliver passes the next reply, or a part of it, to the stream.
func (m *model) deliver(k *modelLink) {
	reply := k.replies[0]
	n := min(1+m.random.IntN(4*len(reply)), len(reply))
	k.replies[0] = reply[n:]
	if n == len(reply) {
		k.replies = k.replies[1:]
	}
	m.step(Event{Kind: Reply, Data: []byte(reply[:n]), Last: n == len(reply)})
}

// replaceLedger ends the ledger, and opens the next one.
func (m *model) replaceLedger(end LedgerState) {
	if l := m.host.witness; l != nil {
		l.state = end
	}
	m.host.witness = &testLedger{id: uint64(len(m.ledgers) + 1), term: 1}
	m.ledgers = append(m.ledgers, m.host.witness)
}

// act takes one random step. If reliable is set, each call has a ledger that closes in time.
func (m *model) act(reliable bool) {
	if m.random.IntN(3) == 0 {
		m.host.preamble = Preamble{Scripts: make([]string, m.random.IntN(3)), Reads: m.random.IntN(2) == 0}
	}
	switch k, n := m.link, m.random.IntN(100); {
	case n < 15:
		m.submit()
	case n < 45 && k != nil && len(k.commands) > 0:
		m.serve(k)
	case n < 75 && k != nil && len(k.replies) > 0:
		m.deliver(k)
	case n < 80 && k != nil && !k.connected:
		k.connected = true
		m.step(Event{Kind: Connected})
	case n < 83:
		m.step(Event{Kind: Witnessed})
	case n < 86 && m.zombie != nil && m.zombie.stream != nil && reliable:
		for k := m.zombie; len(k.commands) > 0 && m.stream.State() == Settling; {
			m.serve(k)
		}
	case n == 86 && k != nil:
		m.step(Event{Kind: Lost, Err: io.EOF})
	case n == 87, n == 88:
		m.replaceLedger(LedgerClosed)
	case n == 89:
		m.host.leader = []string{"a", "b", ""}[m.random.IntN(3)]
	case n == 90:
		m.host.outdated = true
	case n == 91 && !reliable:
		m.replaceLedger(LedgerLost)
	case n == 92 && !reliable:
		m.now = m.now.Add(3 * time.Second)
	case n > 92:
		m.now = m.now.Add(100 * time.Millisecond)
		if reliable && m.stream.State() == Settling {
			m.replaceLedger(LedgerClosed)
		}
		m.step(Event{Kind: Tick})
	}
}

// TestCallsRunInOrderAndWritesOnce also checks that each call gets its own reply, and that no outcome is unknown while ledgers close.
func TestCallsRunInOrderAndWritesOnce(t *testing.T) {
	total := map[string]int{}
	for seed := range uint64(600) {
		m := &model{t: t, random: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(1, 0), outcomes: map[string]int{}}
		reliable := seed%2 == 0
		m.host = &testHost{leader: "a", traces: seed%4 != 1}
		m.stream = NewStream(m.host)
		m.replaceLedger(LedgerClosed)
		for i := 0; i < 600 && m.stream.State() != Abandoned; i++ {
			m.act(reliable)
		}
		m.host.leader = ""
		m.replaceLedger(LedgerClosed)
		for range 4 {
			m.now = m.now.Add(time.Minute)
			m.step(Event{Kind: Tick})
		}
		for _, c := range m.calls {
			if !c.finished && m.stream.State() != Abandoned {
				t.Fatalf("seed %d: call %d has no outcome", seed, c.id)
			}
		}
		if reliable && m.outcomes["indeterminate"] > 0 {
			t.Errorf("seed %d: a write has an unknown outcome, although all ledgers have closed", seed)
		}
		for name, n := range m.outcomes {
			total[name] += n
		}
	}
	for _, name := range []string{"answer", "answer early", "answer the rest of", "recovered", "indeterminate", "overtaken", "aborted", "leaderless"} {
		if total[name] == 0 {
			t.Errorf("no call has ended as %q", name)
		}
	}
}

func TestCallAllocatesNothing(t *testing.T) {
	s := NewStream(&testHost{leader: "a", traces: true, witness: &testLedger{id: 7}})
	now, actions, c, reply := time.Unix(1, 0), make([]Action, 0, 4), new(Call), []byte("+OK\r\n")
	s.Step(Event{Kind: Submit, Call: c}, now, nil)
	s.Step(Event{Kind: Connected}, now, nil)
	for s.Len() > 0 {
		s.Step(Event{Kind: Reply, Data: reply, Last: true}, now, nil)
	}
	allocations := testing.AllocsPerRun(100, func() {
		for _, effect := range []Effect{Read, Logged} {
			*c = Call{Effect: effect, Write: effect == Logged}
			s.Step(Event{Kind: Submit, Call: c}, now, actions)
			s.Step(Event{Kind: Reply, Data: reply, Last: true}, now, actions)
		}
	})
	if allocations != 0 || s.Len() != 0 {
		t.Errorf("a read and a write cost %v allocations and leave %d calls, want none", allocations, s.Len())
	}
}
