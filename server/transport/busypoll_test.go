package transport

import (
	"testing"
	"testing/synctest"
	"time"
)

// scriptedPoller delivers an event after a number of simulated microseconds of polling.
type scriptedPoller struct {
	eventAfter int
	polled     int
}

func (p *scriptedPoller) hasEvents() bool { return p.polled >= p.eventAfter }

func (p *scriptedPoller) pollUntil(stop func() bool) {
	for !p.hasEvents() && !stop() {
		time.Sleep(time.Microsecond)
		p.polled++
	}
}

func TestBusyPoll(t *testing.T) {
	const timeout = 50 * time.Microsecond
	for _, c := range []struct {
		name       string
		change     func(l *Loop)
		eventAfter int
		wantPolled int
	}{
		{"a request arrives", func(*Loop) {}, 20, 20},
		{"no request arrives", func(*Loop) {}, 1000, 50},
		{"the last request took long", func(l *Loop) { l.polling.lastGap = timeout }, 20, 0},
		{"polling is disabled", func(l *Loop) { l.server.opts.BusyPoll = func(*Loop) time.Duration { return 0 } }, 20, 0},
		{"the loop has not parked for long", func(*Loop) { time.Sleep(2 * maxPollingSpan) }, 20, 0},
		{"another loop was woken", func(l *Loop) { l.server.wakeups.Add(1) }, 20, 0},
		{"half of the loops are polling", func(l *Loop) { l.server.pollingLoops.Add(1) }, 20, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				poller := &scriptedPoller{eventAfter: c.eventAfter}
				l := &Loop{server: &Server{loops: make([]*Loop, 2), opts: Options{BusyPoll: func(*Loop) time.Duration { return timeout }}}}
				l.server.Concentrate(2)
				l.polling = busyPolling{poller: poller, stop: l.shouldStopPolling, lastGap: timeout / 2, parkedAt: time.Now()}
				c.change(l)
				idleSince := time.Now()
				found := l.busyPoll(idleSince)
				if want := c.wantPolled == c.eventAfter; found != want || poller.polled != c.wantPolled {
					t.Fatalf("polled for %d µs and found work: %v; want %d µs and %v", poller.polled, found, c.wantPolled, want)
				}

				l.now = time.Now()
				l.recordWait(idleSince, !found)
				*poller = scriptedPoller{eventAfter: 1}
				if again := l.busyPoll(time.Now()); again != found {
					t.Errorf("the next poll found work: %v, want %v", again, found)
				}
			})
		})
	}
}

// A loop that has polled must still be woken by sockets and by posts once it parks.
func TestRequestsAreServedWithBusyPolling(t *testing.T) {
	eachTransport(t, func(t *testing.T, h *house) {
		client := h.client()
		conn := receive(t, "the connection", h.conns)
		for range 5 {
			for range 100 {
				client.send("LEN abc\r\n")
				client.expect(":3\r\n")
			}
			waitFor(t, "the loop to park", conn.Loop().Asleep)
			onLoop(t, conn, func() bool { return true })
		}
	}, func(_ *house, o *Options) { o.BusyPoll = func(*Loop) time.Duration { return maxPollingSpan } })
}
