package raftfsm

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

// Entries are fetched over the snapshot service too. Integers are little-endian.
//
//	request   version (1) = 9, shard (4), first index (8), last index (8), zero (8)
//	reply     for each entry that the source can read: replySend with its index and term, then
//	          type (1), timestamp (8), extensions length (4), data length (4), extensions, data, CRC-32C (4);
//	          then replyHave, whose index is the last one that the source has only in its checkpoint
//
// A request is as long as an offer.

const (
	entriesVersion  = 9
	entryHeaderSize = 17
)

// serveEntries answers requests for log entries until the other replica closes the connection.
func (g *Group) serveEntries(from io.Reader, conn io.Writer) error {
	to := bufio.NewWriter(conn)
	for {
		var version uint8
		var shard uint32
		var first, last uint64
		if err := readFields(from, offerSize, &version, &shard, &first, &last); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if version != entriesVersion || shard != g.opts.Group {
			return errors.New("malformed request for log entries")
		}
		if err := g.sendEntries(to, first, last); err != nil {
			return err
		}
		if err := to.Flush(); err != nil {
			return err
		}
	}
}

// sendEntries writes the reply to one request.
func (g *Group) sendEntries(to io.Writer, first, last uint64) error {
	log := g.opts.Log
	ownFirst, err := log.FirstIndex()
	ownLast, lastErr := log.LastIndex()
	if err := errors.Join(err, lastErr); err != nil {
		return err
	}
	truncated := max(ownFirst, 1) - 1
	for index := max(first, ownFirst, 1); index <= min(last, ownLast) && g.context.Err() == nil; index++ {
		var l raft.Log
		if log.GetLog(index, &l) != nil {
			continue
		}
		if now, err := log.FirstIndex(); err != nil || l.Type == raft.LogNoop && index <= now { // it may be a placeholder
			truncated = index
		} else if err := writeEntry(to, &l); err != nil {
			return err
		}
	}
	return (offerReply{kind: replyHave, index: min(truncated, g.durableIndex())}).write(to)
}

func writeEntry(to io.Writer, l *raft.Log) error {
	if err := (offerReply{kind: replySend, index: l.Index, term: l.Term}).write(to); err != nil {
		return err
	}
	head := encodeFields(l.Type, encodeTime(l.AppendedAt), uint32(len(l.Extensions)), uint32(len(l.Data)), l.Extensions)
	for _, b := range [][]byte{head, l.Data, encodeFields(checksum(head, l.Data))} {
		if _, err := to.Write(b); err != nil {
			return err
		}
	}
	return nil
}

// receiveEntry reads the entry that follows a replySend.
func receiveEntry(from io.Reader, v offerReply) (*raft.Log, error) {
	var head [entryHeaderSize]byte
	if _, err := io.ReadFull(from, head[:]); err != nil {
		return nil, err
	}
	extensions := int64(binary.LittleEndian.Uint32(head[9:]))
	size := extensions + int64(binary.LittleEndian.Uint32(head[13:]))
	if size > MaxEntry {
		return nil, fmt.Errorf("entry %d: %w", v.index, ErrTooLarge)
	}
	body := make([]byte, size+4)
	if _, err := io.ReadFull(from, body); err != nil {
		return nil, err
	}
	if checksum(head[:], body[:size]) != binary.LittleEndian.Uint32(body[size:]) {
		return nil, fmt.Errorf("entry %d was corrupted in transit", v.index)
	}
	l := &raft.Log{Index: v.index, Term: v.term, Type: raft.LogType(head[0]), Extensions: body[:extensions], Data: body[extensions:size]}
	l.AppendedAt = decodeTime(binary.LittleEndian.Uint64(head[1:]))
	return l, nil
}

// entryFetch is one attempt to fetch the damaged entries.
type entryFetch struct {
	group  *Group
	copies []*raft.Log // received, and not in the log yet
	bytes  int         // of copies

	failures         []error // of the peers that have not answered
	truncatedThrough uint64  // a peer has the entries up to this index only in its checkpoint
}

// fetchEntries replaces the damaged entries with the copies that the other replicas have.
func (g *Group) fetchEntries(ctx context.Context) *entryFetch {
	f := &entryFetch{group: g}
	if err := f.eachRange(f.reread); err != nil {
		f.failures = append(f.failures, err)
	}
	for _, peer := range g.repairPeers() {
		if _, cause := g.damage.entries.after(0); cause == nil {
			break
		}
		if err := f.fetchFrom(ctx, peer); err != nil {
			f.failures = append(f.failures, fmt.Errorf("replica %s: %w", peer.ID, err))
		}
	}
	return f
}

// eachRange calls fetch for each range of damaged entries, and stores the copies that it adds.
func (f *entryFetch) eachRange(fetch func(first, last uint64) error) (err error) {
	for next := uint64(1); err == nil; {
		first, last, cause := f.group.damage.entries.log.NextDamaged(next)
		if cause == nil {
			break
		}
		next, err = last+1, fetch(first, last)
	}
	return errors.Join(err, f.store())
}

// add queues a copy for the log.
func (f *entryFetch) add(l *raft.Log) error {
	f.copies = append(f.copies, l)
	if f.bytes += entryHeaderSize + entryBytes(l); f.bytes < maxPartBytes {
		return nil
	}
	return f.store()
}

func (f *entryFetch) store() error {
	_, err := f.group.damage.entries.log.Repair(f.copies)
	f.copies, f.bytes = nil, 0
	return err
}

// reread takes the copies from this replica's own log, in case the read error was temporary.
func (f *entryFetch) reread(first, last uint64) (err error) {
	for index := first; index <= last && err == nil; index++ {
		l := new(raft.Log)
		if f.group.opts.Log.GetLog(index, l) != nil {
			break
		}
		err = f.add(l)
	}
	return err
}

// fetchFrom asks one peer for all damaged entries.
func (f *entryFetch) fetchFrom(ctx context.Context, peer raft.Server) error {
	g := f.group
	conn, err := g.dialSource(ctx, peer, g.opts.Timeouts.Stall/keepAliveDivisor)
	if err != nil {
		return err
	}
	defer conn.watch.end()
	from := bufio.NewReader(conn)
	return f.eachRange(func(first, last uint64) error {
		if _, err := conn.Write(encodeFields(uint8(entriesVersion), g.opts.Group, first, last, uint64(0))); err != nil {
			return err
		}
		return f.receive(from)
	})
}

// receive reads the reply to one request.
func (f *entryFetch) receive(from io.Reader) error {
	for {
		v, err := readOfferReply(from)
		switch {
		case err != nil:
			return err
		case v.kind != replySend:
			f.truncatedThrough = max(f.truncatedThrough, v.index)
			return nil
		}
		l, err := receiveEntry(from, v)
		if err == nil {
			err = f.add(l)
		}
		if err != nil {
			return err
		}
	}
}
