package session

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
)

func TestProxyHeaderClosesTheConnection(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	var log bytes.Buffer
	ts.onLoop(func() { ts.host.Log = slog.New(slog.NewTextHandler(&log, nil)) })
	for _, header := range []string{
		"PROXY TCP4 192.0.2.1 192.0.2.2 40000 6379\r\n",
		"PROXY TCP6 2001:db8::1 2001:db8::2 40000 6379\r\n",
		"PROXY UNKNOWN\r\n",
		"\r\n\r\n\x00\r\nQUIT\n\x21\x11\x00\x0c\xc0\x00\x02\x01\xc0\x00\x02\x02\x9c\x40\x18\xeb",
	} {
		c := ts.dial()
		c.Send(header + "SET k v\r\n")
		c.WantEnd()
	}
	c := ts.dial()
	c.Must("PROXY INFO", "-ERR unknown command 'PROXY', with args beginning with: 'INFO' \r\n")
	c.Must("EXISTS k", ":0\r\n")
	ts.onLoop(func() {
		if got := strings.Count(log.String(), "PROXY protocol"); got != 1 {
			t.Errorf("got %d warnings, want 1:\n%s", got, &log)
		}
	})
}
