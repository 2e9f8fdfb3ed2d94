package client

import (
	"context"
	"strconv"
	"testing"

	"go.opentelemetry.io/otel"
)

// observedConn reports each command to a function, and replies with success.
type observedConn struct {
	conn
	observe func(command)
}

func (c observedConn) do(_ context.Context, commands []command, _ []answer) {
	for _, one := range commands {
		c.observe(one)
	}
}

// TestInvalidationDuringSendStaysPending queues a key again while its first deletion is in flight. That deletion may
// have been executed before the second invalidation, so another must follow.
func TestInvalidationDuringSendStaysPending(t *testing.T) {
	l := newLink(testTimeout, newTelemetry(Options{MeterProvider: otel.GetMeterProvider(), TracerProvider: otel.GetTracerProvider()}), nil)
	deletions := 0
	l.setState(&linkState{conn: observedConn{observe: func(command) {
		deletions++
		if deletions == 1 {
			l.unsent.add("key", false)
		}
	}}})
	l.unsent.add("key", false)
	for range 3 {
		if err := l.unsent.send(t.Context(), l); err != nil {
			t.Fatal(err)
		}
	}
	if pending := l.unsent.count.Load(); deletions != 2 || pending != 0 {
		t.Errorf("got %d deletions and %d pending keys, want 2 and 0", deletions, pending)
	}
}

func TestFullQueueUpdatesPendingKey(t *testing.T) {
	u := newPendingInvalidations()
	for i := range maxPendingInvalidations {
		u.add(strconv.Itoa(i), false)
	}
	before := u.keys["0"]
	u.add("0", false)
	u.add("new", false)
	if after := u.keys["0"]; after == before || len(u.keys) != maxPendingInvalidations {
		t.Errorf("got entry %v and %d keys, want a newer entry and %d keys", after, len(u.keys), maxPendingInvalidations)
	}
}
