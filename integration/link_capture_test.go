package integration

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// linkCapture records the bytes on the links between nodes.
type linkCapture struct {
	mu      sync.Mutex
	streams []*bytes.Buffer // one for each direction of each connection
}

// tap makes the other nodes reach a member through the capture. The member must not have been started.
func (c *linkCapture) tap(t *testing.T, s *nodes.Server) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s.Port, s.ClusterPort = nodes.LocalPort(t), nodes.LocalPort(t)
	s.Directives = append(s.Directives, "--cluster-announce-bus-port", strconv.Itoa(l.Addr().(*net.TCPAddr).Port))
	target := net.JoinHostPort(s.Host, strconv.Itoa(s.ClusterPort))
	t.Cleanup(func() { _ = l.Close() })
	go func() { // the connections end with the servers
		for {
			dialer, err := l.Accept()
			if err != nil {
				return
			}
			acceptor, err := net.Dial("tcp", target)
			if err != nil {
				_ = dialer.Close()
				continue
			}
			go c.copy(acceptor, dialer)
			go c.copy(dialer, acceptor)
		}
	}()
}

func (c *linkCapture) copy(to io.WriteCloser, from io.Reader) {
	defer to.Close()
	stream, chunk := new(bytes.Buffer), make([]byte, 32<<10)
	c.mu.Lock()
	c.streams = append(c.streams, stream)
	c.mu.Unlock()
	for {
		n, err := from.Read(chunk)
		c.mu.Lock()
		stream.Write(chunk[:n])
		c.mu.Unlock()
		if _, e := to.Write(chunk[:n]); err != nil || e != nil {
			return
		}
	}
}

// TestLinksRevealNothing captures joins, replication, forwarding, messages and changes of users, without any directive for TLS.
func TestLinksRevealNothing(t *testing.T) {
	long.Test(t, "starts a cluster")
	const key, value, password = "private-key", "private-value", "private-password"
	var capture linkCapture
	members := newMembers(t, larderProgram, 3, "--link-compression", "no")
	for _, m := range members {
		capture.tap(t, m)
	}
	formCluster(t, members)
	for _, m := range members {
		mustSet(t, m, key, value)
		wantValue(t, m, key, value)
		c := connect(t, m)
		c.want(t, ":0\r\n", "PUBLISH", key, value)
		c.want(t, "+OK\r\n", "ACL", "SETUSER", "app", "on", ">"+password)
	}
	connect(t, members[2]).want(t, "+OK\r\n", "CONFIG", "SET", "requirepass", password)

	capture.mu.Lock()
	defer capture.mu.Unlock()
	if len(capture.streams) < 2*len(members) {
		t.Fatalf("the capture has only %d streams", len(capture.streams))
	}
	for _, secret := range []string{key, value, password, fmt.Sprintf("%x", sha256.Sum256([]byte(password))), nodes.ClusterSecret} {
		for _, stream := range capture.streams {
			if bytes.Contains(stream.Bytes(), []byte(secret)) {
				t.Errorf("%q has crossed a link in the clear", secret)
			}
		}
	}
}
