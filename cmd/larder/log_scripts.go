package main

import (
	"context"
	"iter"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/snapshot"
)

// The log has the source of a long script once, and then only its hash. A reader that begins in between finds the source in another
// entry, or in the state of a checkpoint.

// logDecoder decodes log entries, and replaces the hashes of scripts by their sources. The zero value knows only the entries that it
// has decoded.
type logDecoder struct {
	// origins, if set, is searched for each hash whose source has not been seen.
	origins iter.Seq[scriptOrigin]

	sources     map[string]string // by hash; "" if a search has failed
	sourceBytes int
	unresolved  int // calls of scripts that were left with their hash
}

// scriptOrigin is a log entry or an encoded state that may have the sources of scripts.
type scriptOrigin struct{ entry, state []byte }

// maxSourceBytes limits the sources that a logDecoder remembers. Some clients generate a source for each call.
const maxSourceBytes = 64 << 20

// loggedCommand is a command of a log entry.
type loggedCommand struct {
	db   int
	args [][]byte
}

// decode returns the header and the commands of an entry.
func (d *logDecoder) decode(entry []byte) (engine.Header, []loggedCommand, error) {
	h, commands, err := decodeEntry(entry)
	eachScript(commands, func(desc *command.Command, args [][]byte) {
		d.learn(args)
		copy(args, command.WithSource(desc, args, d.find))
	})
	return h, commands, err
}

// decodeEntry is logDecoder.decode without the sources.
func decodeEntry(entry []byte) (h engine.Header, commands []loggedCommand, err error) {
	h, rest, err := engine.DecodeHeader(entry)
	for err == nil && len(rest) > 0 {
		var c loggedCommand
		if c.db, c.args, rest, err = engine.NextCommand(rest, nil); err == nil {
			commands = append(commands, c)
		}
	}
	return h, commands, err
}

// eachScript calls visit for the scripts among the commands, also in transactions. visit may replace arguments in place.
func eachScript(commands []loggedCommand, visit func(desc *command.Command, args [][]byte)) {
	visitIfScript := func(c command.Nested) error {
		if c.Descriptor != nil && c.Descriptor.Flags&command.RunsScript != 0 && c.Descriptor.ArityOK(len(c.Args)) {
			visit(c.Descriptor, c.Args)
		}
		return nil
	}
	for _, c := range commands {
		desc := command.Lookup(c.args[0])
		if desc == command.Exec() && desc.ArityOK(len(c.args)) {
			_ = command.EachNested(c.args, visitIfScript) // the caller meets the error again
		} else {
			_ = visitIfScript(command.Nested{Descriptor: desc, Args: c.args}) // never fails
		}
	}
}

// learn remembers the source of a logged script, if it has one.
func (d *logDecoder) learn(args [][]byte) {
	args = command.Unlogged(args)
	if desc := command.Lookup(args[0]); desc != nil && desc.HasSource() {
		d.remember(script.Hash(args[1]), string(args[1]))
	}
}

func (d *logDecoder) remember(hash, source string) {
	if d.sources[hash] != "" {
		return
	}
	if d.sources == nil || d.sourceBytes > maxSourceBytes {
		d.sources, d.sourceBytes = map[string]string{}, 0
	}
	d.sources[hash] = source
	d.sourceBytes += len(hash) + len(source)
}

// find returns the script with a hash, or nil.
func (d *logDecoder) find(hash []byte) *script.Program {
	name := string(hash)
	if _, known := d.sources[name]; !known {
		d.remember(name, d.search(name))
	}
	if d.sources[name] == "" {
		d.unresolved++
		return nil
	}
	return script.KeptProgram(name, d.sources[name])
}

// search returns the source of a script from d.origins, or "". It skips malformed ones.
func (d *logDecoder) search(hash string) string {
	if d.origins == nil {
		return ""
	}
	for o := range d.origins {
		if o.state != nil {
			if state, _ := keyspace.SummarizeState(o.state); state.Script(hash) != nil {
				return state.Script(hash).Source
			}
			continue
		}
		_, commands, _ := decodeEntry(o.entry)
		eachScript(commands, func(_ *command.Command, args [][]byte) { d.learn(args) })
		if source := d.sources[hash]; source != "" {
			return source
		}
	}
	return ""
}

// localOrigins yields the checkpoints of the data directory that has the log in logDir, and then the entries of that log.
func localOrigins(logDir string) iter.Seq[scriptOrigin] {
	return func(yield func(scriptOrigin) bool) {
		dataDir := filepath.Join(logDir, "..")
		names, _ := vfs.Default.List(dataDir) // the log may have been copied on its own
		for _, name := range slices.DeleteFunc(names, func(name string) bool { return !datadir.IsData(name) }) {
			for m := range store.FindMetas(vfs.Default, filepath.Join(dataDir, name)) {
				if !yield(scriptOrigin{state: m.State}) {
					return
				}
			}
		}
		_ = aof.Records(vfs.Default, logDir, func(_ uint64, l *raft.Log) error { // the caller reads the log too, and reports errors
			if l.Type == raft.LogCommand && !yield(scriptOrigin{entry: l.Data}) {
				return context.Canceled
			}
			return nil
		})
	}
}

// archivedOrigins yields the archived entries before e, and then the states of its shard in the backups, newest first.
func archivedOrigins(ctx context.Context, h *backup.History, e *backup.FoundEntry) iter.Seq[scriptOrigin] {
	return func(yield func(scriptOrigin) bool) {
		for earlier := range h.EntriesBefore(ctx, e.Shard, e.Index) {
			if !yield(scriptOrigin{entry: earlier.Data}) {
				return
			}
		}
		for _, b := range slices.Backward(h.Backups) {
			if state := backupState(ctx, b, e.Shard); state != nil && !yield(scriptOrigin{state: state}) {
				return
			}
		}
	}
}

// backupState returns the encoded state of a shard in a backup, or nil if it cannot be read.
func backupState(ctx context.Context, b *backup.Backup, shard uint32) []byte {
	if b.Manifest == nil {
		return nil
	}
	i := slices.IndexFunc(b.Manifest.Shards, func(s backup.Shard) bool { return s.ID == shard })
	if i < 0 {
		return nil
	}
	stream := b.Open(ctx, &b.Manifest.Shards[i])
	defer stream.Close()
	r, err := snapshot.NewReader(stream)
	if err != nil {
		return nil
	}
	defer r.Close()
	return r.Header().State
}
