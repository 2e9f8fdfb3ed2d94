// Package clientinfo formats a client's line in CLIENT LIST.
//
// Applications parse that line, so its fields keep their names and their order. A new field goes at the end.
package clientinfo

import (
	"fmt"
	"time"
)

// Memory holds the sizes of a client's state and buffers, in bytes.
type Memory struct {
	Session   int // the fixed part
	Unparsed  int // input that has not been parsed yet
	Waiting   int // parsed commands that have not run yet
	Multi     int // commands queued since MULTI
	Fieldsets int
	Replies   int // output that the client has not read
}

// Total returns the client's total memory.
func (m Memory) Total() int {
	return m.Session + m.Unparsed + m.Waiting + m.Multi + m.Fieldsets + m.Replies
}

// Flags has the states that the field flags shows.
type Flags struct {
	Replica, Monitor, Subscriber, InTransaction, Blocked bool
	Tracking, BrokenRedirect, Broadcast                  bool
	WatchIsDirty, Closing, Unix, ReadOnly                bool
	NoEvict, NoTouch, ImportSource                       bool
}

// String returns the letters of the flags, or "N" if none is set.
func (f Flags) String() string {
	const letters = "SOPxbtRBdcUreTI"
	var shown []byte
	for i, on := range [len(letters)]bool{
		f.Replica, f.Monitor, f.Subscriber, f.InTransaction, f.Blocked,
		f.Tracking, f.BrokenRedirect, f.Broadcast,
		f.WatchIsDirty, f.Closing, f.Unix, f.ReadOnly,
		f.NoEvict, f.NoTouch, f.ImportSource,
	} {
		if on {
			shown = append(shown, letters[i])
		}
	}
	if len(shown) == 0 {
		return "N"
	}
	return string(shown)
}

// Description is the state of a client at one point in time.
type Description struct {
	ID                    uint64
	Addr, LocalAddr       string
	FD                    int
	Name, LibName, LibVer string
	User                  string
	Age, Idle             time.Duration
	Flags                 Flags
	DB                    int
	RESP3, Forwarded      bool

	Channels, Patterns, ShardChannels int
	Queued                            int    // commands of the transaction, if Flags.InTransaction is set
	Watched                           int    // keys
	Redirect                          uint64 // the client that receives the invalidations, or 0, if Flags.Tracking is set

	Memory            Memory
	HeldReplies       int
	Reading, Writing  bool
	LastCommand       string // "" before the first one
	BytesIn, BytesOut uint64
	Commands          uint64
}

// Append appends the client's line in CLIENT LIST.
func (d *Description) Append(dst []byte) []byte {
	queued, redirect, resp, events, last := -1, int64(-1), 2, "", "NULL"
	if d.Flags.InTransaction {
		queued = d.Queued
	}
	if d.Flags.Tracking {
		redirect = int64(d.Redirect)
	}
	if d.RESP3 {
		resp = 3
	}
	if d.Reading {
		events = "r"
	}
	if d.Writing {
		events += "w"
	}
	if d.LastCommand != "" {
		last = d.LastCommand
	}
	dst = fmt.Appendf(dst, "id=%d addr=%s laddr=%s fd=%d name=%s age=%d idle=%d flags=%s db=%d",
		d.ID, d.Addr, d.LocalAddr, d.FD, d.Name, d.Age/time.Second, d.Idle/time.Second, d.Flags, d.DB)
	dst = fmt.Appendf(dst, " sub=%d psub=%d ssub=%d multi=%d watch=%d", d.Channels, d.Patterns, d.ShardChannels, queued, d.Watched)
	dst = fmt.Appendf(dst, " qbuf=%d qbuf-free=0 argv-mem=%d multi-mem=%d rbs=0 rbp=0 obl=0 oll=%d omem=%d tot-mem=%d",
		d.Memory.Unparsed, d.Memory.Waiting, d.Memory.Multi, d.HeldReplies, d.Memory.Replies, d.Memory.Total())
	dst = fmt.Appendf(dst, " events=%s cmd=%s user=%s redir=%d resp=%d lib-name=%s lib-ver=%s tot-net-in=%d tot-net-out=%d tot-cmds=%d",
		events, last, d.User, redirect, resp, d.LibName, d.LibVer, d.BytesIn, d.BytesOut, d.Commands)
	if d.Forwarded {
		dst = append(dst, " forwarded=1"...)
	}
	return append(dst, '\n')
}
