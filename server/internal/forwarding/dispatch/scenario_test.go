package dispatch

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/larder-db/larder/internal/replyio"
)

// TestScenarios runs the files in testdata, which script a client, a leader and a witness. Each command prints the actions that it
// causes, and the state of the link. A call is named by its text.
//
//	reset [ledger] [ready]   starts a stream to the leader a, with the ledger 7 or none; "ready" completes a first call
//	submit [preamble]        one call per line; a semicolon separates the commands of a transaction
//	connected, lost, hangup, unblock
//	reply                    one reply per line; "…" ends a part of one
//	witness                  one "seq reply" per line, which the witness keeps; "early" reports them at once
//	tick [duration] [leader=node] [ledger=none|open|reading|closed|lost] [outdated] [denied]
//
// Run the test with -rewrite to update the files.
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		var x scenario
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			x.out.Reset()
			x.run(t, d)
			return fmt.Sprintf("%s(%v)", x.out.String(), x.stream.State())
		})
	})
}

type scenario struct {
	host   *testHost
	stream Stream
	now    time.Time
	inputs uint64
	out    strings.Builder
}

var specialReplies = map[string]string{
	"NOTLEADER": NotLeaderReply, "MOVED": MovedReply, "LEFT": LeftReply, "UNKNOWN": UnknownReply,
	"RECEIPT": ReceiptRequest, "WAITING": string(WaitingNotice([][]byte{[]byte("5-1")})),
}

func (x *scenario) run(t *testing.T, d *datadriven.TestData) {
	lines := strings.FieldsFunc(d.Input, func(r rune) bool { return r == '\n' })
	switch d.Cmd {
	case "reset":
		x.host = &testHost{leader: "a", traces: d.HasArg("ledger"), witness: &testLedger{id: 7, term: 1}, awaited: true}
		x.stream, x.now = NewStream(x.host), time.Unix(1, 0)
		if d.HasArg("ready") {
			x.step(Event{Kind: Submit, Call: newScenarioCall("GET first")})
			x.step(Event{Kind: Connected})
			for x.stream.Len() > 0 {
				x.step(Event{Kind: Reply, Data: []byte("+OK"), Last: true})
			}
			x.out.Reset()
		}
	case "submit":
		x.inputs++
		if d.HasArg("preamble") {
			x.host.preamble = Preamble{
				Client: [][]byte{[]byte("LARDER.CLIENT")}, Scripts: []string{"one", "two"}, Ticket: []byte("ticket"), Reads: true,
				Part: &PartHeader{ForShard: true, Covers: true, Digest: 9},
			}
		}
		for _, line := range lines {
			c := newScenarioCall(line)
			c.Input = x.inputs
			x.step(Event{Kind: Submit, Call: c})
		}
	case "connected":
		x.step(Event{Kind: Connected})
	case "lost":
		x.step(Event{Kind: Lost, Err: io.EOF})
	case "hangup":
		x.host.client.HungUp = true
		x.step(Event{Kind: HungUp})
	case "unblock":
		x.step(Event{Kind: Unblock, Data: []byte("-UNBLOCKED")})
	case "reply":
		for _, line := range lines {
			text, isPart := strings.CutSuffix(line, "…")
			if special, ok := specialReplies[text]; ok {
				text = special
			}
			x.step(Event{Kind: Reply, Data: []byte(text), Last: !isPart})
		}
	case "witness":
		for _, line := range lines {
			number, reply, _ := strings.Cut(line, " ")
			seq, _ := strconv.ParseUint(number, 10, 64)
			x.stream.Ledger().(*testStream).kept[seq] = []byte(reply)
		}
		x.host.localReply = nil
		if d.HasArg("local") {
			x.host.localReply = []byte("$local")
		}
		if d.HasArg("early") {
			x.step(Event{Kind: Witnessed})
		}
	case "tick":
		for _, arg := range d.CmdArgs {
			x.change(t, arg.Key, strings.Join(arg.Vals, ""))
		}
		x.step(Event{Kind: Tick})
		x.host.outdated = false
	default:
		t.Fatalf("unknown command %s", d.Cmd)
	}
}

// change applies an argument of tick.
func (x *scenario) change(t *testing.T, name, value string) {
	h := x.host
	switch name + "=" + value {
	case "leader=" + value:
		h.leader = value
	case "ledger=none":
		h.witness = nil
	case "ledger=open":
		h.witness = &testLedger{id: 8, term: 2}
	case "ledger=closed", "ledger=reading":
		h.witness.state, h.witness.reading = LedgerClosed, value == "reading"
	case "ledger=lost":
		h.witness.state = LedgerLost
	case "outdated=":
		h.outdated = true
	case "denied=":
		h.denial = []byte("-NOPERM")
	default:
		elapsed, err := time.ParseDuration(name)
		if err != nil {
			t.Fatal(err)
		}
		x.now = x.now.Add(elapsed)
	}
}

func newScenarioCall(text string) *Call {
	c, commands := &Call{Owner: text, Effect: Logged, Write: true}, strings.Split(text, ";")
	for _, command := range commands {
		c.Request = replyio.AppendCommand(c.Request, strings.Fields(command)...)
	}
	c.Leading = len(commands) - 1
	switch strings.Fields(text)[0] {
	case "GET":
		c.Effect, c.Write = Read, false
	case "WATCH":
		c.Effect, c.Write, c.Watch = Opaque, false, true
	case "FT.CREATE":
		c.Effect = Opaque
	case "PUBLISH":
		c.Effect, c.Publishes = Message, true
	case "BLPOP":
		c.Blocks, c.Wait = ForData, &Wait{Takes: true}
	case "XREADGROUP":
		c.Blocks = ForData
	case "XREAD":
		c.Effect, c.Write, c.Blocks, c.Wait = Read, false, ForData, &Wait{RelativeIDs: true}
	case "MULTI":
		c.WritesKeys = true
	}
	return c
}

var (
	actionNames = map[ActionKind]string{
		Dial: "dial", Send: "send", HalfClose: "half-close", CloseLink: "close the link", Answer: "answer", AnswerRest: "answer the rest of",
		AnswerEarly: "answer early", AnswerDecided: "answer", Relay: "relay to", Collect: "collect", Discard: "discard",
		ResolveIDs: "resolve the IDs of", Reroute: "reroute", LoseWatches: "lose the watches", CloseClient: "close the client",
		ResetClient: "reset the client", EndLedger: "end the ledger", SendReceipt: "send a receipt",
	}
	statusNames = map[Status]string{
		TimedOut: "timed out", Indeterminate: "indeterminate", Overtaken: "overtaken", Aborted: "aborted", Leaderless: "leaderless",
		Unsettled: "unsettled",
	}
)

// step prints the actions of an event, except for hints and counts.
func (x *scenario) step(e Event) {
	if e.Kind == Submit && e.Call.isTransaction() {
		e.Call.Watched = x.stream.Watches()
	}
	for _, a := range x.stream.Step(e, x.now, nil) {
		name, shown := actionNames[a.Kind]
		if !shown {
			continue
		}
		words := []string{name, a.Node}
		if a.Call != nil {
			words = append(words, fmt.Sprintf("[%s]", a.Call.Owner))
		}
		switch a.Kind {
		case Send:
			for _, command := range parseCommands(a.Data) {
				fmt.Fprintln(&x.out, "send", strings.Join(command, " "))
			}
			if a.Call.Seq != 0 {
				words = append(words, fmt.Sprint("as ", a.Call.Seq))
			}
		case AnswerEarly, AnswerDecided:
			words = append(words, string(a.Call.Reply), statusNames[a.Call.Status])
		case Reroute:
			for _, c := range a.Calls {
				words = append(words, fmt.Sprintf("[%s]", c.Owner))
			}
		default:
			words = append(words, string(a.Data))
		}
		fmt.Fprintln(&x.out, strings.Join(strings.Fields(strings.Join(words, " ")), " "))
	}
}
