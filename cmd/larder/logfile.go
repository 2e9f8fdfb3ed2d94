package main

import (
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"runtime/debug"
	"time"

	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/config"
)

// logFile is the file that the log goes to, under its name. Once somebody has renamed or deleted the file, the next line goes
// to a new one. To look costs a microsecond a line; follow looks between lines, for what Go's runtime says of a crash.
type logFile struct {
	path string

	mu struct {
		lock.Leaf
		file *os.File
		info os.FileInfo // says which file it is
	}
}

func openLogFile(path string) (*logFile, error) {
	l := &logFile{path: path}
	if err := l.openLocked(); err != nil {
		return nil, fmt.Errorf("the log file cannot be opened: %w", err)
	}
	return l, nil
}

// openLocked opens the file that has the name now, or leaves all as it was. Go's runtime writes its report of a crash there too.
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
	if l.mu.file != nil {
		_ = l.mu.file.Close()
	}
	l.mu.file, l.mu.info = f, info
	_ = debug.SetCrashOutput(f, debug.CrashOptions{}) // standard error has it in any case
	return nil
}

// Write implements io.Writer.
func (l *logFile) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.findLocked()
	return l.mu.file.Write(b)
}

// findLocked opens the file anew if the name leads to another one, or to none.
func (l *logFile) findLocked() {
	if info, err := os.Stat(l.path); err != nil || !os.SameFile(info, l.mu.info) {
		_ = l.openLocked() // the old file is better than none
	}
}

// follow sees to it each second, until ended is closed, that the name leads to the file.
func (l *logFile) follow(ended <-chan struct{}) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			l.mu.Lock()
			l.findLocked()
			l.mu.Unlock()
		case <-ended:
			return
		}
	}
}

// openLog opens what logfile, log-format and loglevel say. The file is nil if the log goes to standard output.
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
