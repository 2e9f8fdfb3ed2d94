package session

import (
	"fmt"
	"net"
	"strings"
	"time"
	"unsafe"

	"github.com/larder-db/larder/server/pubsub"
	"github.com/larder-db/larder/server/session/internal/origin"
	"github.com/larder-db/larder/server/transport"
)

// sessionBytes is the memory of a client, excluding its buffers.
const sessionBytes = int(unsafe.Sizeof(session{}) + unsafe.Sizeof(transport.Conn{}))

// sessionOverhead estimates the further bytes of an idle client: its addresses and names, and its entries in maps.
const sessionOverhead = 768

// sessionMemory holds the sizes of a client's buffers, in bytes.
type sessionMemory struct {
	unparsed  int // input that has not been parsed yet
	waiting   int // parsed commands that have not run yet
	multi     int // commands queued since MULTI
	fieldsets int
	replies   int // output that the client has not read
}

// total returns the client's total memory in bytes.
func (m sessionMemory) total() int {
	return sessionBytes + m.unparsed + m.waiting + m.multi + m.fieldsets + m.replies
}

// memory returns the sizes of the session's buffers. It must run on the session's loop.
func (s *session) memory() sessionMemory {
	m := sessionMemory{unparsed: s.conn.Parser.Buffered(), replies: s.conn.OutputBuffered() + s.replies.Bytes() + s.listener.DelayedBytes()}
	for _, r := range s.pendingCommands {
		for _, a := range r.args {
			m.waiting += len(a)
		}
	}
	if s.multi != nil {
		m.multi = s.multi.Bytes()
	}
	if s.fieldsets != nil {
		m.fieldsets = s.fieldsets.size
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

// describe appends the client's CLIENT LIST line to dst. It must run on the session's loop.
func (s *session) describe(dst []byte) []byte {
	c := &s.client
	now := s.loop.transport.Now()
	events, resp := "r", 2
	if s.conn.ReadingPaused() && s.waits.kind == nil {
		events = ""
	}
	memory := s.memory()
	if s.conn.OutputBuffered() > 0 {
		events += "w"
	}
	if s.resp3 {
		resp = 3
	}
	multi := -1
	if m := s.multi; m != nil {
		multi = len(m.Commands)
	}
	if s.runningExec != nil {
		multi = len(s.runningExec.steps)
	}
	last := "NULL"
	if c.lastCommand != nil {
		last = c.lastCommand.Name
	}
	if s.runningExec != nil {
		last = s.runningExec.entry.Name
	}
	dst = fmt.Appendf(dst, "id=%d addr=%s laddr=%s fd=%d name=%s age=%d idle=%d flags=%s db=%d sub=%d psub=%d ssub=%d multi=%d watch=%d",
		s.conn.ID(), s.clientAddr(), localAddr(s.conn, s.origin), s.conn.Fd(), c.Name,
		s.client.age(s.loop.transport.Now())/time.Second, now.Sub(s.replies.LastActive())/time.Second, s.flags(), s.db, s.listener.Count(pubsub.Channel), s.listener.Count(pubsub.Pattern), s.listener.Count(pubsub.ShardChannel), multi, s.watchedKeys())
	dst = fmt.Appendf(dst, " qbuf=%d qbuf-free=0 argv-mem=%d multi-mem=%d rbs=0 rbp=0 obl=0 oll=%d omem=%d tot-mem=%d",
		memory.unparsed, memory.waiting, memory.multi, s.replies.Held(), memory.replies, memory.total())
	in, out := s.conn.Traffic()
	dst = fmt.Appendf(dst, " events=%s cmd=%s user=%s redir=%d resp=%d lib-name=%s lib-ver=%s tot-net-in=%d tot-net-out=%d tot-cmds=%d",
		events, last, s.identity.UserName(), s.trackingRedirectID(), resp, c.LibName, c.LibVer, in, out, s.commandCount)
	if s.origin != nil {
		dst = append(dst, " forwarded=1"...)
	}
	return append(dst, '\n')
}

// watchedKeys returns the number of keys that the client watches on this node. Keys of a forwarded WATCH are counted at
// the leader.
func (s *session) watchedKeys() int {
	if s.watches.local == nil {
		return 0
	}
	return s.watches.local.Shard.Watches.Count(s.watches.local.Watcher)
}

// trackingRedirectID returns the ID of the client that receives this client's invalidations: 0 without REDIRECT, and -1
// if tracking is off.
func (s *session) trackingRedirectID() int64 {
	if !s.tracking.IsOn() {
		return -1
	}
	return int64(s.tracking.Options().Redirect)
}

// flags returns the flags field of CLIENT LIST.
func (s *session) flags() string {
	var b strings.Builder
	for _, f := range []struct {
		on     bool
		letter byte
	}{
		{s.role() == origin.Replica, 'S'},
		{s.listener.IsMonitor, 'O'},
		{s.role() == origin.Subscriber, 'P'},
		{s.multi != nil || s.runningExec != nil, 'x'},
		{s.waits.isBlocked() && s.waits.reportedKind().blocked, 'b'},
		{s.tracking.IsOn(), 't'},
		{s.tracking.IsRedirectBroken(), 'R'},
		{s.tracking.Options().Broadcast, 'B'},
		{s.watches.local != nil && s.watches.local.Dirty.Load(), 'd'},
		{s.conn.Closing(), 'c'},
		{isUnix(s.conn.LocalAddr()), 'U'},
		{s.readOnly, 'r'},
		{s.client.NoEvict, 'e'},
		{s.client.NoTouch, 'T'},
		{s.client.ImportSource, 'I'},
	} {
		if f.on {
			b.WriteByte(f.letter)
		}
	}
	if b.Len() == 0 {
		return "N"
	}
	return b.String()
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
