package main

import (
	"errors"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"syscall"

	"github.com/larder-db/larder/server/config"
)

// redisPIDFile is the default PID file of a daemonized redis-server.
const redisPIDFile = "/var/run/redis.pid"

// pidFile is the path of the PID file, or "" for none.
type pidFile string

func pidFileOf(v *config.Values, background bool) pidFile {
	if v.PIDFile == "" && background {
		return redisPIDFile
	}
	return pidFile(v.PIDFile)
}

// write writes the process ID. A failure is only logged.
func (p pidFile) write(log *slog.Logger) {
	if p == "" {
		return
	}
	if err := os.WriteFile(string(p), []byte(strconv.Itoa(os.Getpid())+"\n"), 0o644); err != nil {
		log.Warn("cannot write the pid file", "error", err)
	}
}

// holder returns the process ID in the file, or 0.
func (p pidFile) holder() int {
	text, err := os.ReadFile(string(p))
	if err != nil {
		return 0
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		return 0
	}
	return max(pid, 0)
}

// isTaken reports whether the file names another running process. Until this server has started, that process probably
// owns the data directory or the port, so its entry must be preserved.
func (p pidFile) isTaken() bool {
	pid := p.holder()
	return pid != 0 && pid != os.Getpid() && !errors.Is(syscall.Kill(pid, 0), syscall.ESRCH)
}

// remove deletes the file if it still names this process.
func (p pidFile) remove() {
	if p != "" && p.holder() == os.Getpid() {
		_ = os.Remove(string(p)) // best effort
	}
}
