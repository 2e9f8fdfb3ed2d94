package replies

import (
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/limits/spool"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/transport"
)

// fixture is an Output on a connection of a bare event loop. It implements Client and Settings.
type fixture struct {
	Output
	scheduler Scheduler
	budget    Budget
	values    config.Values
	posted    []func()
	resumed   int
	isExempt  bool
}

func (f *fixture) Resume()              { f.resumed++ }
func (f *fixture) Addr() string         { return "" }
func (f *fixture) IsExempt() bool       { return f.isExempt }
func (f *fixture) Load() *config.Values { return &f.values }
func (f *fixture) Memory() int64        { return 0 }

type idleHandler struct{}

func (idleHandler) Data(*transport.Conn)                         {}
func (idleHandler) Certified(*transport.Conn, *x509.Certificate) {}
func (idleHandler) EOF(c *transport.Conn)                        { c.CloseAfterFlush() }
func (idleHandler) HungUp(*transport.Conn)                       {}
func (idleHandler) Drained(*transport.Conn)                      {}
func (idleHandler) WorksOnlyForReply() bool                      { return false }
func (idleHandler) Closed(*transport.Conn, error)                {}

// output runs a test within one iteration of a loop, so that nothing is flushed. It returns all that the client then receives.
func output(t *testing.T, test func(f *fixture)) string {
	conns := make(chan *transport.Conn, 1)
	server, err := transport.New(transport.Options{Loops: 1, NewHandler: func(c *transport.Conn) transport.Handler {
		conns <- c
		return idleHandler{}
	}})
	if err != nil {
		t.Fatal(err)
	}
	server.Start()
	defer func() {
		if err := server.Close(context.Background()); err != nil {
			t.Error(err)
		}
	}()
	client, served := net.Pipe()
	server.Admit(served, nil)
	conn, f := <-conns, &fixture{}
	f.budget = Budget{
		Settings: f, Spool: spool.NewPool(""), Log: slog.New(slog.DiscardHandler), Unread: func() int64 { return int64(conn.OutputBuffered()) },
		OverLimit: new(atomic.Int64), Evicted: new(atomic.Int64), Unknown: new(atomic.Int64),
	}
	f.scheduler.Init(&f.budget, func(run func()) bool {
		f.posted = append(f.posted, run)
		return true
	})
	f.Init(conn, &f.scheduler, f)
	done := make(chan struct{})
	conn.Loop().Post(func() {
		defer close(done)
		test(f)
		conn.CloseAfterFlush()
	})
	received, _ := io.ReadAll(client) // an error only shortens the result
	<-done
	return string(received)
}

func text(s string) resp.Reply { return resp.Reply{Bytes: []byte(s)} }

func (f *fixture) fill(bytes int) { f.Send(resp.Reply{Bytes: make([]byte, bytes)}) }

func (f *fixture) tick(now time.Time) {
	f.scheduler.Tick(now, time.Second, slices.Values([]*Output{&f.Output}))
}

// Issues calls, immediate replies and work at random, and completes the calls in random order.
func TestRepliesLeaveInOrderAndOnce(t *testing.T) {
	var want strings.Builder
	got := output(t, func(f *fixture) {
		random := rand.New(rand.NewPCG(1, 2))
		var open []uint64
		replyOf := map[uint64]string{}
		for i := 0; i < 5000 || len(open) > 0; i++ {
			reply := fmt.Sprintf("%d%s;", i, strings.Repeat("x", random.IntN(3)*10))
			switch choice := random.IntN(8); {
			case len(open) > 0 && (i >= 5000 || choice < 3):
				at := random.IntN(len(open))
				seq := open[at]
				open = slices.Delete(open, at, at+1)
				buffer := []byte(replyOf[seq])
				if sent := f.Complete(seq, 0, resp.Reply{Bytes: buffer}); sent != (at == 0) || f.HasReply(seq) == sent {
					t.Errorf("call %d at position %d: sent = %t", seq, at, sent)
				}
				clear(buffer)
				continue
			case choice < 5:
				open = append(open, f.Issue())
				replyOf[open[len(open)-1]] = reply
			case choice == 5 && len(open) > 0:
				f.HoldWork(func() { f.Send(text(reply)) }, 100)
			default:
				buffer := []byte(reply)
				f.Queue(resp.Reply{Bytes: buffer})
				clear(buffer)
			}
			want.WriteString(reply)
		}
		if f.Unfinished() != 0 || f.Bytes() != 0 || f.isHolding() {
			t.Errorf("%d calls and %d bytes remain", f.Unfinished(), f.Bytes())
		}
	})
	if got != want.String() {
		t.Errorf("the client has received\n%s\nwant\n%s", got, want.String())
	}
}

func TestHoldBehind(t *testing.T) {
	got := output(t, func(f *fixture) {
		first := f.Issue()
		f.Queue(text("c"))
		second := f.Issue()
		f.HoldBehind(first, text("b"))
		f.Complete(second, 0, text("d"))
		f.Complete(first, 0, text("a"))
	})
	if got != "abcd" {
		t.Errorf("got %q, want abcd", got)
	}
}

func TestOrderKnowsWhichCallsHaveRun(t *testing.T) {
	var o Order
	first, executed, answered := o.Issue(), o.Issue(), o.Issue()
	o.MarkExecuted(executed, 7)
	o.answer(answered, 8, text("ok"))
	o.Hold(text("held"))
	if o.Running() != 1 || o.HasRun(first) || !o.HasRun(executed) || !o.HasRun(answered) {
		t.Errorf("%d calls are running, want only the first", o.Running())
	}
	if !o.IsOvertaken(first, 7) || !o.IsOvertaken(first, 8) || o.IsOvertaken(first, 9) || o.IsOvertaken(answered, 7) {
		t.Error("want the first call to be overtaken on the slots 7 and 8, and no other")
	}
	o.Reserve(MaxHeldBytes)
	if !o.IsFull() {
		t.Errorf("%d bytes are accepted", o.Bytes())
	}
	if o.DropAll(); o.Bytes() != MaxHeldBytes {
		t.Errorf("%d bytes remain, want only the reservation", o.Bytes())
	}
}

func TestUnknownOutcome(t *testing.T) {
	for closes, want := range map[bool]string{false: "a" + unknownOutcome + "b", true: "a"} {
		got := output(t, func(f *fixture) {
			unknown := unknownOutcome
			if closes {
				unknown = string(CloseInstead.Bytes)
			}
			for _, reply := range []string{"a", unknown, "b"} {
				f.Queue(text(reply))
			}
			if count := f.budget.Unknown.Load(); count != 1 || f.HasEnded() != closes {
				t.Errorf("%d outcomes were counted and HasEnded = %t, want 1 and %t", count, f.HasEnded(), closes)
			}
		})
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestLimitsCloseTheConnection(t *testing.T) {
	start := time.Unix(1, 0)
	soft := config.OutputLimit{Soft: 10, SoftSeconds: 1}
	for name, exceed := range map[string]func(f *fixture, by int){
		"hard": func(f *fixture, by int) { f.Enforce(config.OutputLimit{Hard: int64(100 - by)}) },
		"push": func(f *fixture, by int) { f.EnforceOnPush(config.OutputLimit{Hard: 100}, by) },
		"soft": func(f *fixture, by int) {
			f.EnforceSoft(soft, start)
			f.EnforceSoft(soft, start.Add(time.Second+time.Duration(by)))
		},
	} {
		output(t, func(f *fixture) {
			f.fill(100)
			for by := range 2 {
				if exceed(f, by); f.conn.Closing() != (by > 0) || f.budget.OverLimit.Load() != int64(by) {
					t.Errorf("%s limit, exceeded by %d: Closing = %t", name, by, f.conn.Closing())
				}
			}
		})
	}
}

func TestOutputOfOneIterationIsLimited(t *testing.T) {
	output(t, func(f *fixture) {
		f.fill(maxIterationOutput + 1)
		if f.Pauses(1) {
			t.Error("the first check of an iteration pauses the client")
		}
		f.fill(maxIterationOutput + 1)
		first, second := f.Pauses(1), f.Pauses(1)
		if !first || !second || len(f.posted) != 1 {
			t.Errorf("%d functions were posted, want a pause and one", len(f.posted))
			return
		}
		if f.posted[0](); f.resumed != 1 || f.IsDeferred() || f.Pauses(2) {
			t.Errorf("the client was resumed %d times, want once, with a new quota", f.resumed)
		}
	})
}

func TestClientBeyondItsShareIsThrottledAndEvicted(t *testing.T) {
	for _, isExempt := range []bool{false, true} {
		output(t, func(f *fixture) {
			f.isExempt, f.values.MaxMemoryClients.Bytes = isExempt, minShare
			now := time.Unix(1, 0)
			f.tick(now)
			f.fill(2 * minShare)
			if f.IsWithinShare() != isExempt || f.IsThrottled() == isExempt {
				t.Errorf("exempt = %t: IsThrottled = %t", isExempt, f.IsThrottled())
			}
			if f.tick(now); f.conn.Closing() || (f.resumed == 0) != isExempt {
				t.Errorf("exempt = %t: the first tick has closed the client, or resumed it %d times", isExempt, f.resumed)
			}
			if f.tick(now.Add(time.Second + 1)); f.conn.Closing() == isExempt || (f.budget.Evicted.Load() == 0) != isExempt {
				t.Errorf("exempt = %t: Closing = %t after the timeout", isExempt, f.conn.Closing())
			}
		})
	}
}
