package server

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/internal/test/testcert"
)

// TestPipelineBeforeReading checks that a client can send far more than all socket buffers hold before it reads the first reply, as many
// libraries do: directly, over TLS and through a follower.
func TestPipelineBeforeReading(t *testing.T) {
	long.Costly(t, "needs pipelines that exceed the buffers of sockets")
	t.Parallel()
	ca, port := testcert.NewIdentity(t, "larder"), servertest.FreePort(t)
	ts := start(t, fmt.Sprintf("tls-port %d", port), "tls-auth-clients no", "tls-cert-file "+ca.CertFile, "tls-key-file "+ca.KeyFile)
	_, follower := startPair(t)
	overTLS, err := dialTLS(t, port, ca.Trust(t))
	if err != nil {
		t.Fatal(err)
	}
	key, value := strings.Repeat("k", 1000), strings.Repeat("v", 1000)
	const gets = 16_000
	for name, c := range map[string]*servertest.Client{"a socket": ts.dial(), "TLS": overTLS, "a follower": follower.dial()} {
		t.Run(name, func(t *testing.T) {
			c.T = t
			c.Do("SET", key, value)
			c.Send(strings.Repeat(servertest.Encode("GET", key), gets) + servertest.Line("PING"))
			want := servertest.Bulk(value)
			for range gets {
				c.Want(want)
			}
			c.Want("+PONG\r\n")
		})
	}
}

// TestUnreadRepliesAreBounded checks that a client that never reads is throttled at maxmemory-clients without affecting other clients,
// and is evicted after a timeout.
func TestUnreadRepliesAreBounded(t *testing.T) {
	t.Parallel()
	const bound = 32 << 20
	ts := start(t, "io-threads 1", "maxmemory-clients 32mb")
	ts.onLoop(func() { ts.host.ReadPatience = time.Hour })
	never, watching := ts.dial(), ts.dial()
	id, value := idOf(never), strings.Repeat("v", 100_000)
	never.Do("SET", "a", value)
	never.Send(strings.Repeat(servertest.Line("GET a"), 2000))
	unread := func() int {
		n, err := strconv.Atoi(clientField(t, watching, id, "omem"))
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	servertest.Eventually(t, "the client's replies fill its share", func() bool { return unread() > bound/2 })
	for range 3 {
		other := ts.dial()
		other.Send(strings.Repeat(servertest.Line("GET a"), 30))
		for range 30 {
			other.Want(servertest.Bulk(value))
		}
	}
	if used, err := strconv.Atoi(infoFields(watching.Do("INFO", "memory"))["used_memory"]); err != nil || used < bound/2 {
		t.Errorf("only %d bytes of memory are in use (%v)", used, err)
	}
	if n := unread(); n > bound || ts.host.Net.Unread() > bound+bound/4 {
		t.Errorf("one client has %d unread bytes, and all clients use %d", n, ts.host.Net.Unread())
	}
	for range 500 { // the server resumes once the client reads
		never.Want(servertest.Bulk(value))
	}
	servertest.Eventually(t, "the client's replies fill its share again", func() bool { return unread() > bound/2 })
	ts.onLoop(func() { ts.host.ReadPatience = time.Millisecond })
	servertest.Eventually(t, "the client is closed", func() bool { return watching.Do("CLIENT", "LIST", "ID", id) == "$0\r\n\r\n" })
	servertest.Eventually(t, "its memory is free", func() bool { return ts.host.Net.Unread() == 0 })
	if got := infoFields(watching.Do("INFO", "stats"))["evicted_clients"]; got != "1" {
		t.Errorf("%s clients evicted", got)
	}
}

// TestUnreadMessagesAreBounded checks that a subscriber or monitor that does not read is disconnected at maxmemory-clients, even if
// client-output-buffer-limit is off.
func TestUnreadMessagesAreBounded(t *testing.T) {
	long.Costly(t, "publishes many megabytes")
	t.Parallel()
	ts := start(t, "client-output-buffer-limit pubsub 0 0 0", "maxmemory-clients 8mb")
	for _, begin := range []string{"SUBSCRIBE news", "MONITOR"} {
		listener, p := ts.dial(), ts.dial()
		id := idOf(listener)
		listener.Do(strings.Fields(begin)...)
		text, sent := strings.Repeat("x", 10_000), 0
		for ; strings.Contains(p.Do("CLIENT", "LIST"), "id="+id+" "); sent += len(text) {
			if p.Do("PUBLISH", "news", text); sent > 64<<20 {
				t.Fatalf("%s: %d bytes were sent to a client that does not read", begin, sent)
			}
		}
		if sent < 4<<20 {
			t.Errorf("%s: closed after %d bytes", begin, sent)
		}
	}
}
