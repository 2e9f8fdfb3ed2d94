package transport

import (
	"bytes"
	"io"
	"runtime"
	"testing"
)

func oneLoop(_ *house, o *Options) { o.Loops = 1 }

func TestBlockedJobDoesNotBlockTheLoop(t *testing.T) {
	eachTransport(t, func(t *testing.T, h *house) {
		client := h.client()
		loop := receive(t, "the connection", h.conns).Loop()
		started, release, finished := make(chan struct{}, 2), make(chan struct{}), make(chan struct{}, 2)
		job := func() {
			started <- struct{}{}
			<-release
			finished <- struct{}{}
		}
		loop.Post(func() {
			loop.RunAfterTurn(job)
			loop.RunAfterTurn(job)
		})
		receive(t, "the first job", started)
		receive(t, "the second job", started)
		client.send("LEN abc\r\n")
		client.expect(":3\r\n")

		close(release)
		receive(t, "the end of the first job", finished)
		receive(t, "the end of the second job", finished)
		client.send("LEN abcd\r\n")
		client.expect(":4\r\n")
	}, oneLoop)
}

func TestJobRunsAfterItsTurnAndCanPost(t *testing.T) {
	eachTransport(t, func(t *testing.T, h *house) {
		client := h.client()
		conn := receive(t, "the connection", h.conns)
		events := make(chan string, 2)
		conn.Loop().Post(func() {
			conn.Loop().RunAfterTurn(func() {
				conn.Loop().Post(func() { conn.Write([]byte("+second\r\n")) })
				events <- "job"
			})
			conn.Write([]byte("+first\r\n"))
			events <- "turn"
		})
		client.expect("+first\r\n+second\r\n")
		if first := receive(t, "an event", events); first != "turn" {
			t.Errorf("the first event is the %s, want the turn", first)
		}
	})
}

func TestWriteNowKeepsTheOrder(t *testing.T) {
	eachTransport(t, func(t *testing.T, h *house) {
		client := h.client()
		conn := receive(t, "the connection", h.conns)
		var want []byte
		for i, size := range []int{100, 8 << 20, 100} { // the second exceeds the socket's buffer
			part := bytes.Repeat([]byte{'a' + byte(i)}, size)
			want = append(append(want, part...), '.')
			onLoop(t, conn, func() bool {
				conn.WriteNow(part)
				conn.WriteNow([]byte{'.'})
				clear(part) // the caller keeps its buffer
				return true
			})
		}
		got := make([]byte, len(want))
		if _, err := io.ReadFull(client.r, got); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the client did not receive the bytes in the order of the writes; error %v", err)
		}
	})
}

func TestBriefJobPrecedesTheFlush(t *testing.T) {
	eachTransport(t, func(t *testing.T, h *house) {
		client := h.client()
		conn := receive(t, "the connection", h.conns)
		loop := conn.Loop()
		loop.Post(func() {
			conn.Write([]byte("+first\r\n"))
			loop.RunInTurn(func() { loop.Post(func() { conn.Write([]byte("+second\r\n")) }) })
		})
		client.expect("+first\r\n+second\r\n")
	})
}

func TestBlockedBriefJobDoesNotHoldTheOutput(t *testing.T) {
	eachTransport(t, func(t *testing.T, h *house) {
		client, release := h.client(), make(chan struct{})
		defer close(release)
		conn := receive(t, "the connection", h.conns)
		conn.Loop().Post(func() {
			conn.Write([]byte("+first\r\n"))
			conn.Loop().RunInTurn(func() { <-release })
		})
		client.expect("+first\r\n")
		client.send("LEN abc\r\n")
		client.expect(":3\r\n")
	}, oneLoop)
}

func TestVisitorExcludesTheLoop(t *testing.T) {
	eachTransport(t, func(t *testing.T, h *house) {
		h.client()
		loop := receive(t, "the connection", h.conns).Loop()
		for range 100 {
			isVisited, seen := false, make(chan bool, 1)
			for !loop.Visit(func() {
				isVisited = true
				loop.Post(func() { seen <- isVisited })
				runtime.Gosched()
				isVisited = false
			}) {
				runtime.Gosched()
			}
			if receive(t, "the posted function", seen) {
				t.Fatal("the loop has run beside its visitor")
			}
		}
	})
}

func TestVisitorOvertakesNoPostedFunction(t *testing.T) {
	eachTransport(t, func(t *testing.T, h *house) {
		h.client()
		loop := receive(t, "the connection", h.conns).Loop()
		for range 100 {
			hasRun, seen := false, false
			loop.Post(func() { hasRun = true })
			for !loop.Visit(func() { seen = hasRun }) {
				runtime.Gosched()
			}
			if !seen {
				t.Fatal("the visitor has run before a function that was posted earlier")
			}
		}
	})
}

func TestLoopSurvivesThePanicOfItsVisitor(t *testing.T) {
	eachTransport(t, func(t *testing.T, h *house) {
		client := h.client()
		loop := receive(t, "the connection", h.conns).Loop()
		func() {
			defer func() { _ = recover() }()
			for !loop.Visit(func() { panic("in the visitor") }) {
				runtime.Gosched()
			}
		}()
		client.send("LEN abc\r\n")
		client.expect(":3\r\n")
	})
}
