package server

import (
	"crypto/tls"
	"fmt"
	"net"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/internal/test/testcert"
	"github.com/larder-db/larder/server/transport"
)

// jobWaits are the ways to wait for a job. If no client has taken the job of push, check returns want.
var jobWaits = []struct{ prepare, wait, push, check, want string }{
	{"PING", "BLPOP jobs 0", "RPUSH jobs 1", "LLEN jobs", ":1\r\n"},
	{"PING", "BLMOVE jobs done LEFT LEFT 0", "RPUSH jobs 1", "LLEN jobs", ":1\r\n"},
	{"PING", "BLMPOP 0 1 jobs LEFT", "RPUSH jobs 1", "LLEN jobs", ":1\r\n"},
	{"PING", "BZPOPMIN jobs 0", "ZADD jobs 1 a", "ZCARD jobs", ":1\r\n"},
	{"XGROUP CREATE jobs g $ MKSTREAM", "XREADGROUP GROUP g w BLOCK 0 STREAMS jobs >", "XADD jobs 1-1 a b", "XPENDING jobs g", "*4\r\n:0\r\n$-1\r\n$-1\r\n*-1\r\n"},
}

// workerPorts are a plain and a TLS port.
type workerPorts struct {
	directives    []string
	plain, secure int
	trust         *tls.Config
}

func newWorkerPorts(t *testing.T) workerPorts {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux detects a close behind unread input")
	}
	id := testcert.NewIdentity(t, "server")
	p := workerPorts{plain: servertest.FreePort(t), secure: servertest.FreePort(t), trust: id.Trust(t)}
	p.directives = []string{fmt.Sprint("port ", p.plain), "admin-port -1", fmt.Sprint("tls-port ", p.secure), "tls-auth-clients no",
		"tls-cert-file " + id.CertFile, "tls-key-file " + id.KeyFile}
	return p
}

// dial returns a client, and its socket.
func (p workerPorts) dial(t *testing.T, secure bool) (*servertest.Client, *net.TCPConn) {
	if secure {
		c, err := dialTLS(t, p.secure, p.trust)
		if err != nil {
			t.Fatal(err)
		}
		return c, c.Conn.(*tls.Conn).NetConn().(*net.TCPConn)
	}
	socket, err := net.DialTCP("tcp", nil, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: p.plain})
	if err != nil {
		t.Fatal(err)
	}
	return servertest.NewClient(t, socket), socket
}

// Every way to close ends every way to wait: with and without TLS, direct and forwarded, and behind pipelined commands.
func TestClosedWorkersTakeNoJobs(t *testing.T) {
	t.Parallel()
	closings := map[string]func(net.Conn, *net.TCPConn) error{
		"close":             func(c net.Conn, _ *net.TCPConn) error { return c.Close() },
		"half-close":        func(c net.Conn, _ *net.TCPConn) error { return c.(interface{ CloseWrite() error }).CloseWrite() }, // with TLS, only the alert
		"close socket":      func(_ net.Conn, s *net.TCPConn) error { return s.Close() },
		"half-close socket": func(_ net.Conn, s *net.TCPConn) error { return s.CloseWrite() },
		"reset":             func(_ net.Conn, s *net.TCPConn) error { defer s.Close(); return s.SetLinger(0) },
	}
	for _, forwarded := range []bool{false, true} {
		ports := newWorkerPorts(t)
		var leader *testServer
		if forwarded {
			leader, _ = startPair(t, ports.directives...)
		} else {
			leader = start(t, ports.directives...)
		}
		producer := leader.dial()
		for _, w := range long.Shrink(jobWaits, jobWaits[:1]) {
			for name, closeWorker := range closings {
				producer.Do("DEL", "jobs")
				producer.Do(strings.Fields(w.prepare)...)
				for _, secure := range []bool{false, true} {
					for _, pipelined := range []int{0, 100} {
						t.Logf("%s, %s: forwarded %t, TLS %t, %d more commands", w.wait, name, forwarded, secure, pipelined)
						worker, socket := ports.dial(t, secure)
						worker.Send(servertest.Line(w.wait))
						leader.waitsFor("keys", 1)
						worker.Send(strings.Repeat(servertest.Line("PING"), pipelined))
						if err := closeWorker(worker.Conn, socket); err != nil {
							t.Fatal(err)
						}
						leader.waitsFor("keys", 0)
					}
				}
				producer.Do(strings.Fields(w.push)...)
				producer.Must(w.check, w.want)
			}
		}
	}
}

// A job arrives before the worker's busy loop has decrypted its last record. The worker gets the job unless that is its closing alert.
func TestJobArrivesBeforeARecordIsDecrypted(t *testing.T) {
	t.Parallel()
	ports := newWorkerPorts(t)
	ts := start(t, append(ports.directives, "io-threads 2")...)
	producer := ts.dial()
	busy := ts.host.Net.Loops()[1]   // new connections go to the least loaded loop
	for _, w := range jobWaits[:4] { // a stream is read again from the loop
		for _, closes := range []bool{false, true} {
			producer.Do("DEL", "jobs")
			worker, _ := ports.dial(t, true)
			worker.Send(servertest.Line(w.wait))
			ts.waitsFor("keys", 1)
			release := holdLoop(t, busy)
			if !closes {
				worker.Send(servertest.Line("PING"))
			} else if err := worker.Conn.(*tls.Conn).CloseWrite(); err != nil {
				t.Fatal(err)
			}
			producer.Do(strings.Fields(w.push)...)
			release()
			ts.waitsFor("keys", 0)
			if kept := producer.Do(strings.Fields(w.check)...) == w.want; kept != closes {
				t.Errorf("%s: the job was kept: %t, want %t", w.wait, kept, closes)
			}
			_ = worker.Close()
			servertest.Eventually(t, "the worker's connection is closed", func() bool { return ts.host.Net.Connections() == 1 })
			awaitUnconfirmed(t, producer, func(pops float64) bool { return pops == 0 }) // an unread job may return, and must precede DEL
		}
	}
}

// holdLoop blocks an event loop until release is called or the test ends.
func holdLoop(t *testing.T, l *transport.Loop) (release func()) {
	held, released := make(chan struct{}), make(chan struct{})
	l.Post(func() { close(held); <-released })
	<-held
	release = sync.OnceFunc(func() { close(released) })
	t.Cleanup(release)
	return release
}
