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

// manager is the service manager that has started the server and wants to hear from it. It is systemd, at the socket that it
// names, or Upstart, for which the process stops itself once. The zero value is none.
type manager struct {
	socket   string        // systemd's, a path or an abstract name after @
	watchdog time.Duration // the silence after which systemd takes a running server for dead; 0: never
	upstart  bool
}

// running is what there is to say of a server that serves.
type running struct {
	moves    func() bool     // whether its work gets on
	stopping <-chan struct{} // closed when it begins to stop
}

const (
	// A start and a stop go on for as long as there is something to load or to write. systemd is told so each extendEvery, and
	// waits for extendBy more.
	extendEvery = 10 * time.Second
	extendBy    = 3 * extendEvery
	// sayWithin bounds how long a message may wait for systemd to take it.
	sayWithin = time.Second
)

// findManager finds the service manager that supervised means. The reason says why it is missing.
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
			return m, "Upstart is not there: UPSTART_JOB is not set"
		}
		m.upstart = true
	case config.SupervisedSystemd:
		if socket == "" {
			return m, "systemd is not there: NOTIFY_SOCKET is not set"
		}
		m.socket = socket
		us, err := strconv.ParseInt(getenv("WATCHDOG_USEC"), 10, 64)
		if pid := getenv("WATCHDOG_PID"); err == nil && us > 0 && (pid == "" || pid == strconv.Itoa(os.Getpid())) {
			m.watchdog = time.Duration(us) * time.Microsecond
		}
	}
	return m, ""
}

func (m manager) isThere() bool { return m != manager{} }

// name is what INFO calls the manager, "no" if there is none.
func (m manager) name() string {
	switch {
	case m.upstart:
		return "upstart"
	case m.isThere():
		return "systemd"
	}
	return "no"
}

// attend tells the manager how the server is: that it loads until something comes from ready, that it serves, and that it stops,
// until ended is closed.
func (m manager) attend(ready <-chan running, ended <-chan struct{}) {
	if !m.isThere() {
		return
	}
	extension := fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", extendBy.Microseconds())
	m.say("STATUS=Loading\n" + extension)
	tick := time.NewTicker(extendEvery)
	defer tick.Stop()
	pace := extendEvery
	if m.watchdog > 0 {
		pace = min(pace, max(m.watchdog/3, time.Millisecond))
	}
	server := running{moves: func() bool { return true }} // a start has a bound of its own
	alive := extension
	for {
		select {
		case server = <-ready:
			alive = "WATCHDOG=1"
			m.say("READY=1\nSTATUS=Ready to accept connections")
			m.halt()
			tick.Stop()
			if m.watchdog > 0 {
				tick.Reset(pace)
			}
		case <-server.stopping:
			server.stopping = nil
			alive = "WATCHDOG=1\n" + extension
			m.say("STOPPING=1\nSTATUS=Stopping\n" + extension)
			tick.Reset(pace)
		case <-tick.C:
			if server.moves() {
				m.say(alive)
			}
		case <-ended:
			select {
			case <-server.stopping: // nil once it has been said
				m.say("STOPPING=1\nSTATUS=Stopping")
			default:
			}
			return
		}
	}
}

// say sends systemd a message. One that is lost is no reason to do anything else.
func (m manager) say(message string) {
	if m.socket == "" {
		return
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: m.socket, Net: "unixgram"})
	if err != nil {
		return
	}
	defer conn.Close()
	if conn.SetWriteDeadline(time.Now().Add(sayWithin)) == nil {
		_, _ = conn.Write([]byte(message))
	}
}

// halt stops the process until Upstart, which takes that for its word that it is ready, has it go on.
func (m manager) halt() {
	if m.upstart {
		_ = syscall.Kill(os.Getpid(), syscall.SIGSTOP)
	}
}
