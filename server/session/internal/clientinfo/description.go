// Package clientinfo formats a client's line in CLIENT LIST.
//
// Applications parse that line, so its fields keep their names and their order. A new field goes at the end.
package clientinfo

import (
	"strconv"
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
	text := func(name, value string) { dst = append(append(dst, name...), value...) }
	count := func(name string, n uint64) { dst = strconv.AppendUint(append(dst, name...), n, 10) }
	number := func(name string, n int) { dst = strconv.AppendInt(append(dst, name...), int64(n), 10) }
	count("id=", d.ID)
	text(" addr=", d.Addr)
	text(" laddr=", d.LocalAddr)
	number(" fd=", d.FD)
	text(" name=", d.Name)
	number(" age=", int(d.Age/time.Second))
	number(" idle=", int(d.Idle/time.Second))
	text(" flags=", d.Flags.String())
	number(" db=", d.DB)
	number(" sub=", d.Channels)
	number(" psub=", d.Patterns)
	number(" ssub=", d.ShardChannels)
	number(" multi=", queued)
	number(" watch=", d.Watched)
	number(" qbuf=", d.Memory.Unparsed)
	number(" qbuf-free=0 argv-mem=", d.Memory.Waiting)
	number(" multi-mem=", d.Memory.Multi)
	number(" rbs=0 rbp=0 obl=0 oll=", d.HeldReplies)
	number(" omem=", d.Memory.Replies)
	number(" tot-mem=", d.Memory.Total())
	text(" events=", events)
	text(" cmd=", last)
	text(" user=", d.User)
	number(" redir=", int(redirect))
	number(" resp=", resp)
	text(" lib-name=", d.LibName)
	text(" lib-ver=", d.LibVer)
	count(" tot-net-in=", d.BytesIn)
	count(" tot-net-out=", d.BytesOut)
	count(" tot-cmds=", d.Commands)
	if d.Forwarded {
		dst = append(dst, " forwarded=1"...)
	}
	return append(dst, '\n')
}
