package main

import (
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"runtime/debug"
	"time"

	"github.com/larder-db/larder/server/config"
)

// logFile is a log writer that supports rotation: once the file is renamed or deleted, the next line goes to a new file
// at the same path. The check costs about a microsecond per line. watchRotation also checks between lines, so that the
// runtime's crash report goes to the current file.
type logFile struct {
	path string

	// busy guards the fields below. It is outside the lock order, because a goroutine may log while it holds any lock.
	busy chan struct{}
	file *os.File
	info os.FileInfo // identifies the open file
}

func openLogFile(path string) (*logFile, error) {
	l := &logFile{path: path, busy: make(chan struct{}, 1)}
	if err := l.openLocked(); err != nil {
		return nil, fmt.Errorf("cannot open the log file: %w", err)
	}
	return l, nil
}

// openLocked opens the file at l.path, and directs the runtime's crash report to it too. After an error the previous
// file stays open.
func (l *logFile) openLocked() error {
	f, err := os.OpenFile(l.path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		_ = f.Close()
		return err
	}
	if l.file != nil {
		_ = l.file.Close()
	}
	l.file, l.info = f, info
	_ = debug.SetCrashOutput(f, debug.CrashOptions{}) // the report also goes to standard error
	return nil
}

// Write implements io.Writer.
func (l *logFile) Write(b []byte) (int, error) {
	l.busy <- struct{}{}
	defer func() { <-l.busy }()
	l.reopenIfRotatedLocked()
	return l.file.Write(b)
}

// reopenIfRotatedLocked reopens the file if the path is missing or refers to a different file.
func (l *logFile) reopenIfRotatedLocked() {
	if info, err := os.Stat(l.path); err != nil || !os.SameFile(info, l.info) {
		_ = l.openLocked() // on failure, keep writing to the old file
	}
}

// watchRotation checks for rotation every second until ended is closed.
func (l *logFile) watchRotation(ended <-chan struct{}) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			l.busy <- struct{}{}
			l.reopenIfRotatedLocked()
			<-l.busy
		case <-ended:
			return
		}
	}
}

// openLog creates the logger that logfile, log-format and the syslog directives describe. The file is nil if the log
// goes to standard output.
func openLog(v *config.Values, level slog.Leveler) (*slog.Logger, *logFile, error) {
	var out io.Writer = os.Stdout
	var file *logFile
	if v.LogFile != "" {
		var err error
		if file, err = openLogFile(v.LogFile); err != nil {
			return nil, nil, err
		}
		out = file
	}
	o := &slog.HandlerOptions{Level: level}
	var handler slog.Handler = slog.NewTextHandler(out, o)
	if v.LogFormat == config.LogJSON {
		handler = slog.NewJSONHandler(out, o)
	}
	if v.Syslog.Enabled {
		handler = withSyslog(handler, v.Syslog, syslogSockets, o)
	}
	return slog.New(handler), file, nil
}

func slogLevel(l config.LogLevel) slog.Level {
	switch l {
	case config.LogDebug, config.LogVerbose:
		return slog.LevelDebug
	case config.LogWarning:
		return slog.LevelWarn
	case config.LogNothing:
		return slog.Level(math.MaxInt)
	}
	return slog.LevelInfo
}
