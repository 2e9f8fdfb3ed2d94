package session

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/keyshape"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/timers"
)

// A step of CACHE.PURGE covers a range of the key order within one shard. Afterwards the range has no value with the
// prefix that was stored or leased before the step began:
//
//  1. The step lists the matching leases.
//  2. It commits an empty entry. A fill whose lease had already ended precedes that entry, even if it timed out.
//  3. It scans the keys and their notes, which include stale values and negative entries.
//  4. It logs DEL for the keys of 1 and 3. That voids their leases, and follows any fill that is in flight.

const (
	// purgeScanCount is the number of keys that a step reads between checks of its limits.
	purgeScanCount = 100
	// maxPurgeBytes limits the key names that one scan collects, and those in one DEL. The last key may exceed it.
	maxPurgeBytes = 1 << 20
	// maxPurgeDeletions limits the keys in one DEL.
	maxPurgeDeletions = 1000
)

// PurgeStep holds the arguments of CACHE.PURGE.
type PurgeStep struct {
	Cursor uint64
	Prefix []byte
	// Shapes, if there are any, restrict the step to the keys that have one of them and are no locks. See package keyshape.
	Shapes []string
	Count  int // how many keys to examine, approximately
	// AllNodes redirects the client if another node has the cursor's slot. Otherwise such slots are skipped, as by SCAN.
	AllNodes bool
}

// purgeRun is one execution of CACHE.PURGE.
type purgeRun struct {
	PurgeStep
	caller
	host      *Host
	addresses addressChoice
	wrote     []logPosition // for WAIT
}

// Purge runs one step of CACHE.PURGE on a worker, and replies with the next cursor and the number of deleted keys.
func (c Client) Purge(args [][]byte, step PurgeStep) {
	s := c.s
	p := &purgeRun{PurgeStep: step, caller: s.caller(), host: s.host, addresses: s.addressChoice()}
	p.Prefix = bytes.Clone(step.Prefix)
	s.replyFromPool(s.host.Workers.Proposals, nil, args, func(_ [][]byte, w *resp.Writer) {
		if reply := p.run(); reply[0] == '-' {
			gather.WriteError(w, reply)
		} else {
			w.Raw(reply)
		}
	}, &p.wrote)
}

// run executes the step and returns the encoded reply. While the cursor's slot is migrating, it retries for Host.retryTimeout.
func (p *purgeRun) run() (reply []byte) {
	for until := time.Now().Add(p.host.retryTimeout); time.Now().Before(until); time.Sleep(timers.MinPollInterval) {
		shard, why := p.locate()
		switch sh := p.host.Node.Shard(shard); {
		case why != "":
			return encodeError(why)
		case shard == node.Nobody:
			return purgeReply(0, 0)
		case (sh == nil || !sh.Leads()) && p.host.PurgeOn != nil && p.host.Node.Routing.Load().Sharded():
			reply, _ = p.host.PurgeOn(shard, p.db, p.importer, p.PurgeStep)
		case sh != nil && sh.Use():
			reply = p.purgeRange(sh)
			sh.Unuse()
		}
		if reply != nil {
			return reply
		}
	}
	return encodeError(TryAgain.Error())
}

// locate returns the shard for the cursor, which it may advance, or an error text. Both are zero if no slots are left.
func (p *purgeRun) locate() (shard uint32, why string) {
	switch m, slot := (master{host: p.host}), gather.CursorSlot(p.Cursor); {
	case slot >= metadata.Slots:
	case !p.host.Node.Clustered:
		if shard = p.host.Node.Routing.Load().OwnerIn(p.db, slot).Shard; shard == node.Nobody {
			why = NoLeader.Error()
		}
	case p.AllNodes:
		m.refresh()
		if shard = m.shardOf(slot); shard == node.Nobody {
			why = redirection(m.routing, slot, p.addresses).Error()
		}
	default:
		why = m.selectShards(false, false)
		p.Cursor, shard = (&gather.Scan{ShardOf: m.shardOf}).Seek(p.Cursor)
	}
	return shard, why
}

// PurgeShard runs a step of CACHE.PURGE for another node, on a shard that the caller keeps open, and returns the encoded reply.
// It returns false, without any effect, if the shard does not own the cursor's slot.
func (h *Host) PurgeShard(sh *node.Shard, db int, importer bool, step PurgeStep) (reply []byte, done bool) {
	reply = (&purgeRun{PurgeStep: step, caller: callerIn(db, importer), host: h}).purgeRange(sh)
	return reply, reply != nil
}

// purgeRange runs the step on sh and returns the encoded reply. It returns nil, without any effect, if a migration interferes.
// A frozen slot may already take fills in another shard, so the range has only slots that sh owns.
func (p *purgeRun) purgeRange(sh *node.Shard) []byte {
	del := command.Lookup([]byte("DEL"))
	if why := WriteRefusal(sh, p.db, del, p.importer); why != "" {
		return encodeError(why)
	}
	table, first := sh.Engine.Keys().SlotsOf(p.db), gather.CursorSlot(p.Cursor)
	end := first
	for end < metadata.Slots && table.State(uint16(end)) == keyspace.Owned {
		end++
	}
	if end == first {
		return nil
	}
	var shapes *keyshape.Set
	leased := sh.Leases.KeysWithPrefix(p.db, p.Prefix)
	if len(p.Shapes) > 0 {
		var err error
		if shapes, err = keyshape.Compile(p.Shapes); err != nil {
			return encodeError("ERR invalid shape: " + err.Error())
		}
		leased = slices.DeleteFunc(leased, func(key []byte) bool { return !shapes.Matches(key) })
	}
	if err := sh.ProposeAndWait(context.Background(), &engine.Batch{}); err != nil {
		return noLeaderReply
	}
	keys, next, err := p.collectKeys(sh, end, shapes)
	if err != nil {
		return encodeError(p.host.readFailure("CACHE.PURGE", fmt.Errorf("shard %d: %w", sh.ID, err)))
	}
	if sh.Engine.Keys().SlotsOf(p.db) != table {
		return nil
	}
	if next != 0 {
		end = min(end, gather.CursorSlot(next)+1)
	}
	keys = slices.DeleteFunc(append(keys, leased...), func(key []byte) bool {
		slot := int(keyspace.Slot(key))
		return slot < first || slot >= end
	})
	slices.SortFunc(keys, bytes.Compare)
	return p.deleteKeys(sh, del, slices.CompactFunc(keys, bytes.Equal), next)
}

// collectKeys returns the matching keys and notes from the cursor on, and the cursor up to which the list is complete.
// That cursor is at most at the start of the slot end. The streams of feeds are omitted, because DEL refuses them. shapes may be nil.
func (p *purgeRun) collectKeys(sh *node.Shard, end int, shapes *keyshape.Set) (keys [][]byte, next uint64, err error) {
	for {
		keys, next, err = p.scanKeys(sh, end, shapes)
		if !errors.Is(err, keyspace.ErrViewInterrupted) {
			return keys, next, err
		}
	}
}

// scanKeys is collectKeys, except that the undo of a script can interrupt it.
func (p *purgeRun) scanKeys(sh *node.Shard, end int, shapes *keyshape.Set) (keys [][]byte, next uint64, err error) {
	view := keyspace.DetachOptions{Past: true, DB: p.db, Now: sh.Group.Now(), Importer: p.importer}
	_, err = sh.Engine.Keys().DetachWith(view, func(tx *keyspace.Tx) {
		size := 0
		visit := func(key []byte) {
			if bytes.HasPrefix(key, p.Prefix) && !tx.Feeds().IsStream(p.db, key) && (shapes == nil || shapes.Matches(key)) {
				keys, size = append(keys, bytes.Clone(key)), size+len(key)
			}
		}
		limit := keyspace.SlotCursor(end) // 0 is the end of the key order
		for _, scan := range []func(from uint64, count int) uint64{
			func(from uint64, count int) uint64 {
				return tx.Scan(p.db, from, count, func(key []byte, _ keyspace.Entry) { visit(key) })
			},
			func(from uint64, count int) uint64 { return tx.ScanNotes(p.db, from, count, visit) },
		} {
			at := tx.DecodeCursor(p.Cursor)
			size = 0
			for left := p.Count; left > 0 && size < maxPurgeBytes; left -= purgeScanCount {
				if at = scan(at, min(left, purgeScanCount)); at == 0 || limit != 0 && at >= limit {
					at = limit
					break
				}
			}
			limit = at
		}
		next = tx.EncodeCursor(limit)
		if shapes != nil {
			keys = slices.DeleteFunc(keys, func(key []byte) bool { return tx.IsLock(p.db, key) })
		}
	})
	return keys, next, err
}

// deleteKeys logs DEL commands for the keys, and returns the encoded reply of the step.
func (p *purgeRun) deleteKeys(sh *node.Shard, del *command.Command, keys [][]byte, next uint64) []byte {
	deleted := int64(0)
	for len(keys) > 0 {
		args, size := [][]byte{[]byte(del.Name)}, 0
		for len(keys) > 0 && len(args) <= maxPurgeDeletions && size < maxPurgeBytes {
			args, size, keys = append(args, keys[0]), size+len(keys[0]), keys[1:]
		}
		reply := p.host.writeOnWorker(sh, &p.caller, del, args, &p.wrote)
		if reply[0] == '-' {
			return reply
		}
		deleted += gather.Integer(reply)
	}
	return purgeReply(next, deleted)
}

func purgeReply(next uint64, deleted int64) []byte {
	cursor := strconv.FormatUint(next, 10)
	return fmt.Appendf(nil, "*2\r\n$%d\r\n%s\r\n:%d\r\n", len(cursor), cursor, deleted)
}
