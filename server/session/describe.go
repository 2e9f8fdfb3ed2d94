package session

import (
	"fmt"
	"net"
	"strings"
	"time"
	"unsafe"

	"github.com/larder-db/larder/server/pubsub"
	"github.com/larder-db/larder/server/transport"
)

// sessionBytes is what a client costs beside its buffers.
const sessionBytes = int(unsafe.Sizeof(session{}) + unsafe.Sizeof(transport.Conn{}))

// sessionMemory is what a client's buffers hold, bytes.
type sessionMemory struct {
	unparsed  int // what arrived and is no whole command yet
	waiting   int // commands that wait for others
	multi     int // the transaction that is being queued
	fieldsets int
	replies   int // what the client has not taken
}

// all is what the client costs.
func (m sessionMemory) all() int {
	return sessionBytes + m.unparsed + m.waiting + m.multi + m.fieldsets + m.replies
}

// memory runs on the session's loop.
func (s *session) memory() sessionMemory {
	m := sessionMemory{unparsed: s.conn.Parser.Buffered(), replies: s.conn.OutputBuffered() + s.heldBytes + s.lateBytes}
	for _, args := range s.waiting {
		for _, a := range args {
			m.waiting += len(a)
		}
	}
	if s.multi != nil {
		m.multi = s.multi.bytes
	}
	if s.fieldsets != nil {
		m.fieldsets = s.fieldsets.size
	}
	return m
}

// peer is the client's address as CLIENT LIST shows it: over a Unix socket, which clients seldom bind to a name, the
// server's.
func (s *session) peer() string {
	if s.origin != nil {
		return s.origin.addr
	}
	if _, ok := s.conn.RemoteAddr().(*net.UnixAddr); ok {
		return addrOf(s.conn.LocalAddr())
	}
	return addrOf(s.conn.RemoteAddr())
}

// describe appends the client's line of CLIENT LIST. It runs on the session's loop.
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
		multi = len(m.queue)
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
		s.conn.ID(), s.peer(), addrOf(s.conn.LocalAddr()), s.conn.Fd(), c.Name,
		now.Sub(c.since)/time.Second, now.Sub(s.lastActive())/time.Second, s.flags(), s.db, s.subscribed.Count(pubsub.Channel), s.subscribed.Count(pubsub.Pattern), s.subscribed.Count(pubsub.ShardChannel), multi, s.watchedKeys())
	dst = fmt.Appendf(dst, " qbuf=%d qbuf-free=0 argv-mem=%d multi-mem=%d rbs=0 rbp=0 obl=0 oll=%d omem=%d tot-mem=%d",
		memory.unparsed, memory.waiting, memory.multi, len(s.held), memory.replies, memory.all())
	in, out := s.conn.Traffic()
	return fmt.Appendf(dst, " events=%s cmd=%s user=%s redir=%d resp=%d lib-name=%s lib-ver=%s tot-net-in=%d tot-net-out=%d tot-cmds=%d\n",
		events, last, s.userName(), s.redirection(), resp, c.LibName, c.LibVer, in, out, s.commands)
}

// watchedKeys returns how many keys the client watches. Those at the leader count there.
func (s *session) watchedKeys() int {
	if s.watcher == nil {
		return 0
	}
	return s.watcher.Shard.Watches.Count(s.watcher.Watcher)
}

// redirection is the client that is told of changes instead of this one; -1: it does not track.
func (s *session) redirection() int64 {
	if s.tracks == nil {
		return -1
	}
	return int64(s.tracks.Redirect)
}

// flags are the letters of CLIENT LIST.
func (s *session) flags() string {
	var b strings.Builder
	for _, f := range []struct {
		on     bool
		letter byte
	}{
		{s.follows != nil, 'S'},
		{s.isMonitor, 'O'},
		{s.subscribed.Any(), 'P'},
		{s.multi != nil || s.runningExec != nil, 'x'},
		{s.waits.isBlocked() && s.waits.shown().blocked, 'b'},
		{s.tracks != nil, 't'},
		{s.tracks != nil && s.tracks.broken, 'R'},
		{s.tracks != nil && s.tracks.Broadcast, 'B'},
		{s.watcher != nil && s.watcher.Dirty.Load(), 'd'},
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

// addrOf is an address as CLIENT LIST shows it.
func addrOf(a net.Addr) string {
	if u, ok := a.(*net.UnixAddr); ok {
		return u.Name + ":0"
	}
	return a.String()
}
