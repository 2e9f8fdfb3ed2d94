package transport

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestTrafficIsCounted(t *testing.T) {
	const value = 4 << 20
	eachTransport(t, func(t *testing.T, h *house) {
		c := h.client()
		c.send("PING\r\n")
		c.expect("*1\r\n$4\r\nPING\r\n")
		conn := receive(t, "the connection", h.conns)
		counted := func() Traffic { return onLoop(t, conn, conn.Loop().Traffic) }
		// A goroutine that writes counts the bytes, then the piece, and only then takes them off what is buffered.
		flushed := func() bool { return onLoop(t, conn, conn.OutputBuffered) == 0 }
		waitFor(t, "the reply to be counted", flushed)
		if got := counted(); got.In != 6 || got.Out != 14 || got.Reads != 1 || got.Writes != 1 ||
			got.Turns == 0 || got.Busy <= 0 || got.LargestIn != 0 || got.LargestOut != 0 {
			t.Errorf("after a PING: %+v", got)
		}
		c.send("*2\r\n$3\r\nLEN\r\n$1000\r\n" + strings.Repeat("x", 600))
		waitFor(t, "half a command to be seen", func() bool { return counted().LargestIn >= 600 })
		c.send(strings.Repeat("x", 400) + "\r\n")
		c.expect(":1000\r\n")
		c.send(fmt.Sprintf("BIG %d\r\n", value))
		waitFor(t, "a reply that is not read to be seen", func() bool { return counted().LargestOut > 0 })
		c.expect(fmt.Sprintf("$%d\r\n%s\r\n", value, strings.Repeat("x", value)))
		waitFor(t, "all to be counted", func() bool { return flushed() && counted().Out == 14+7+10+value+2 })
		onLoop(t, conn, func() bool { conn.Loop().ResetTraffic(); return true })
		if got := counted(); got.In+got.Out+got.Reads+got.Writes != 0 || got.LargestIn+got.LargestOut != 0 {
			t.Errorf("after a reset: %+v", got)
		}
	})
}

func TestRecentMax(t *testing.T) {
	var r recentMax
	at := time.Unix(1000, 0)
	for i, n := range []int{5, 3, 9, 1} {
		r.record(at.Add(time.Duration(i)*time.Second), n)
	}
	r.record(at.Add(2*time.Second), 7)
	for after, want := range map[int]int{3: 9, 9: 9, 10: 1, 11: 0, 100: 0} {
		if got := r.peakAt(at.Add(time.Duration(after) * time.Second)); got != want {
			t.Errorf("after %d s: %d, want %d", after, got, want)
		}
	}
}
