package integration

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// Debian and conda-forge have neither StackExchange.Redis nor Jedis. These models send the commands of the two libraries,
// and draw the same conclusions from the replies.

// rawConn is a connection that sends nothing but the given commands.
type rawConn struct {
	net.Conn
	in *bufio.Reader
}

// dialRaw connects and sends a handshake as one pipeline. It returns all replies, which may be errors, as one text.
func dialRaw(addr string, handshake ...string) (c *rawConn, replies string, err error) {
	conn, err := net.DialTimeout("tcp", addr, waitTimeout)
	if err != nil {
		return nil, "", err
	}
	c = &rawConn{conn, bufio.NewReader(conn)}
	_, err = c.Write([]byte(redistest.Pipeline(strings.Join(handshake, "\n"))))
	for i := 0; i < len(handshake) && err == nil; i++ {
		var reply string
		reply, err = c.read(waitTimeout)
		replies += reply
	}
	if err != nil {
		return nil, "", errors.Join(err, c.Close())
	}
	return c, replies, nil
}

// read returns the next reply. A timeout of 0 means none.
func (c *rawConn) read(timeout time.Duration) (string, error) {
	var deadline time.Time
	if timeout > 0 {
		deadline = time.Now().Add(timeout)
	}
	var reply bytes.Buffer
	err := errors.Join(c.SetReadDeadline(deadline), redistest.ReadReply(c.in, &reply))
	return reply.String(), err
}

// do sends a command, and returns the strings in its reply.
func (c *rawConn) do(args ...string) ([]string, error) {
	if _, err := c.Write([]byte(redistest.Encode(args...))); err != nil {
		return nil, err
	}
	reply, err := c.read(waitTimeout)
	if err == nil && reply[0] == '-' {
		err = errors.New(strings.TrimSpace(reply[1:]))
	}
	return stringsOf(reply), err
}

// stringsOf returns the simple and bulk strings of a reply, none of which may span lines.
func stringsOf(reply string) (list []string) {
	for line := range strings.Lines(reply) {
		if line[0] != '*' && line[0] != '$' {
			list = append(list, strings.TrimSpace(line))
		}
	}
	return list
}

// newReconnectingClient returns a kvClient that calls connect at first, and after each error.
func newReconnectingClient(t *testing.T, name string, connect func() (*rawConn, error)) kvClient {
	var c *rawConn
	t.Cleanup(func() {
		if c != nil {
			_ = c.Close()
		}
	})
	return newDriverClient(name, func(words ...string) (_ string, err error) {
		if c == nil {
			if c, err = connect(); err != nil {
				time.Sleep(10 * time.Millisecond)
				return "", err
			}
		}
		reply, err := c.do(words...)
		if err != nil {
			_ = c.Close()
			c = nil
		}
		return strings.Join(reply, " "), err
	})
}

// dotnetConnect opens a data connection as StackExchange.Redis does, which writes only to a standalone master.
func dotnetConnect(addr string) (*rawConn, error) {
	c, replies, err := dialRaw(addr, "CLIENT SETNAME app", "CLIENT SETINFO lib-name SE.Redis", "CLIENT SETINFO lib-ver 2.8.0", "CLIENT ID",
		"CONFIG GET replica-read-only", "CONFIG GET databases", "SENTINEL MASTERS", "INFO replication", "INFO server", "CLUSTER NODES", "ECHO tracer")
	switch {
	case err != nil:
		return nil, err
	case !strings.Contains(replies, "\nredis_mode:standalone\r") || !strings.HasSuffix(replies, redistest.Bulk("tracer")):
		err = fmt.Errorf("%w: the handshake returned %q", errWrongReply, replies)
	case !strings.Contains(replies, "\nrole:master\r"):
		err = errNotMaster
	default:
		return c, nil
	}
	return nil, errors.Join(err, c.Close())
}

var errNotMaster = errors.New("the node is not a master")

// dotnetDiscover finds the master as StackExchange.Redis does with serviceName, which accepts only true Sentinels.
func dotnetDiscover(sentinel string) (master string, err error) {
	c, replies, err := dialRaw(sentinel, "SENTINEL MASTERS", "INFO replication", "INFO server", "PING")
	if err != nil {
		return "", err
	}
	defer c.Close()
	if !strings.Contains(replies, "\nredis_mode:sentinel\r") || !strings.HasSuffix(replies, "+PONG\r\n") {
		return "", fmt.Errorf("%w: the Sentinel's handshake returned %q", errWrongReply, replies)
	}
	for _, query := range []string{"SENTINELS", "REPLICAS"} {
		if _, err := c.do("SENTINEL", query, "mymaster"); err != nil {
			return "", err
		}
	}
	address, err := c.do("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
	return strings.Join(address, ":"), err
}

func dotnetWithSentinels(t *testing.T, sentinels []string) kvClient {
	next := 0
	return newReconnectingClient(t, "dotnet-sentinel", func() (*rawConn, error) {
		next++
		master, err := dotnetDiscover(sentinels[next%len(sentinels)])
		if err != nil {
			return nil, err
		}
		c, err := dotnetConnect(master)
		if errors.Is(err, errNotMaster) || master == "" { // it asks the Sentinels again
			return nil, errors.New("the connection was closed during an election")
		}
		return c, err
	})
}

var jedisHandshake = []string{"CLIENT SETINFO LIB-NAME jedis", "CLIENT SETINFO LIB-VER 5.2.0"}

// jedisListen is a Sentinel listener of Jedis. It asks for the master once, and then relies on +switch-master until the
// connection ends.
func jedisListen(ctx context.Context, sentinel string, master *atomic.Value) {
	c, _, err := dialRaw(sentinel, jedisHandshake...)
	if err != nil {
		return
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	if address, _ := c.do("SENTINEL", "get-master-addr-by-name", "mymaster"); len(address) == 2 {
		master.Store(strings.Join(address, ":"))
	}
	for _, err = c.do("SUBSCRIBE", "+switch-master"); err == nil; {
		var message string
		if message, err = c.read(0); err == nil {
			words := strings.Fields(stringsOf(message)[2])
			master.Store(words[3] + ":" + words[4])
		}
	}
}

func jedisWithSentinels(t *testing.T, sentinels []string) kvClient {
	var master atomic.Value
	var listeners sync.WaitGroup
	t.Cleanup(listeners.Wait)
	for _, sentinel := range sentinels {
		listeners.Go(func() {
			for ctx := t.Context(); ctx.Err() == nil; {
				jedisListen(ctx, sentinel, &master)
				select {
				case <-ctx.Done():
				case <-time.After(5 * time.Second): // the default of Jedis
				}
			}
		})
	}
	eventually(t, "a Sentinel names the master", func() bool { return master.Load() != nil })
	return newReconnectingClient(t, "jedis", func() (*rawConn, error) {
		c, _, err := dialRaw(fmt.Sprint(master.Load()), jedisHandshake...)
		return c, err
	})
}

func TestDotnetAndJedisCommandsThroughFailovers(t *testing.T) {
	long.Test(t, "waits for failovers")
	c := startManualCluster(t, false)
	for _, addr := range c.addrs(primaryPortOffset) {
		conn, err := dotnetConnect(addr)
		if err != nil {
			t.Fatalf("the primary port %s: %v", addr, err)
		}
		_ = conn.Close()
	}
	runThroughFailovers(t, c.members, dotnetWithSentinels(t, c.addrs(sentinelPortOffset)), jedisWithSentinels(t, c.addrs(sentinelPortOffset)),
		newReconnectingClient(t, "dotnet-balanced", func() (*rawConn, error) { return dotnetConnect(c.balancer) }))
}
