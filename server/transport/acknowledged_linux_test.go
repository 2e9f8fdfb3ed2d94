package transport

import (
	"crypto/tls"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestIncompleteRecordsAreUnreadable(t *testing.T) {
	const overhead = minRecordOverhead + 1 // as in TLS 1.3
	for missing, want := range map[uint64]uint64{
		0: 0, 1: 300, 300 + overhead: 300, 301 + overhead: 500, 600 + 3*overhead: 600,
		1000: 1000 + maxRecordPlaintext,
	} {
		var r sealedRecords
		for _, plaintext := range []int{100, 200, 300} {
			r.add(plaintext + overhead)
			r.endGroup(plaintext)
		}
		if got := r.unreadable(missing); got != want {
			t.Errorf("without the last %d bytes, %d are unreadable, want %d", missing, got, want)
		}
	}
}

// frozenConn stops reading at the bytes that its kernel has received, if limit is set.
type frozenConn struct {
	net.Conn
	limit *io.LimitedReader
}

func (c *frozenConn) Read(p []byte) (int, error) {
	if c.limit != nil {
		return c.limit.Read(p)
	}
	return c.Conn.Read(p)
}

// writeMarked writes output for which an acknowledgement is expected, and returns the offset of its end.
func writeMarked(t *testing.T, conn *Conn, output string) uint64 {
	return onLoop(t, conn, func() uint64 {
		conn.Write([]byte(output))
		return conn.ExpectAck()
	})
}

// The peer's window closes within a record.
func TestAcknowledgedTLSOutputIsReadable(t *testing.T) {
	for _, kind := range []string{"tls", "portable-tls"} {
		t.Run(kind, func(t *testing.T) {
			h := newHouse(t, kind)
			tcp, err := net.Dial("tcp", h.addr.String())
			if err != nil {
				t.Fatal(err)
			}
			defer tcp.Close()
			raw := &frozenConn{Conn: tcp}
			client := tls.Client(raw, &tls.Config{InsecureSkipVerify: true})
			if err := client.Handshake(); err != nil {
				t.Fatal(err)
			}
			conn := receive(t, "the connection", h.conns)
			for range 4 {
				writeMarked(t, conn, strings.Repeat("x", 250_000))
			}
			var acknowledged uint64
			waitFor(t, "the peer's window to close", func() bool {
				acknowledged = onLoop(t, conn, conn.Acknowledged)
				info, err := unix.GetsockoptTCPInfo(conn.sysfd, unix.IPPROTO_TCP, unix.TCP_INFO)
				return err == nil && info.Backoff > 0
			})
			raw.limit = &io.LimitedReader{R: tcp, N: int64(unreadInKernel(descriptor(tcp)))}
			readable, _ := io.Copy(io.Discard, client) // it ends within a record
			if acknowledged > uint64(readable) || kind == "tls" && acknowledged+maxRecordPlaintext < uint64(readable) {
				t.Errorf("%d bytes count as acknowledged, and %d are readable", acknowledged, readable)
			}
		})
	}
}

// skipKeepAlivePeriod shortens the period, and reports whether the connection is then closed.
func skipKeepAlivePeriod(t *testing.T, h *house, conn *Conn) bool {
	h.server.SetKeepAlive(time.Millisecond)
	return onLoop(t, conn, func() bool {
		conn.Acknowledged()
		return conn.Closing()
	})
}

func TestVanishedPeerIsClosed(t *testing.T) {
	h := newHouse(t, "epoll")
	c := h.client()
	conn := receive(t, "the connection", h.conns)
	dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	if err := unix.SetsockoptSockFprog(descriptor(c.Conn), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll); err != nil {
		t.Skipf("cannot filter the client's packets: %v", err)
	}
	writeMarked(t, conn, "job")
	waitFor(t, "the connection to close", func() bool { return skipKeepAlivePeriod(t, h, conn) })
	if err := receive(t, "the reason", h.reasons); err != errUnresponsive {
		t.Errorf("got the reason %v, want %v", err, errUnresponsive)
	}
}

func TestPeerWithAFullWindowIsSpared(t *testing.T) {
	h := newHouse(t, "epoll")
	h.client()
	conn := receive(t, "the connection", h.conns)
	writeMarked(t, conn, strings.Repeat("x", 1<<20))
	waitFor(t, "repeated probes of the window", func() bool {
		if skipKeepAlivePeriod(t, h, conn) {
			t.Fatal("the connection was closed")
		}
		info, err := unix.GetsockoptTCPInfo(conn.sysfd, unix.IPPROTO_TCP, unix.TCP_INFO)
		return err == nil && info.Backoff >= 2
	})
}

func TestAcknowledgementsAreInferredFromInput(t *testing.T) {
	h := newHouse(t, "epoll")
	c := h.client()
	conn := receive(t, "the connection", h.conns)
	onLoop(t, conn, func() bool { h.server.infersAcks = true; return true })
	wantAcknowledged := func(when string, want uint64) {
		t.Helper()
		if got := onLoop(t, conn, conn.Acknowledged); got != want {
			t.Errorf("%s, %d bytes count as acknowledged, want %d", when, got, want)
		}
	}
	first := writeMarked(t, conn, "first")
	c.expect("first")
	wantAcknowledged("without input", 0)
	c.send("PAUSE\r\n")
	c.expect("+OK\r\n")
	wantAcknowledged("after the next command", first)

	c.send("PING\r\n")
	waitFor(t, "the input", func() bool { return onLoop(t, conn, conn.HasInput) })
	writeMarked(t, conn, "second")
	c.expect("second")
	onLoop(t, conn, func() bool {
		conn.User.(*session).before = conn.Close
		conn.ResumeReading()
		return true
	})
	receive(t, "the end", h.reasons)
	wantAcknowledged("after a command that preceded the reply", first)
}
