package transfer

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/search/schema"
)

// indexAction is the effect of a search module's command in a log or a replication stream.
type indexAction int

const (
	notIndexCommand indexAction = iota
	createIndex
	dropIndex
	dropIndexWithDocuments
	alterIndex
	setAlias
	dropAlias
	changeIndex  // Larder cannot make this change to the index in the first argument
	changeSearch // Larder cannot make this change, which names no index in its first argument
	ignoreChange // the command has no effect on anything that Larder has
)

// indexActions has the commands that change definitions, without the prefix "FT.". RediSearch replicates the forms with
// an underscore, which do not fail if they are repeated. Commands that write keys, such as FT.ADD and FT.SUGADD, are
// unsupported data instead.
var indexActions = map[string]indexAction{
	"CREATE": createIndex, "_CREATEIFNX": createIndex,
	"DROPINDEX": dropIndex, "_DROPINDEXIFX": dropIndex,
	"DROP": dropIndexWithDocuments, "_DROPIFX": dropIndexWithDocuments,
	"ALTER": alterIndex, "_ALTERIFNX": alterIndex,
	"ALIASADD": setAlias, "_ALIASADDIFNX": setAlias, "ALIASUPDATE": setAlias, "ALIASDEL": dropAlias, "_ALIASDELIFX": dropAlias,
	"SYNUPDATE": changeIndex, "SYNFORCEUPDATE": changeIndex, "SYNADD": changeIndex,
	"DICTADD": changeSearch, "_RESTOREIFNX": changeSearch, "INTERNAL_UPDATE": changeSearch,
	"DICTDEL": ignoreChange, "CONFIG": ignoreChange,
}

// classifyIndexCommand returns the effect of a command that the source ran in database db.
func classifyIndexCommand(db int, args [][]byte) indexAction {
	name := bytes.TrimPrefix(args[0], []byte("_")) // RediSearch's prefix for the commands of one shard
	if len(name) < 3 || name[2] != '.' || !bytes.EqualFold(name[:2], []byte("FT")) {
		return notIndexCommand
	}
	verb := strings.ToUpper(string(name[3:min(len(name), 32)]))
	switch action := indexActions[verb]; {
	case action == notIndexCommand:
		return action
	case len(args) < 2, action == setAlias && len(args) != 3:
		return ignoreChange
	case action == createIndex && db != keyspace.IndexedDB: // Valkey has indexes in every database
		return changeSearch
	case verb == "DROPINDEX" && db != keyspace.IndexedDB:
		return ignoreChange
	case action == dropIndex && indexOfWord(args[2:], "DD") >= 0:
		return dropIndexWithDocuments
	case action == dropIndexWithDocuments && (indexOfWord(args[2:], "KEEPDOCS") >= 0 || indexOfWord(args[2:], "_FORCEKEEPDOCS") >= 0):
		return dropIndex
	default:
		return action
	}
}

// flushesIndexes reports whether a command that runs in database db drops all search indexes.
func flushesIndexes(db int, args [][]byte) bool {
	return indexOfWord(args[:1], "FLUSHALL") == 0 || db == keyspace.IndexedDB && indexOfWord(args[:1], "FLUSHDB") == 0
}

// skipChange warns of a command that is not applied.
func (x *indexTracker) skipChange(action indexAction, db int, args [][]byte) {
	const maxShownBytes = 1000
	var shown [][]byte
	for _, arg := range args[:min(len(args), maxShownBytes)] {
		shown = append(shown, arg[:min(len(arg), maxShownBytes)])
	}
	text := schema.FormatCommand(shown)
	if action != changeSearch {
		x.warnf(string(args[1]), "a change to search index %.100q was not imported: %.*s", args[1], maxShownBytes, text)
		return
	}
	x.warnf("", "a search command in database %d was not imported, because Larder does not support it: %.*s", db, maxShownBytes, text)
}

// replayCommand records the effect of a log's command on the search indexes. It reports whether the command has no other
// effect.
func (x *indexTracker) replayCommand(db int, args [][]byte) (handled bool) {
	action := classifyIndexCommand(db, args)
	switch action {
	case notIndexCommand:
		if flushesIndexes(db, args) {
			x.flushed()
		}
		return false
	case createIndex:
		x.addPending(string(args[1]), schema.Encode(args[1:]))
	case alterIndex:
		if fields, err := schema.AddedFields(args[2:]); err != nil || !x.alterPending(string(args[1]), fields) {
			x.skipChange(action, db, args)
		}
	case setAlias:
		x.dropped(string(args[1]))
		x.addPending(string(args[1]), []byte(keyspace.AliasDefinition(string(args[1]), string(args[2])).Spec))
	case dropIndex, dropAlias:
		x.dropped(string(args[1]))
	case dropIndexWithDocuments:
		x.dropped(string(args[1]))
		x.documentsRemain(string(args[1]))
	case changeIndex, changeSearch:
		x.skipChange(action, db, args)
	case ignoreChange:
	}
	return true
}

// apply applies one chunk and advances the stage. A command that changes an index cannot be part of a transaction, so it
// runs between two. The stage is stored before and after it, so that only this command can be repeated after a crash.
func (a *applier) apply(abort context.Context, s *chunk) error {
	from := 0
	applyUpTo := func(to int, offset uint64, db int) error {
		part := *s.slice(from, to)
		part.endOffset, part.db = offset, db
		err := a.applyWrites(abort, &part)
		for _, call := range part.calls {
			if call.flushesIndexes && err == nil && a.master.layout == nil {
				a.indexes.flushed()
			}
		}
		return err
	}
	for i, call := range s.calls {
		if call.indexAction == notIndexCommand {
			continue
		}
		if i > from {
			if err := applyUpTo(i, s.calls[i-1].endOffset, s.calls[i-1].sourceDB); err != nil {
				return err
			}
		}
		args, err := readCommand(bufio.NewReader(bytes.NewReader(s.bytes[s.commandStart(i):call.end])))
		if err == nil {
			err = a.applyIndexCommand(abort, call, args)
		}
		if from = i + 1; err == nil {
			err = applyUpTo(from, call.endOffset, call.sourceDB)
		}
		if err != nil {
			return err
		}
	}
	return applyUpTo(len(s.calls), s.endOffset, s.db)
}

// applyIndexCommand applies a command of a search module. If the target rejects it, the result is a warning.
func (a *applier) applyIndexCommand(abort context.Context, call chunkCommand, args [][]byte) error {
	h, name := a.worker, string(args[1])
	if a.spread != nil {
		h = a.spread.workers[0]
	}
	drop := [][]byte{[]byte("FT.DROPINDEX"), args[1]}
	switch call.indexAction {
	case createIndex:
		spec := schema.Encode(args[1:])
		refused, err := h.runIndexCommand(abort, append([][]byte{[]byte("FT.CREATE")}, args[1:]...))
		if err == nil {
			a.indexes.finishCreate(name, spec, refused)
		}
		return err
	case alterIndex:
		refused, err := h.runIndexCommand(abort, append([][]byte{[]byte("FT.ALTER")}, args[1:]...))
		if refused != nil && !strings.Contains(refused.Error(), "Duplicate field") {
			a.indexes.skipChange(call.indexAction, call.db, args)
		}
		return err
	case setAlias:
		refused, err := h.runIndexCommand(abort, [][]byte{[]byte("FT.ALIASUPDATE"), args[1], args[2]})
		if err == nil {
			a.indexes.finishCreate(name, []byte(keyspace.AliasDefinition(name, string(args[2])).Spec), refused)
		}
		return err
	case dropAlias:
		_, err := h.runIndexCommand(abort, [][]byte{[]byte("FT.ALIASDEL"), args[1]}) // the alias may not exist
		a.indexes.dropped(name)
		return err
	case dropIndexWithDocuments:
		// One master of a cluster has deleted only its own documents, but the target would delete those of all.
		deleted := false
		if a.master.layout == nil {
			refused, err := h.runIndexCommand(abort, append(drop, []byte("DD")))
			if err != nil {
				return err
			}
			deleted = refused == nil
		}
		if !deleted {
			a.indexes.documentsRemain(name)
		}
		fallthrough
	case dropIndex:
		refused, err := h.runIndexCommand(abort, drop)
		if err != nil {
			return err
		}
		if a.indexes.dropped(name); refused != nil && !strings.EqualFold(refused.Error(), "Unknown index name") {
			a.indexes.warnf(name, "search index %.100q was not dropped: %v; run FT.DROPINDEX after the import", name, refused)
		}
	default:
		a.indexes.skipChange(call.indexAction, call.sourceDB, args)
	}
	return nil
}

// runIndexCommand runs an idempotent search command on any node of the target. refused is the target's final error
// reply. err is set if the target is unavailable for outageTimeout, or the import has ended.
func (h *worker) runIndexCommand(abort context.Context, args [][]byte) (refused, err error) {
	for until := time.Now().Add(outageTimeout); ; {
		err := h.withConn(h.target.addressOf(0), func(c *conn) error {
			if err := c.selectDB(keyspace.IndexedDB); err != nil {
				return err
			}
			_, err := c.call(args...)
			return err
		})
		var reply ServerError
		switch isReply := errors.As(err, &reply); {
		case err == nil:
			return nil, nil
		case isReply && reply.code() == "READONLY":
			return nil, errImportLost
		case isReply && !isRetryable(err):
			return reply, nil
		case !isRetryable(err) || time.Now().After(until):
			return nil, fmt.Errorf("%s: %w", args[0], err)
		}
		select {
		case <-time.After(retryDelay):
		case <-abort.Done():
			return nil, err
		}
		h.refreshSlots(err)
	}
}
