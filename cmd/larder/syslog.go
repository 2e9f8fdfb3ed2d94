package main

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/config"
)

// syslogSockets are the paths at which Linux and macOS have their syslog daemon.
var syslogSockets = []string{"/dev/log", "/var/run/syslog"}

const (
	// syslogTimeout bounds the wait for the daemon. The standard library's log/syslog has no timeout, so a stuck daemon would
	// stop the server.
	syslogTimeout = 50 * time.Millisecond
	// syslogRetry is how long messages are dropped after the daemon could not be reached.
	syslogRetry = time.Second
)

// syslogSink sends log lines to the local syslog daemon as RFC 3164 datagrams.
type syslogSink struct {
	settings config.Syslog
	sockets  []string

	mu struct {
		lock.Leaf
		conn    net.Conn // nil while disconnected
		retryAt time.Time
	}
}

// send transmits one line. It drops the line if the daemon is unreachable or busy: the ordinary log has it too.
func (s *syslogSink) send(severity int, line []byte) {
	now := time.Now()
	message := fmt.Appendf(nil, "<%d>%s %s[%d]: %s", s.settings.Facility<<3|severity, now.Format(time.Stamp), s.settings.Ident, os.Getpid(), bytes.TrimSpace(line))
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Before(s.mu.retryAt) {
		return
	}
	for range 2 { // the first attempt fails after a restart of the daemon
		if s.mu.conn == nil && !s.connectLocked() {
			break
		}
		_ = s.mu.conn.SetWriteDeadline(now.Add(syslogTimeout)) // Write fails too if this does
		if _, err := s.mu.conn.Write(message); err == nil {
			return
		}
		_ = s.mu.conn.Close()
		s.mu.conn = nil
	}
	s.mu.retryAt = now.Add(syslogRetry)
}

func (s *syslogSink) connectLocked() bool {
	for _, path := range s.sockets {
		if conn, err := net.DialTimeout("unixgram", path, syslogTimeout); err == nil {
			s.mu.conn = conn
			return true
		}
	}
	return false
}

// syslogWriter is an io.Writer for the lines of one severity.
type syslogWriter struct {
	sink     *syslogSink
	severity int
}

func (w syslogWriter) Write(line []byte) (int, error) {
	w.sink.send(w.severity, line)
	return len(line), nil
}

// levelBand restricts a handler to the levels from low up to, but not including, high.
type levelBand struct {
	slog.Handler
	low, high slog.Level
}

func (b levelBand) Enabled(ctx context.Context, l slog.Level) bool {
	return b.low <= l && l < b.high && b.Handler.Enabled(ctx, l)
}

func (b levelBand) WithAttrs(attrs []slog.Attr) slog.Handler {
	return levelBand{b.Handler.WithAttrs(attrs), b.low, b.high}
}

func (b levelBand) WithGroup(name string) slog.Handler {
	return levelBand{b.Handler.WithGroup(name), b.low, b.high}
}

// withSyslog returns a handler that passes each record to primary and to the syslog daemon at one of the sockets.
func withSyslog(primary slog.Handler, settings config.Syslog, sockets []string, o *slog.HandlerOptions) slog.Handler {
	sink := &syslogSink{settings: settings, sockets: sockets}
	band := func(low, high slog.Level, severity int) slog.Handler {
		return levelBand{slog.NewTextHandler(syslogWriter{sink, severity}, o), low, high}
	}
	const debug, notice, warning, failure = 7, 5, 4, 3 // severities of RFC 3164
	return slog.NewMultiHandler(primary,
		band(slog.LevelDebug, slog.LevelInfo, debug), band(slog.LevelInfo, slog.LevelWarn, notice),
		band(slog.LevelWarn, slog.LevelError, warning), band(slog.LevelError, slog.LevelError+4, failure))
}
