package coordinator

import (
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/search/replica"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/server/resp"
)

func (c Caller) request(op operation, command string, index []byte) request {
	return request{
		Op: op, Index: string(index), Command: command, Limits: c.Limits,
		Importer: c.Importer, NoTouch: c.NoTouch, Console: c.Console, gone: c.Gone,
	}
}

// partialWrite returns the error for a write that has failed after it changed some shards.
func partialWrite(changed bool, err error) error {
	if !changed {
		return err
	}
	return replyError("INDETERMINATE the command has changed only some shards, and must be repeated: " + errorText(err))
}

// Create implements FT.CREATE. If only some shards have the index, with the same definition, it adds it to the others.
func (s *Service) Create(c Caller, args [][]byte, w *resp.Writer) error {
	if c.DB != keyspace.IndexedDB {
		return replyError("Cannot create index on db != 0")
	}
	def, err := schema.Parse(args[1:])
	if err != nil {
		return err
	}
	req := c.request(opCreate, "ft.create", args[1])
	if err := s.checkTemporary(&req, def); err != nil {
		return err
	}
	req.Spec = schema.Encode(args[1:])
	if result, err := s.changeAll(req); err != nil {
		return err
	} else if result <= 0 {
		return errIndexExists
	}
	w.Simple(reply.OK)
	return nil
}

// DropIndex implements FT.DROPINDEX.
func (s *Service) DropIndex(c Caller, args [][]byte, w *resp.Writer) error {
	// Some clients pass an empty argument in the place of DD.
	withDocuments := len(args) == 3 && resp.IsWord(args[2], "DD")
	if len(args) > 3 || len(args) == 3 && !withDocuments && len(args[2]) > 0 {
		return unknownArgument(args[len(args)-1])
	}
	return s.dropIndex(c, "ft.dropindex", args[1], withDocuments, w)
}

// Drop implements FT.DROP, the predecessor of FT.DROPINDEX that redis-py 4 sends. It deletes the documents by default.
func (s *Service) Drop(c Caller, args [][]byte, w *resp.Writer) error {
	keepDocuments := len(args) == 3 && resp.IsWord(args[2], "KEEPDOCS")
	if len(args) > 3 || len(args) == 3 && !keepDocuments && len(args[2]) > 0 {
		return unknownArgument(args[len(args)-1])
	}
	return s.dropIndex(c, "ft.drop", args[1], !keepDocuments, w)
}

// dropIndex deletes an index. As in Redis, a temporary one always takes its documents along. An importer's source deletes them itself.
func (s *Service) dropIndex(c Caller, command string, name []byte, withDocuments bool, w *resp.Writer) error {
	list, err := s.inspect(c, request{Op: opList})
	if err != nil {
		return err
	}
	req := c.request(opDrop, command, name)
	req.Target = list.indexToDrop(req.Index)
	if err := s.drop(req, withDocuments || list.isTemporary(req.Target) && !c.Importer); err != nil {
		return err
	}
	w.Simple(reply.OK)
	return nil
}

// drop deletes the index that req names. It deletes the documents first, so that it can be repeated after a failure.
func (s *Service) drop(req request, withDocuments bool) error {
	if withDocuments {
		req.Op = opDeleteDocuments
		if err := s.deleteAllDocuments(req); err != nil {
			return err
		}
	}
	req.Op = opDrop
	if result, err := s.changeAll(req); err != nil {
		return err
	} else if result == 0 {
		return errNoIndexToDrop
	}
	return nil
}

// indexToDrop returns the index for which a name stands, given the responses to opList. After a drop that has failed
// halfway, only later shards know the name.
func (list parts) indexToDrop(name string) string {
	for _, p := range list {
		if slices.Contains(p.Names, name) {
			break
		}
		if index, ok := p.Aliases[name]; ok {
			return index
		}
	}
	return name
}

// deleteAllDocuments empties an index. So that concurrent writers cannot keep it running, it stops on each shard after
// twice the number of documents that the shard had at first.
func (s *Service) deleteAllDocuments(req request) error {
	deleted := false
	return s.eachShard(func(shard uint32) error {
		for left, first := int64(1), true; left > 0; first = false {
			r, err := s.writeShard(shard, req)
			if err != nil {
				return partialWrite(deleted, err)
			}
			if deleted = deleted || r.Count > 0; r.Count >= int64(r.Total) {
				break
			}
			if first {
				left = 2 * int64(r.Total)
			}
			left -= max(r.Count, 1)
		}
		return nil
	})
}

// List implements FT._LIST. It lists the indexes that all shards have.
func (s *Service) List(c Caller, _ [][]byte, w *resp.Writer) error {
	list, err := s.inspect(c, request{Op: opList})
	if err != nil {
		return err
	}
	var names []string
	for i, p := range list {
		if i == 0 {
			names = p.Names
		}
		names = slices.DeleteFunc(slices.Clone(names), func(name string) bool {
			_, found := slices.BinarySearch(p.Names, name)
			return !found
		})
	}
	w.Set(len(names))
	for _, name := range names {
		w.BulkString(name)
	}
	return nil
}

// Info implements FT.INFO.
func (s *Service) Info(c Caller, args [][]byte, w *resp.Writer) error {
	req := c.request(opInfo, "ft.info", args[1])
	list, err := s.inspect(c, req)
	if err != nil {
		return err
	}
	if len(list) == 0 {
		return errNoIndexToInspect
	}
	def, err := schema.Decode([]byte(list[0].Info.Spec))
	if err != nil {
		return fmt.Errorf("the definition of the index cannot be read: %w", err)
	}
	var sum replica.Info
	allowed := permissionsOf(&req, rights.Read)
	for _, p := range list {
		x := &p.Info
		sum.Docs, sum.Postings, sum.Failures = sum.Docs+x.Docs, sum.Postings+x.Postings, sum.Failures+x.Failures
		sum.HeapBytes, sum.DiskBytes, sum.Built = sum.HeapBytes+x.HeapBytes, sum.DiskBytes+x.DiskBytes, sum.Built+x.Built
		sum.Lags = sum.Lags || x.Lags
		if x.LastError != "" && (allowed == nil || x.LastErrorKey == "" || allowed.AllowsKey([]byte(x.LastErrorKey))) {
			sum.LastError, sum.LastErrorKey = x.LastError, x.LastErrorKey
		}
	}
	sum.Built /= float64(len(list))
	writeInfo(w, def, &sum, s.cursors.counts(def.Name))
	return nil
}
