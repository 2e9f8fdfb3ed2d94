package coordinator

import (
	"cmp"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/internal/tick"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/server/node"
)

// A temporary index expires once it is idle on the leaders of all shards. The leader of the first shard that has it then deletes its
// documents and drops it, with the log entries of FT.DROPINDEX DD. Each step checks that the index is still idle on its shard, so any use
// ends the expiry, and a coordinator that has been delayed does no harm.

const (
	expiryPollInterval = time.Second
	// expirySlack delays the poll for a timer, because those of other shards have restarted slightly later.
	expirySlack = 50 * time.Millisecond
)

const errIndexInUse replyError = "ERR the temporary index is in use again"

// checkTemporary returns an error if FT.CREATE has the option TEMPORARY, and the user cannot have that.
func (s *Service) checkTemporary(req *request, def *schema.Definition) error {
	if !def.Temporary {
		return nil
	}
	if err := checkPrefixes(req, def, "TEMPORARY"); err != nil {
		return err
	}
	return checkExpiry(req, def)
}

// checkExpiry returns an error unless the user could itself delete the keys that the expiry of an index deletes.
func checkExpiry(req *request, def *schema.Definition) error {
	for _, name := range []string{"del", "unlink", "ft.dropindex"} {
		deletion := request{Index: req.Index, Command: name, Limits: req.Limits}
		if checkPrefixes(&deletion, def, "TEMPORARY") == nil {
			return nil
		}
	}
	return replyError("NOPERM TEMPORARY deletes the documents of the index, so it needs permission for DEL, UNLINK or FT.DROPINDEX on them")
}

// ExpireIndexes starts the goroutine that drops idle temporary indexes, until Stop.
func (s *Service) ExpireIndexes() {
	s.running.Go(func() {
		for delay := tick.Delay(expiryPollInterval); backoff.Sleep(s.ctx, delay) == nil; {
			delay = s.pollTemporaryIndexes()
		}
	})
}

// pollTemporaryIndexes drops the indexes that have expired, and returns the time until the next poll.
func (s *Service) pollTemporaryIndexes() time.Duration {
	delay, hasIdle := tick.Delay(expiryPollInterval), false
	s.host.Node.Each(func(sh *node.Shard) {
		if sh.Search == nil || !sh.Group.CanRead() || !sh.Engine.Keys().SlotsOf(keyspace.IndexedDB).OwnsAny() {
			return
		}
		for _, left := range timesLeft(sh) {
			if left <= 0 {
				hasIdle = true
			} else if left < delay {
				delay = left + expirySlack
			}
		}
	})
	if hasIdle {
		s.dropIdleIndexes()
	}
	return delay
}

// timesLeft is replica.Replica.TimesLeft for a shard that this node leads. While the shard follows a source, the indexes are used there.
func timesLeft(sh *node.Shard) map[string]time.Duration {
	if keys := sh.Engine.Keys(); keys.ImportsInto(keyspace.IndexedDB) {
		sh.Search.TimesLeft(0)
		return nil
	}
	return sh.Search.TimesLeft(sh.Group.LeaderTerm())
}

// dropIdleIndexes drops the expired indexes for which this node is responsible. After an error, the next poll tries again.
func (s *Service) dropIdleIndexes() {
	list, err := s.inspect(Caller{Arrived: time.Now()}, request{Op: opList})
	if err != nil {
		return
	}
	for i, p := range list {
		if sh := s.host.Node.Shard(p.shard); sh == nil || !sh.Leads() {
			continue
		}
		for _, name := range p.Idle {
			isFirst := !slices.ContainsFunc(list[:i], func(p part) bool { return slices.Contains(p.Names, name) })
			if !isFirst || !list.isIdle(name) {
				continue
			}
			// An index that some shard lacks is absent for clients, so it has no documents.
			req := request{Index: name, Target: name, Command: "ft.dropindex", IfIdle: true}
			if err := s.drop(req, list.isTemporary(name)); err != nil {
				s.host.Log.Debug("the expiry of a temporary search index has stopped", "index", name, "error", err)
			} else {
				s.host.Log.Info("dropped a temporary search index that was idle", "index", name)
			}
		}
	}
}

// isIdle reports whether an index is idle on all shards that have it, given the responses to opList.
func (list parts) isIdle(name string) bool {
	return !slices.ContainsFunc(list, func(p part) bool { return slices.Contains(p.Names, name) && !slices.Contains(p.Idle, name) })
}

// isTemporary reports whether all shards have a temporary index of that name, given the responses to opList.
func (list parts) isTemporary(name string) bool {
	return !slices.ContainsFunc(list, func(p part) bool { return !slices.Contains(p.Temporary, name) })
}

// IsTemporary reports whether a name stands for a temporary index on a local replica. It does not block.
func (s *Service) IsTemporary(name string) bool {
	return slices.ContainsFunc(s.host.Node.Local(), func(sh *node.Shard) bool {
		return sh.Search != nil && sh.Search.IsTemporary(cmp.Or(sh.Search.Aliases()[name], name))
	})
}

// listIndexes answers opList.
func listIndexes(sh *node.Shard) *response {
	r, times := &response{Aliases: sh.Search.Aliases()}, timesLeft(sh)
	for _, d := range sh.Search.Definitions() {
		r.Names = append(r.Names, d.Name)
		if sh.Search.IsTemporary(d.Name) {
			r.Temporary = append(r.Temporary, d.Name)
		}
		if left, exists := times[d.Name]; exists && left <= 0 {
			r.Idle = append(r.Idle, d.Name)
		}
	}
	return r
}

// checkIdle returns errIndexInUse unless an index is idle on a shard, after all writes that have been applied.
func (s *Service) checkIdle(sh *node.Shard, name string, deadline time.Time) error {
	if err := sh.Search.AwaitUses(name, budget.New(nil, deadline, sh.Queries.Done())); err != nil {
		return err
	}
	if left, exists := timesLeft(sh)[name]; !exists || left > 0 {
		return errIndexInUse
	}
	return nil
}

// deleteIfIdle deletes documents of an idle index, which findDocuments has returned. It watches them, so that it deletes none
// that a client writes in the meantime.
func (s *Service) deleteIfIdle(sh *node.Shard, req *request, found [][][]byte, deadline time.Time) error {
	keys, names := make([]keyspace.Key, len(found)), make([]string, len(found))
	for i, args := range found {
		keys[i], names[i] = keyspace.Key{DB: keyspace.IndexedDB, Key: args[0]}, string(args[0])
	}
	watcher := sh.Watch(sh.Group.LeaderTerm())
	defer watcher.Unwatch()
	sh.Engine.Keys().RLock()
	sh.Watches.Add(watcher.Watcher, keys, make([]keyspace.KeyState, len(keys)))
	sh.Engine.Keys().RUnlock()
	if err := s.checkIdle(sh, req.Index, deadline); err != nil {
		return err
	}
	// A write before the watch has restarted the timer only if its key is still a document.
	calls, _, err := s.findDocuments(sh, req.Index, names, deadline)
	if err != nil || len(calls) == 0 {
		return err
	}
	unlink := command.Lookup([]byte("UNLINK"))
	for i, args := range calls {
		calls[i] = [][]byte{[]byte(unlink.Name), args[0]}
	}
	var replies integerReplies
	err = s.host.ProposeWatched(watcher, keyspace.IndexedDB, unlink, &replies, calls...)
	return cmp.Or(writeError(req, unlink.Name, err), replies.err)
}
