package coordinator

import (
	"errors"
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/server/resp"
)

// Clients compare these texts, which are Redis's.
const (
	errAliasExists  replyError = "Alias already exists"
	errNoAlias      replyError = "Alias does not exist"
	errAliasIsIndex replyError = "Alias conflicts with an existing index name"
	errNoTarget     replyError = "Unknown index name (or name is an alias itself)"
)

// changeAll sends a change of the definitions to all shards. The first one with slots decides: if it refuses, changeAll
// returns its negative reply and changes nothing. Otherwise it returns 1 if any shard has changed, and else 0.
func (s *Service) changeAll(req request) (result int64, err error) {
	req.SkipEmpty = true
	decided := false
	var emptyShards []uint32
	err = s.eachShard(func(shard uint32) error {
		if result < 0 {
			return nil
		}
		r, err := s.writeShard(shard, req)
		switch {
		case err != nil:
			return partialWrite(result > 0, err)
		case r.ownsNoSlots():
			emptyShards = append(emptyShards, shard)
		case !decided, req.Op == opCreate && result == 0:
			result, decided, req.Replace = r.Count, true, true
		case r.Count < 0:
			return fmt.Errorf("shard %d has another definition of that name, or lacks the index; run FT.DROPINDEX, and create the index again", shard)
		default:
			result = max(result, r.Count)
		}
		return nil
	})
	if err != nil || result < 0 {
		return result, err
	}
	// A migration to a shard without slots may be in progress. If the shard refuses, it gets the definitions from there.
	req.SkipEmpty = false
	for _, shard := range emptyShards {
		r, err := s.writeShard(shard, req)
		if drop := req; err == nil && r.Count < 0 && req.Op == opCreate { // it has an outdated index of that name
			drop.Op = opDrop
			if _, err = s.writeShard(shard, drop); err == nil {
				_, err = s.writeShard(shard, req)
			}
		}
		if err != nil {
			return 0, partialWrite(result > 0, err)
		}
	}
	return result, nil
}

// maxAlterAttempts limits how often FT.ALTER starts over because another command has changed the index.
const maxAlterAttempts = 16

// Alter implements FT.ALTER. If only some shards have the fields of the last FT.ALTER, it adds them to the others.
func (s *Service) Alter(c Caller, args [][]byte, w *resp.Writer) error {
	fields, err := schema.AddedFields(args[2:])
	if err != nil {
		return replyError(err.Error())
	}
	for range maxAlterAttempts {
		list, err := s.inspect(c, c.request(opDefinition, "ft.alter", args[1]))
		if err != nil {
			return err
		} else if len(list) == 0 {
			return errNoIndexToInspect
		}
		req, current := c.request(opAlter, "ft.alter", args[1]), list[0].Info.Spec
		req.Target, req.Spec = list[0].Target, schema.Alter(current, fields)
		if slices.ContainsFunc(list, func(p part) bool { return schema.Extends(current, p.Info.Spec) && schema.EndsWith(current, fields) }) {
			req.Spec = []byte(current)
		}
		if _, err := schema.Decode(req.Spec); err != nil {
			return err
		}
		if result, err := s.changeAll(req); err != nil {
			return err
		} else if result > 0 {
			w.Simple(reply.OK)
			return nil
		}
	}
	return errors.New("other commands keep changing the index; repeat FT.ALTER")
}

// AddAlias implements FT.ALIASADD.
func (s *Service) AddAlias(c Caller, args [][]byte, w *resp.Writer) error {
	return s.setAlias(c, c.request(opSetAlias, "ft.aliasadd", args[1]), args[2], w)
}

// UpdateAlias implements FT.ALIASUPDATE.
func (s *Service) UpdateAlias(c Caller, args [][]byte, w *resp.Writer) error {
	req := c.request(opSetAlias, "ft.aliasupdate", args[1])
	req.Replace = true
	return s.setAlias(c, req, args[2], w)
}

func (s *Service) setAlias(c Caller, req request, index []byte, w *resp.Writer) error {
	if req.Index == "" || len(req.Index) > schema.MaxNameBytes {
		return fmt.Errorf("an alias must have 1 to %d bytes", schema.MaxNameBytes)
	}
	list, err := s.inspect(c, request{Op: opList})
	if err != nil {
		return err
	}
	req.Target = string(index)
	if len(list) == 0 || slices.ContainsFunc(list, func(p part) bool { return !slices.Contains(p.Names, req.Target) }) {
		return errNoTarget
	}
	switch result, err := s.changeAll(req); {
	case err != nil:
		return err
	case result == command.IndexIsAbsent:
		return errNoTarget
	case result == command.AliasIsIndex:
		return errAliasIsIndex
	case result <= 0 && !req.Replace:
		return errAliasExists
	}
	w.Simple(reply.OK)
	return nil
}

// DeleteAlias implements FT.ALIASDEL.
func (s *Service) DeleteAlias(c Caller, args [][]byte, w *resp.Writer) error {
	if result, err := s.changeAll(c.request(opDropAlias, "ft.aliasdel", args[1])); err != nil {
		return err
	} else if result == 0 {
		return errNoAlias
	}
	w.Simple(reply.OK)
	return nil
}
