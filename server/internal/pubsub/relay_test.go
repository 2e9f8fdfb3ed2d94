package pubsub

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/internal/test/redistest"
)

// source is another node as the test plays it.
type source struct {
	t    *testing.T
	conn net.Conn
	in   *bufio.Reader
}

// hears wants the next command, words apart.
func (s *source) hears(want string) {
	s.t.Helper()
	var b bytes.Buffer
	if err := redistest.ReadReply(s.in, &b); err != nil {
		s.t.Fatalf("after %q: %v", b.String(), err)
	}
	if got := strings.Join(redistest.Elements(b.String()), " "); got != want {
		s.t.Fatalf("the source is told %q, want %q", got, want)
	}
}

func (s *source) says(raw string) {
	s.t.Helper()
	if _, err := io.WriteString(s.conn, raw); err != nil {
		s.t.Fatal(err)
	}
}

// startSource starts a relay with one source, whose connections come over the channel.
func startSource(t *testing.T, h *Hub) <-chan *source {
	t.Helper()
	conns := make(chan *source)
	r := h.StartRelay(RelayOptions{
		Sources: func() []string { return []string{"other"} }, Counts: true, Log: slog.New(slog.DiscardHandler),
		CatchUp: func(context.Context, string) { h.PublishOwn([]byte("logged"), []byte("missed")) },
		Dial: func(ctx context.Context, _ string) (net.Conn, error) {
			here, there := net.Pipe()
			if err := there.SetDeadline(time.Now().Add(time.Minute)); err != nil {
				return nil, err
			}
			select {
			case conns <- &source{t, there, bufio.NewReader(there)}:
				return here, nil
			case <-ctx.Done():
				return nil, errors.Join(ctx.Err(), here.Close(), there.Close())
			}
		},
	})
	t.Cleanup(r.Close)
	return conns
}

// TestRelay: a subscription counts as known once the source has answered. After the connection was lost, the source is told everything.
// Time is simulated, since the relay waits only a second for a source.
func TestRelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testRelay)
}

func testRelay(t *testing.T) {
	h := NewHub(1, 1<<20, func(int) {})
	x, c := h.Index(0), newClient()
	conns := startSource(t, h)
	for !h.HasSources() {
		time.Sleep(time.Millisecond)
	}
	select {
	case <-conns:
		t.Error("there is a connection without any subscription")
	case <-time.After(2 * relayPollInterval):
	}

	subscribe(t, x, c, Channel, "news")
	known := make(chan bool, 1)
	if !h.WhenKnown(func() { known <- true }) {
		t.Error("a source that has not answered knows")
	}
	s := <-conns
	s.hears("LARDER.HEAR channel news 1")
	s.says("+OK\r\n")
	<-known
	if h.WhenKnown(func() {}) {
		t.Error("a source that has answered does not know")
	}
	s.says(">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$2\r\nhi\r\n>3\r\n$7\r\nmessage\r\n$5\r\nother\r\n$1\r\nx\r\n")

	for _, bad := range []string{">3\r\n$-1\r\n", ">9\r\n", "-ERR unknown command\r\n", "\r\n", "$1\r\na\r\n", ">3\r\n$99999999999\r\n", ">3\r\n$1\r\na\r\n$1\r\na\r\n$1\r\na\r\n"} {
		s.says(bad)
		if _, err := s.in.ReadByte(); err == nil {
			t.Errorf("after %q the connection stays", bad)
		}
		s = <-conns
		s.hears("LARDER.HEAR channel news 1")
		s.says("+OK\r\n")
	}
	x.Hear()
	c.want(t, "*3 $7 message $4 news $2 hi ")
	x.Unsubscribe(&c.Subscriptions, Channel, []byte("news"))
	s.hears("LARDER.HEAR channel news")
}

// After a failure, new messages wait until the source has all subscriptions, and the missed messages have been delivered.
func TestMissedMessagesPrecedeNewOnes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := NewHub(1, 1<<20, func(int) {})
		x, c := h.Index(0), newClient()
		conns := startSource(t, h)
		subscribe(t, x, c, Channel, "logged")
		for i := range maxBatchCommands {
			subscribe(t, x, c, Channel, strconv.Itoa(i))
		}
		_ = (<-conns).conn.Close()
		s := <-conns
		go func() { _, _ = io.Copy(io.Discard, s.in) }() // ends with the connection
		synctest.Wait()

		s.says(strings.Repeat("+OK\r\n", maxBatchCommands) + ">3\r\n$7\r\nmessage\r\n$6\r\nlogged\r\n$3\r\nnew\r\n")
		synctest.Wait()
		x.Hear()
		c.want(t)
		s.says("+OK\r\n")
		synctest.Wait()
		x.Hear()
		c.want(t, "*3 $7 message $6 logged $6 missed ", "*3 $7 message $6 logged $3 new ")
	})
}

// TestSilentSourcesAreNotWaitedForForever: the source is connected and never answers.
func TestSilentSourcesAreNotWaitedForForever(t *testing.T) {
	t.Parallel()
	h := NewHub(1, 1<<20, func(int) {})
	x, c := h.Index(0), newClient()
	conns := startSource(t, h)
	for !h.HasSources() {
		time.Sleep(time.Millisecond)
	}
	subscribe(t, x, c, Channel, "news")
	s := <-conns
	go func() { _, _ = io.Copy(io.Discard, s.in) }() // ends with the connection
	known := make(chan bool, 1)
	if h.WhenKnown(func() { known <- true }) {
		<-known
	}
	subscribe(t, x, c, Channel, "more")
	if h.WhenKnown(func() {}) {
		t.Error("it is waited for once more")
	}
}

// TestOtherNodesCount: another node hears a message once, however many clients it has, and they count as it says.
func TestOtherNodesCount(t *testing.T) {
	t.Parallel()
	h := NewHub(1, 1<<20, func(int) {})
	x, c, n := h.Index(0), newClient(), newClient()
	subscribe(t, x, c, Channel, "news")
	for _, clients := range []uint32{5, 7, 7} {
		x.SubscribeNode(&n.Subscriptions, Channel, []byte("news"), clients)
	}
	x.SubscribeNode(&n.Subscriptions, Pattern, []byte("*"), 0)
	publish(t, h, Channel, "news", "hi", 8)
	publish(t, h, Channel, "else", "hi", 0)
	h.PublishHere([]byte("news"), []byte("local"), []byte("local"))
	h.publishRelayed(0, Channel, []byte("news"), []byte("news"), []byte("passed"))
	x.Hear()
	c.want(t, "*3 $7 message $4 news $2 hi ", "*3 $7 message $4 news $5 local ", "*3 $7 message $4 news $6 passed ")
	n.want(t, "*3 $7 message $4 news $2 hi ", "*4 $8 pmessage $1 * $4 news $2 hi ", "*4 $8 pmessage $1 * $4 else $2 hi ")
	if h.Count(Pattern) != 0 || h.Count(Channel) != 1 {
		t.Errorf("%d patterns and %d channels have clients", h.Count(Pattern), h.Count(Channel))
	}
}
