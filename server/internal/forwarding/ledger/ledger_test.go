package ledger

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/calltag"
	"github.com/larder-db/larder/server/resp"
)

// witness is a follower's book. It implements Hub.
type witness struct {
	*Book
	t            *testing.T
	role         Role
	missed       bool
	forgetful    bool
	awaits       bool
	subscribedAt time.Time
	republished  []string
}

func (w *witness) HasSubscribers() bool               { return true }
func (w *witness) MayReceive(calltag.Message) bool    { return true }
func (w *witness) RemembersSince(time.Time) bool      { return !w.forgetful }
func (w *witness) MissedSince(string, time.Time) bool { return w.missed }

func (w *witness) SubscribedSince(_ calltag.Message, since time.Time) bool {
	return !w.subscribedAt.After(since)
}

func (w *witness) Awaits(uint64, calltag.Message, time.Time) bool { return w.awaits }

func (w *witness) Republish(id uint64, m calltag.Message, onlyHere bool) {
	w.republished = append(w.republished, fmt.Sprintf("%d %s %t", id, m.Text, onlyHere))
}

func newWitness(t *testing.T) *witness {
	e, err := engine.Open(engine.Options{
		Store:  store.Options{FS: vfs.NewMem(), Dir: "store"},
		Random: func() uint64 { return 1 }, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	n := &Node{}
	w := &witness{Book: n.NewBook(e), t: t, role: Role{Term: 1}}
	n.Serve(Host{Hub: w})
	w.Start(0, func() Role { return w.role })
	t.Cleanup(func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	})
	return w
}

func words(line string) [][]byte { return bytes.Fields([]byte(line)) }

func (w *witness) apply(term uint64, b *engine.Batch) {
	w.t.Helper()
	if err := w.Apply(w.engine.AppliedIndex()+1, term, b.Seal(engine.Header{Clock: 1}), nil); err != nil {
		w.t.Fatal(err)
	}
}

// log applies an entry of term 1 with one command.
func (w *witness) log(tag calltag.Tag, args [][]byte) {
	w.t.Helper()
	b := &engine.Batch{}
	b.AddWrite(command.Lookup(args[0]), 0, args)
	b.Tag(tag)
	w.apply(1, b)
}

func (w *witness) end(id, term uint64) {
	b := &engine.Batch{}
	b.Extension().EndedLedger = id
	w.apply(term, b)
}

func tagOf(s *Stream, seq uint64) calltag.Tag {
	return calltag.Tag{ID: calltag.ID{Ledger: s.ledger.ID, Stream: s.ID, Seq: seq}}
}

func request(lines ...string) (b []byte) {
	for _, line := range lines {
		b = redcon.AppendArray(b, len(words(line)))
		for _, word := range words(line) {
			b = redcon.AppendBulk(b, word)
		}
	}
	return b
}

// wantOutcomes checks the outcomes of a stream's calls from 1 on. "" stands for no effect, and "?" for an unknown outcome.
func wantOutcomes(t *testing.T, s *Stream, want ...string) {
	t.Helper()
	var got []string
	for seq := range uint64(len(want)) {
		reply, known := s.Outcome(seq + 1)
		if !known {
			reply.Bytes = []byte("?")
		}
		got = append(got, string(reply.Prefix(reply.Len())))
	}
	if !slices.Equal(got, want) {
		t.Errorf("got the outcomes %q, want %q", got, want)
	}
}

func TestOnlyTheLogClosesALedger(t *testing.T) {
	for name, c := range map[string]struct {
		event func(w *witness)
		want  State
	}{
		"an entry of the term":       {func(w *witness) { w.apply(2, &engine.Batch{}) }, Open},
		"an entry of a later term":   {func(w *witness) { w.apply(3, &engine.Batch{}) }, Closed},
		"its end":                    {func(w *witness) { w.end(7, 2) }, Closed},
		"its end in an earlier term": {func(w *witness) { w.end(7, 1) }, Open},
		"the end of another":         {func(w *witness) { w.end(8, 2) }, Open},
		"the replica closes":         {func(w *witness) { w.Close() }, Lost},
		"skipped entries": {func(w *witness) {
			if err := w.engine.Apply(5, 2, new(engine.Batch).Seal(engine.Header{}), nil); err != nil {
				t.Fatal(err)
			}
			w.apply(3, &engine.Batch{})
		}, Lost},
	} {
		w, ends := newWitness(t), 0
		l := w.Open(7, 2, func() { ends++ })
		s := l.NewStream()
		c.event(w)
		_, known := s.Outcome(1)
		if got := l.State(); got != c.want || known != (got == Closed) || (ends == 1) != (got != Open) {
			t.Errorf("%s: state %d, known: %t, %d callbacks; want state %d", name, got, known, ends, c.want)
		}
	}
}

func TestWitnessKeepsUnconfirmedReplies(t *testing.T) {
	for _, remote := range []bool{false, true} {
		w := newWitness(t)
		witnessed := w.Open(7, 1, func() {})
		l := witnessed
		if remote {
			l = w.node.NewMirror(7, 1)
		}
		update := func() {
			if remote {
				if err := witnessed.ApplyUpdate(l.Update()); err != nil {
					t.Fatal(err)
				}
			}
		}
		s, closed := l.NewStream(), l.NewStream()
		w.log(tagOf(s, 1), words("SET k 1"))
		w.log(tagOf(closed, 1), words("SET other 1"))
		s.Confirm(1)
		closed.Close()
		s.AddRead(Read{Seq: 2, Request: request("GET k")})
		s.AddRead(Read{Seq: 3, Request: request("MULTI", "GET k", "EXISTS k", "EXEC")})
		update()

		pop := tagOf(s, 4)
		wanted, _ := command.Lookup([]byte("BLPOP")).Wants(words("BLPOP jobs 0"), reply.Discard)
		pop.Blocked, pop.Form = true, wanted.Form()
		w.log(pop, words("LPOP jobs")) // it finds nothing
		w.log(tagOf(s, 5), words("RPUSH jobs a"))
		pop.Seq = 6
		w.log(pop, words("LPOP jobs"))
		null := tagOf(s, 8)
		null.RESP3, null.Earlier = true, calltag.AppendReply(nil, 7, []byte("-OOM\r\n"))
		w.log(null, words("LPOP jobs"))

		w.end(7, 1)
		if remote {
			var outcomes resp.Writer
			witnessed.WriteOutcomes(&outcomes)
			l.CloseWith(outcomes.Output())
		}
		wantOutcomes(t, s, "", "$1\r\n1\r\n", "*2\r\n$1\r\n1\r\n:1\r\n", "", ":1\r\n", "*2\r\n$4\r\njobs\r\n$1\r\na\r\n", "-OOM\r\n", "_\r\n", "")
		if len(witnessed.mu.streams) != 1 {
			t.Errorf("the witness has %d streams, want 1", len(witnessed.mu.streams))
		}
		l.Release()
		witnessed.Release()
		if kept := w.node.KeptBytes(); kept != 0 {
			t.Errorf("%d bytes are kept after the release", kept)
		}
	}
}

// A read gets no reply if that would be newer than the reply to a later call.
func TestReadsNeverRunLate(t *testing.T) {
	w := newWitness(t)
	l := w.Open(7, 1, func() {})
	late, beforeScript := l.NewStream(), l.NewStream()
	w.log(tagOf(late, 2), words("DEL k"))
	late.AddRead(Read{Seq: 1, Request: request("GET k")})
	w.log(tagOf(late, 3), words("DEL j"))

	beforeScript.AddRead(Read{Seq: 1, Request: request("GET k")})
	write := tagOf(beforeScript, 3)
	write.Earlier = calltag.AppendReply(nil, 2, []byte(":0\r\n"))
	w.log(write, words("DEL j"))

	lateReply := l.NewStream()
	lateReply.AddRead(Read{Seq: 1, Request: request("EXISTS k")})
	w.log(tagOf(lateReply, 3), words("DEL j"))
	write.ID = tagOf(lateReply, 4).ID
	w.log(write, words("DEL j"))

	w.end(7, 1)
	wantOutcomes(t, lateReply, ":0\r\n", "", ":0\r\n", ":0\r\n")
	wantOutcomes(t, late, "", ":0\r\n", ":0\r\n")
	wantOutcomes(t, beforeScript, "", ":0\r\n", ":0\r\n")
}

func TestWitnessRunsOnlyTheReadsOfATag(t *testing.T) {
	w := newWitness(t)
	s := w.Open(7, 1, func() {}).NewStream()
	w.log(calltag.Tag{}, words("SET k 1"))
	write := tagOf(s, 4)
	for i, line := range []string{"KEYS *", "DEL k", "NOSUCH"} {
		read := Read{Seq: uint64(i + 1), Prepared: true, Request: request(line)}
		write.Reads = read.Append(write.Reads)
	}
	w.log(write, words("DEL k"))
	w.end(7, 1)
	w.readers.Wait()
	wantOutcomes(t, s, "*1\r\n$1\r\nk\r\n", "", "", ":1\r\n")
}

func TestConfirmationStopsACapturedRead(t *testing.T) {
	w := newWitness(t)
	for range maxRunningReads {
		w.node.readTurns <- struct{}{}
	}
	s := w.Open(7, 1, func() {}).NewStream()
	s.AddRead(Read{Seq: 1, Prepared: true, Request: request("KEYS *")})
	w.log(tagOf(s, 2), words("SET k 1"))
	if !s.IsReading() {
		t.Fatal("the read has not been captured")
	}
	s.Confirm(2)
	w.readers.Wait()
	if err := w.engine.Rollback(); err != nil || w.node.KeptBytes() != 0 {
		t.Errorf("got %v with %d kept bytes, want no view and no reply", err, w.node.KeptBytes())
	}
}

func TestKeptRepliesAreBounded(t *testing.T) {
	w := newWitness(t)
	s := w.Open(7, 1, func() {}).NewStream()
	value := strings.Repeat("x", maxKeptBytes*2/3)
	w.log(calltag.Tag{}, words("SET k "+value))
	w.log(tagOf(s, 1), words("GETSET k "+value))
	w.log(tagOf(s, 2), words("GETSET k small"))
	w.log(tagOf(s, 3), words("GETDEL k"))
	if kept := w.node.KeptBytes(); kept > maxKeptBytes || kept < int64(len(value)) {
		t.Errorf("%d bytes are kept, want one large reply", kept)
	}
	w.end(7, 1)
	s.Confirm(1)
	wantOutcomes(t, s, "?", "?", "$5\r\nsmall\r\n", "")
}

func TestKeptMessages(t *testing.T) {
	later := time.Now().Add(time.Hour)
	for name, c := range map[string]struct {
		role   Role // at a poll before the next term
		missed bool
		want   []string
	}{
		"the leader fails":              {Role{Term: 1}, false, []string{"5 sent false"}},
		"the leader outlives them":      {Role{Term: 1, Heard: later}, false, nil},
		"only its successor is heard":   {Role{Term: 2, Heard: later}, false, []string{"5 sent false"}},
		"the relay has lost the leader": {Role{Term: 1, Heard: later}, true, []string{"5 sent true"}},
	} {
		w := newWitness(t)
		for guard, text := range map[command.Guard]string{{}: "sent", {Term: 9}: "aborted"} {
			tag := calltag.Tag{MessageID: 5, Messages: []calltag.Message{{Channel: []byte("c"), Text: []byte(text)}}}
			w.log(tag, command.AppendNested(command.BeginExec(guard, 1), 0, words("SET k 1")))
		}
		w.role, w.missed = c.role, c.missed
		w.ExpireMessages()
		w.role = Role{Term: 2, Leads: true}
		w.apply(2, &engine.Batch{})
		if !slices.Equal(w.republished, c.want) || w.node.KeptBytes() != 0 {
			t.Errorf("%s: got %q with %d kept bytes, want %q", name, w.republished, w.node.KeptBytes(), c.want)
		}
	}
}

func TestMessagesFromBeforeARestartAreNotKept(t *testing.T) {
	const hour = 3_600_000
	for name, c := range map[string]struct {
		lastIndex uint64
		clock     int64
		want      int
	}{
		"a new entry":                          {0, 1, 1},
		"a replayed entry":                     {1, 1, 0},
		"an entry that the replica has missed": {0, hour, 0},
	} {
		w := newWitness(t)
		w.Start(c.lastIndex, func() Role { return w.role })
		w.role.Clock, w.missed = c.clock, true
		w.log(calltag.Tag{MessageID: 5, Messages: []calltag.Message{{Channel: []byte("c"), Text: []byte("text")}}},
			command.AppendNested(command.BeginExec(command.Guard{}, 1), 0, words("SET k 1")))
		w.role = Role{Term: 2, Leads: true}
		w.apply(2, &engine.Batch{})
		if len(w.republished) != c.want {
			t.Errorf("%s: got %q, want %d messages", name, w.republished, c.want)
		}
	}
}

func TestFollowerOffersNoOldMessagesToNewSubscribers(t *testing.T) {
	w := newWitness(t)
	w.log(calltag.Tag{MessageID: 5, Messages: []calltag.Message{{Channel: []byte("c"), Text: []byte("text")}}},
		command.AppendNested(command.BeginExec(command.Guard{}, 1), 0, words("SET k 1")))
	w.role = Role{Term: 2, Clock: w.messages.mu.kept[0].loggedAt + time.Minute.Milliseconds()}
	w.subscribedAt = time.Now()
	w.apply(2, &engine.Batch{})
	if len(w.republished) > 0 {
		t.Errorf("a new subscriber got %q, which is a minute old", w.republished)
	}
}

func TestFollowerOffersAFormerLeadersMessages(t *testing.T) {
	for forgetful, want := range map[bool][]string{false: {"5 text true"}, true: nil} {
		w := newWitness(t)
		w.log(calltag.Tag{MessageID: 5, Messages: []calltag.Message{{Channel: []byte("c"), Text: []byte("text")}}},
			command.AppendNested(command.BeginExec(command.Guard{}, 1), 0, words("SET k 1")))
		w.role, w.forgetful = Role{Term: 2}, forgetful
		w.apply(2, &engine.Batch{})
		if !slices.Equal(w.republished, want) {
			t.Errorf("with forgotten deliveries %t, got %q, want %q", forgetful, w.republished, want)
		}
	}
}

func TestWitnessKeepsTheErrorOfAPopThatCannotWait(t *testing.T) {
	w := newWitness(t)
	l := w.Open(7, 1, func() {})
	defer l.Release()
	s := l.NewStream()
	wanted, _ := command.Lookup([]byte("BLPOP")).Wants(words("BLPOP jobs 0"), reply.Discard)
	for i, line := range []string{"RPUSH jobs a", "LPOP jobs", "SET jobs 1", "LPOP jobs"} {
		tag := tagOf(s, uint64(i+1))
		if i%2 == 1 {
			tag.Form = wanted.Form()
		}
		w.log(tag, words(line))
	}
	w.end(7, 1)
	wantOutcomes(t, s, ":1\r\n", "*2\r\n$4\r\njobs\r\n$1\r\na\r\n", "+OK\r\n", "-"+reply.WrongType+"\r\n")
}
