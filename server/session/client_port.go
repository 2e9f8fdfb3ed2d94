package session

import (
	"net"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/transport"
)

// PortKind is the kind of port to which a client has connected. It determines how the node presents itself.
type PortKind uint8

const (
	// MainPort is port, tls-port, the Unix socket or an internal connection. The node reports its true role.
	MainPort PortKind = iota
	// SentinelPort has only the commands of a Redis Sentinel.
	SentinelPort
	// PrimaryPort reports every node as a master without replicas. It lacks SENTINEL, which would name another master.
	PrimaryPort
)

// portKindOf returns the kind of port that has accepted a connection.
func portKindOf(c *transport.Conn, ports config.ExtraPorts) PortKind {
	addr, ok := c.LocalAddr().(*net.TCPAddr)
	if !ok || addr.Port == 0 || c.Trusted() {
		return MainPort
	}
	switch addr.Port {
	case ports.Sentinel, ports.TLSSentinel:
		return SentinelPort
	case ports.Primary, ports.TLSPrimary:
		return PrimaryPort
	}
	return MainPort
}

// Port returns the kind of port to which the client has connected.
func (c Client) Port() PortKind { return c.s.port }

// sentinelCommands are the commands of SentinelPort. Unlike a Redis Sentinel it lacks SHUTDOWN, which would stop the data
// node too, and PUBLISH, which only other Sentinels use.
var sentinelCommands = map[string]bool{
	"acl": true, "auth": true, "client": true, "command": true, "hello": true, "info": true, "ping": true, "psubscribe": true,
	"punsubscribe": true, "quit": true, "role": true, "sentinel": true, "subscribe": true, "unsubscribe": true,
}

// filter returns e if the port has that command, and otherwise nil. e may be nil.
func (k PortKind) filter(e *Entry) *Entry {
	if e == nil || k == SentinelPort && !sentinelCommands[e.Name] || k == PrimaryPort && e.Name == "sentinel" {
		return nil
	}
	return e
}
