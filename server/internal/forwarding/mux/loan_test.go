package mux

import (
	"bytes"
	"errors"
	"net"
	"testing"
	"testing/synctest"
)

// The receivers are paused, so all that is sent needs no round trip.
func TestLargeValuesNeedNoCredit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialer, acceptor := startLink(t)
		near := dialer.open()
		far, value := acceptor.accepted[0], randomBytes(1, 4<<20)
		for _, c := range []struct {
			from, to         *testEnd
			sender, receiver *testStream
		}{{dialer, acceptor, near, far}, {acceptor, dialer, far, near}} {
			c.to.run(func() { c.receiver.paused = true })
			c.from.run(func() { c.sender.send(value) })
			if len(c.sender.unsent) > 0 {
				t.Errorf("%d bytes wait for credit", len(c.sender.unsent))
			}
			c.to.run(c.receiver.resume)
			if !bytes.Equal(c.receiver.received, value) {
				t.Errorf("received %d bytes that differ from the %d that were sent", len(c.receiver.received), len(value))
			}
			if got := c.from.link.loans; got != (loans{available: loanBudget}) {
				t.Errorf("the loans are %+v, want all repaid", got)
			}
		}
	})
}

func TestLoansAreBoundedAndRepaid(t *testing.T) {
	const budget, count, size = 4 << 20, 12, 3 << 20
	for name, end := range map[string]func(dialer, acceptor *testEnd, near, far *testStream){
		"consumed":               func(_, acceptor *testEnd, _, far *testStream) { acceptor.run(far.resume) },
		"closed by the receiver": func(_, acceptor *testEnd, _, far *testStream) { acceptor.run(far.channel.Close) },
		"closed by the sender": func(dialer, acceptor *testEnd, near, far *testStream) {
			dialer.run(near.channel.Close)
			acceptor.run(far.resume)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			dialer, acceptor := startLink(t)
			acceptor.run(func() {
				acceptor.onAccept = func(s *testStream) { s.paused = true }
				acceptor.link.sendPing(budget)
			})
			var streams []*testStream
			for range count {
				s := dialer.open()
				dialer.run(func() { s.send(make([]byte, size)) })
				if streams = append(streams, s); size-len(s.unsent) < window || s.channel.borrowed > budget/2 {
					t.Errorf("%s: a channel has sent %d bytes, want a window and at most half of the budget", name, size-len(s.unsent))
				}
			}
			if lent := acceptor.link.loans.lent; lent > budget || lent < budget/2 {
				t.Errorf("%s: %d bytes are lent, want nearly %d", name, lent, budget)
			}
			for i, s := range streams {
				end(dialer, acceptor, s, acceptor.accepted[i])
			}
			if got := dialer.link.loans; got != (loans{available: budget}) || acceptor.link.loans.lent != 0 || dialer.err != nil {
				t.Errorf("%s: the loans are %+v and %+v with the error %v, want all repaid", name, got, acceptor.link.loans, dialer.err)
			}
		})
	}
}

func TestDataInFlightToAClosedChannelIsRepaid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialer, acceptor := startLink(t)
		near := dialer.open()
		dialer.run(func() {
			near.channel.credit = 0
			near.send(make([]byte, maxPayload))
			acceptor.do(acceptor.accepted[0].channel.Close)
		})
		if got := dialer.link.loans; got != (loans{available: loanBudget}) {
			t.Errorf("the loans are %+v, want all repaid", got)
		}
	})
}

func TestDataBeyondTheBudgetEndsTheLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		acceptor := startEnd(t, far, true)
		acceptor.do(func() { acceptor.link.loans.lent = loanBudget })
		_, _ = near.Write(frames(openFrame, header{frameBorrowedData, 1, 1})) // the link may close first
		synctest.Wait()
		if !errors.Is(acceptor.err, ErrProtocol) {
			t.Errorf("the error is %v, want a protocol error", acceptor.err)
		}
	})
}
