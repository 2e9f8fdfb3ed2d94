package server

import (
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// TestAuthentication checks that with requirepass, commands get NOAUTH until AUTH or HELLO AUTH succeeds, and again after RESET.
func TestAuthentication(t *testing.T) {
	t.Parallel()
	ts := start(t, "requirepass secret")
	c := ts.dial()
	const noAuth = "-NOAUTH Authentication required.\r\n"
	for _, x := range []struct{ command, want string }{
		{"PING", noAuth},
		{"GET a", noAuth},
		{"CLIENT LIST", noAuth},
		{"GET", "-ERR wrong number of arguments for 'get' command\r\n"},
		{"AUTH wrong", "-WRONGPASS invalid username-password pair or user is disabled.\r\n"},
		{"AUTH default wrong", "-WRONGPASS invalid username-password pair or user is disabled.\r\n"},
		{"SET a 1", noAuth},
		{"AUTH secret", "+OK\r\n"},
		{"SET a 1", "+OK\r\n"},
		{"RESET", "+RESET\r\n"},
		{"GET a", noAuth},
		{"AUTH default secret", "+OK\r\n"},
		{"GET a", servertest.Bulk("1")},
	} {
		c.Must(x.command, x.want)
	}
	if got := ts.dial().Do("HELLO", "3"); !strings.HasPrefix(got, "-NOAUTH HELLO must be called") {
		t.Errorf("got %q", got)
	}
	if got := ts.dial().Do("HELLO", "3", "AUTH", "default", "secret"); !strings.HasPrefix(got, "%7\r\n") {
		t.Errorf("got %q", got)
	}
}

// TestPasswordChangesAtRunTime checks that changing requirepass keeps existing logins and applies to new ones, and that removing it
// admits unauthenticated connections.
func TestPasswordChangesAtRunTime(t *testing.T) {
	t.Parallel()
	ts := start(t)
	before := ts.dial()
	before.Must("CONFIG SET requirepass secret", "+OK\r\n")
	before.Must("PING", "+PONG\r\n") // an existing login stays valid
	after := ts.dial()
	after.Must("PING", "-NOAUTH Authentication required.\r\n")
	before.Must("CONFIG SET requirepass new", "+OK\r\n")
	after.Must("AUTH secret", "-WRONGPASS invalid username-password pair or user is disabled.\r\n")
	before.Do("CONFIG", "SET", "requirepass", "")
	after.Must("PING", "+PONG\r\n")
	after.Do("SET", "a", strings.Repeat("x", 64<<10)) // more than an unauthenticated client may send
	after.Must("STRLEN a", ":65536\r\n")
}

// TestProtectedMode checks that protected mode rejects connections to a non-loopback address until it is switched off.
func TestProtectedMode(t *testing.T) {
	t.Parallel()
	var outside net.IP
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range addrs {
		if n, ok := a.(*net.IPNet); ok && !n.IP.IsLoopback() && n.IP.To4() != nil {
			outside = n.IP
		}
	}
	if outside == nil {
		t.Skip("this machine has no address but loopback ones")
	}
	port := servertest.FreePort(t)
	ts := start(t, fmt.Sprintf("port %d", port), "bind *")
	dial := func(ip net.IP) *servertest.Client {
		conn, err := net.Dial("tcp", net.JoinHostPort(ip.String(), strconv.Itoa(port)))
		if err != nil {
			t.Fatal(err)
		}
		return servertest.NewClient(t, conn)
	}
	c := dial(outside)
	c.Want(protectedModeReply)
	c.WantEnd()
	local := dial(net.IPv4(127, 0, 0, 1))
	local.Must("CONFIG SET protected-mode no", "+OK\r\n")
	dial(outside).Must("PING", "+PONG\r\n")
	ts.dial().Must("PING", "+PONG\r\n")
}
