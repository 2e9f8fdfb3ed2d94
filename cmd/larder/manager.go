package main

import (
	"fmt"
	"net"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/larder-db/larder/server/config"
)

// manager is the service manager that started the server and expects notifications: systemd through its socket, or
// Upstart through a SIGSTOP. The zero value means none.
type manager struct {
	socket   string        // systemd's socket: a path, or an abstract name starting with @
	watchdog time.Duration // systemd's watchdog timeout; 0 if disabled
	upstart  bool
}

// serverState exposes a started server to manager.run.
type serverState struct {
	progressing func() bool     // reports whether the server is making progress
	stopping    <-chan struct{} // closed when the server begins to stop
}

const (
	// Startup and shutdown take as long as there is data to load or write. Every extendEvery, systemd is asked to
	// extend its timeout by extendBy.
	extendEvery = 10 * time.Second
	extendBy    = 3 * extendEvery
	// notifyTimeout is the write timeout of a message to systemd.
	notifyTimeout = time.Second
)

// findManager returns the service manager that the supervised directive selects. If that manager is not present, reason
// explains why.
func findManager(asked config.Supervisor, getenv func(string) string) (m manager, reason string) {
	socket, job := getenv("NOTIFY_SOCKET"), getenv("UPSTART_JOB")
	if asked == config.SupervisedAuto {
		switch {
		case job != "":
			asked = config.SupervisedUpstart
		case socket != "":
			asked = config.SupervisedSystemd
		}
	}
	switch asked {
	case config.SupervisedUpstart:
		if job == "" {
			return m, "Upstart not detected: UPSTART_JOB is not set"
		}
		m.upstart = true
	case config.SupervisedSystemd:
		if socket == "" {
			return m, "systemd not detected: NOTIFY_SOCKET is not set"
		}
		m.socket = socket
		us, err := strconv.ParseInt(getenv("WATCHDOG_USEC"), 10, 64)
		if pid := getenv("WATCHDOG_PID"); err == nil && us > 0 && (pid == "" || pid == strconv.Itoa(os.Getpid())) {
			m.watchdog = time.Duration(us) * time.Microsecond
		}
	}
	return m, ""
}

func (m manager) isPresent() bool { return m != manager{} }

// name returns the manager's name in INFO, which is "no" if there is none.
func (m manager) name() string {
	switch {
	case m.upstart:
		return "upstart"
	case m.isPresent():
		return "systemd"
	}
	return "no"
}

// run notifies the manager of the server's state until ended is closed: loading until it receives from ready, then
// ready, then stopping. It also sends watchdog keepalives while the server makes progress.
func (m manager) run(ready <-chan serverState, ended <-chan struct{}) {
	if !m.isPresent() {
		return
	}
	extension := fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", extendBy.Microseconds())
	m.notify("STATUS=Loading\n" + extension)
	tick := time.NewTicker(extendEvery)
	defer tick.Stop()
	pace := extendEvery
	if m.watchdog > 0 {
		pace = min(pace, max(m.watchdog/3, time.Millisecond))
	}
	server := serverState{progressing: func() bool { return true }} // startup has its own timeout
	alive := extension
	for {
		select {
		case server = <-ready:
			alive = "WATCHDOG=1"
			m.notify("READY=1\nSTATUS=Ready to accept connections")
			m.signalUpstart()
			tick.Stop()
			if m.watchdog > 0 {
				tick.Reset(pace)
			}
		case <-server.stopping:
			server.stopping = nil
			alive = "WATCHDOG=1\n" + extension
			m.notify("STOPPING=1\nSTATUS=Stopping\n" + extension)
			tick.Reset(pace)
		case <-tick.C:
			if server.progressing() {
				m.notify(alive)
			}
		case <-ended:
			select {
			case <-server.stopping: // nil if STOPPING has been sent
				m.notify("STOPPING=1\nSTATUS=Stopping")
			default:
			}
			return
		}
	}
}

// notify sends a message to systemd. Errors are ignored.
func (m manager) notify(message string) {
	if m.socket == "" {
		return
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: m.socket, Net: "unixgram"})
	if err != nil {
		return
	}
	defer conn.Close()
	if conn.SetWriteDeadline(time.Now().Add(notifyTimeout)) == nil {
		_, _ = conn.Write([]byte(message))
	}
}

// signalUpstart stops the process with SIGSTOP. Upstart takes that as the readiness signal, and resumes the process.
func (m manager) signalUpstart() {
	if m.upstart {
		_ = syscall.Kill(os.Getpid(), syscall.SIGSTOP)
	}
}
