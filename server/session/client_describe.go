package session

import (
	"net"
	"unsafe"

	"github.com/larder-db/larder/server/internal/forwarding/origin"
	"github.com/larder-db/larder/server/internal/pubsub"
	"github.com/larder-db/larder/server/session/internal/clientinfo"
	"github.com/larder-db/larder/server/transport"
)

// sessionBytes is the memory of a client, excluding its buffers.
const sessionBytes = int(unsafe.Sizeof(session{}) + unsafe.Sizeof(transport.Conn{}))

// sessionOverhead estimates the further bytes of an idle client: its addresses and names, and its entries in maps.
const sessionOverhead = 768

// memory returns the sizes of the session's buffers. It must run on the session's loop.
func (s *session) memory() clientinfo.Memory {
	m := clientinfo.Memory{Session: sessionBytes, Fieldsets: s.fieldsets.Size(), Unparsed: s.conn.Parser.Buffered(), Replies: s.conn.OutputBuffered() + s.replies.Bytes() + s.listener.DelayedBytes()}
	for _, r := range s.pendingCommands {
		for _, a := range r.args {
			m.Waiting += len(a)
		}
	}
	if s.multi != nil {
		m.Multi = s.multi.Bytes()
	}
	return m
}

// clientAddr returns the client's address as shown by CLIENT LIST. For a forwarded client, that is its address at the
// forwarding node. For a Unix socket it is the server's path, because clients rarely bind theirs to a name.
func (s *session) clientAddr() string {
	if s.origin != nil {
		return s.origin.Description().Addr
	}
	if _, ok := s.conn.RemoteAddr().(*net.UnixAddr); ok {
		return addrOf(s.conn.LocalAddr())
	}
	return addrOf(s.conn.RemoteAddr())
}

// Describe appends the client's CLIENT LIST line to line.
func (c Client) Describe(line []byte) []byte {
	s, now := c.s, c.s.loop.transport.Now()
	d := clientinfo.Description{
		ID: s.conn.ID(), Addr: c.Addr(), LocalAddr: c.LocalAddr(), FD: s.conn.Fd(), User: c.UserName(),
		Name: s.client.Name, LibName: s.client.LibName, LibVer: s.client.LibVer,
		Age: c.Age(), Idle: now.Sub(s.replies.LastActive()), Flags: s.flags(), DB: s.db, RESP3: s.resp3, Forwarded: s.origin != nil,
		Channels: s.listener.Count(pubsub.Channel), Patterns: s.listener.Count(pubsub.Pattern), ShardChannels: s.listener.Count(pubsub.ShardChannel),
		Redirect: s.tracking.Options().Redirect, Memory: s.memory(), HeldReplies: s.replies.Held(), Commands: s.commandCount,
		Reading: !s.conn.ReadingPaused() || s.waits.kind != nil || s.resuming, Writing: s.conn.OutputBuffered() > 0,
	}
	d.BytesIn, d.BytesOut = s.conn.Traffic()
	if e := s.client.lastCommand; e != nil {
		d.LastCommand = e.Name
	}
	if x := s.runningExec; x != nil {
		d.Queued, d.LastCommand = len(x.steps), x.entry.Name
	} else if s.multi != nil {
		d.Queued = len(s.multi.Commands)
	}
	if w := s.watches.local; w != nil { // the keys of a forwarded WATCH are counted at the leader
		d.Watched = w.Shard.Watches.Count(w.Watcher)
	}
	return d.Append(line)
}

// flags returns the flags of CLIENT LIST.
func (s *session) flags() clientinfo.Flags {
	return clientinfo.Flags{
		Replica:        s.role() == origin.Replica,
		Monitor:        s.listener.IsMonitor,
		Subscriber:     s.role() == origin.Subscriber,
		InTransaction:  s.multi != nil || s.runningExec != nil,
		Blocked:        s.waits.isBlocked() && s.waits.reportedKind().blocked,
		Tracking:       s.tracking.IsOn(),
		BrokenRedirect: s.tracking.IsRedirectBroken(),
		Broadcast:      s.tracking.Options().Broadcast,
		WatchIsDirty:   s.watches.local != nil && s.watches.local.Dirty.Load(),
		Closing:        s.conn.Closing(),
		Unix:           isUnix(s.conn.LocalAddr()),
		ReadOnly:       s.readOnly,
		NoEvict:        s.client.NoEvict,
		NoTouch:        s.client.NoTouch,
		ImportSource:   s.client.ImportSource,
	}
}

func isUnix(a net.Addr) bool {
	_, ok := a.(*net.UnixAddr)
	return ok
}

// addrOf formats an address for CLIENT LIST.
func addrOf(a net.Addr) string {
	if u, ok := a.(*net.UnixAddr); ok {
		return u.Name + ":0"
	}
	return a.String()
}
