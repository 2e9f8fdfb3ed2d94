package aof

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// The functions in this file read a log directory without modifying it. The node must be stopped, because a running
// node may remove files while they are being read.

// Check verifies the whole log and writes a report to w. It returns the first damage found.
func Check(fs vfs.FS, dir string, w io.Writer) error {
	ld, err := load(fs, dir, openForReading(fs))
	defer ld.close()
	out := &report{w: w}
	for i, s := range ld.segments {
		if s.end == 0 {
			out.printf("%s: incarnation %016x, not read to its end\n", fs.PathBase(s.path), s.incarnation)
			continue
		}
		note := ""
		if i == len(ld.segments)-1 && !ld.closed {
			note = ", not closed cleanly: any later data was not synced and is ignored"
		}
		out.printf("%s: incarnation %016x, records up to offset %d%s\n", fs.PathBase(s.path), s.incarnation, s.end, note)
	}
	for _, flaw := range ld.flaws {
		out.printf("DAMAGED: %v\n", flaw)
	}
	if err != nil {
		out.printf("DAMAGED: %v\n", err)
		return errors.Join(err, out.err)
	}
	for _, id := range slices.Sorted(maps.Keys(ld.shards)) {
		e := ld.shards[id]
		out.printf("shard %d: entries %d to %d, %d bytes\n", id, e.firstIndex(), e.lastIndex(), e.bytes)
		for _, r := range e.damaged {
			out.printf("shard %d: entries %d to %d cannot be read\n", id, r.first, r.last)
		}
		if len(ld.flaws) > 0 {
			continue
		}
		// The records have been read, but not decompressed.
		if err := ld.each(id, func(*raft.Log) error { return nil }); err != nil {
			out.printf("DAMAGED: %v\n", err)
			return errors.Join(err, out.err)
		}
	}
	if len(ld.flaws) > 0 {
		return errors.Join(ld.flaws[0], out.err)
	}
	out.printf("%d records in %d segments are valid\n", ld.records, len(ld.segments))
	return out.err
}

// Records calls fn for every live entry, ordered by shard ID and then by index. A shard's last entries may be
// uncommitted. A placeholder (see ShardLog.Reset) is passed as a no-op entry.
func Records(fs vfs.FS, dir string, fn func(shard uint64, log *raft.Log) error) error {
	ld, err := load(fs, dir, openForReading(fs))
	defer ld.close()
	if err != nil {
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(ld.shards)) {
		if err := ld.each(id, func(log *raft.Log) error { return fn(id, log) }); err != nil {
			return err
		}
	}
	return nil
}

// each calls fn for the shard's live entries in order.
func (ld *loadedLog) each(id uint64, fn func(log *raft.Log) error) error {
	e := ld.shards[id]
	for i := range e.locations.n {
		index := e.first + uint64(i)
		p, segment, _ := e.find(index)
		var log raft.Log
		if err := readEntry(segment, p, id, index, &log); err != nil {
			return err
		}
		if err := fn(&log); err != nil {
			return fmt.Errorf("entry %d of shard %d: %w", index, id, err)
		}
	}
	return nil
}

// Cat writes one line per live entry: shard, index, term, type, timestamp, size and, for a command, the text that
// decode returns. If decode is nil, that text is omitted.
func Cat(fs vfs.FS, dir string, w io.Writer, decode func(shard uint64, log *raft.Log) (string, error)) error {
	return Records(fs, dir, func(shard uint64, log *raft.Log) error {
		text := ""
		if decode != nil && log.Type == raft.LogCommand {
			decoded, err := decode(shard, log)
			if err != nil {
				return fmt.Errorf("decoding: %w", err)
			}
			text = " " + decoded
		}
		at := "-"
		if !log.AppendedAt.IsZero() {
			at = log.AppendedAt.UTC().Format(time.RFC3339Nano)
		}
		_, err := fmt.Fprintf(w, "shard=%d index=%d term=%d type=%s time=%s bytes=%d%s\n",
			shard, log.Index, log.Term, log.Type, at, len(log.Data), text)
		return err
	})
}

// report writes formatted output to w and retains the first write error.
type report struct {
	w   io.Writer
	err error
}

func (r *report) printf(format string, args ...any) {
	if r.err == nil {
		_, r.err = fmt.Fprintf(r.w, format, args...)
	}
}
