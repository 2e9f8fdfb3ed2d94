package main

import (
	"bytes"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/server/config"
)

func TestSyslog(t *testing.T) {
	dir, err := os.MkdirTemp("", "syslog") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	socket := filepath.Join(dir, "s")
	daemon, err := net.ListenPacket("unixgram", socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = daemon.Close() })
	var primary bytes.Buffer
	settings := config.Syslog{Enabled: true, Ident: "cache", Facility: 17}
	log := slog.New(withSyslog(slog.NewTextHandler(&primary, nil), settings, []string{filepath.Join(dir, "missing"), socket}, nil))

	want := regexp.MustCompile(`^<140>\w{3} [ \d]\d \d\d:\d\d:\d\d cache\[\d+\]: .*msg="disk is full" shard=3$`)
	buffer := make([]byte, 1024)
	for deadline := time.Now().Add(redistest.Timeout); ; { // a line is dropped if this process stalls for syslogTimeout
		log.Debug("below the level")
		log.With("shard", 3).Warn("disk is full")
		_ = daemon.SetReadDeadline(time.Now().Add(syslogRetry))
		if n, _, err := daemon.ReadFrom(buffer); err == nil {
			if !want.Match(buffer[:n]) {
				t.Errorf("got %q, want %v", buffer[:n], want)
			}
			break
		} else if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}

	const lines = 5000 // more than the socket holds: the daemon has stopped reading
	for range lines {
		log.Info("unread")
	}
	if got := strings.Count(primary.String(), "unread"); got != lines {
		t.Errorf("the ordinary log has %d lines, want %d", got, lines)
	}
}
