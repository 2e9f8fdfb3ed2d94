package invalidate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/larder-db/larder/cmd/internal/transfer"
)

// keyRefusals are the error codes with which Larder refuses to delete the keys of one prefix, but not those of others.
var keyRefusals = []string{"FEEDFULL", "NOPERM"}

// isRefusal reports whether err is an error reply of Larder with one of the codes.
func isRefusal(err error, codes ...string) bool {
	refused, _ := errors.AsType[transfer.ServerError](err)
	code, _, _ := strings.Cut(string(refused), " ")
	return slices.Contains(codes, code)
}

// backlog holds the keys of a rule that Larder has refused to delete. It is no larger than a batch.
type backlog struct {
	keys     []string
	keyBytes int
	from     pglogrepl.LSN // the position before their changes
	refusal  string
}

// apply deletes the keys of a batch, and requests its purges.
func (s *session) apply(ctx context.Context, b batch) error {
	if err := s.awaitVisible(ctx, b.xids); err != nil {
		return err
	}
	if b.needsCatalog {
		if err := s.refreshCatalog(ctx); err != nil {
			return err
		}
	}
	groups := make([][]string, len(b.rules))
	for i, work := range b.rules {
		converted, ok, err := s.db.convertKeys(ctx, &s.Rules[i], work.values)
		if err != nil {
			return err
		}
		groups[i] = append(work.keys, converted...)
		s.status.deletions.Add(float64(len(groups[i])))
		if rule := &s.Rules[i]; work.hasColon && !rule.hasWarnedOfColon {
			rule.hasWarnedOfColon = true
			s.Log.Warn("a column has a value with a colon, whose key a purge would leave stale: write the column as {name:text}, "+
				"and keep other data out of the prefix", "rule", rule)
		}
		if work.truncated {
			s.purges.add(purgeRequest{rule: &s.Rules[i], cause: causeTruncate, from: s.applied})
		}
		if work.unknownKey || !ok {
			s.purges.add(purgeRequest{rule: &s.Rules[i], cause: causeUnknownKey, from: s.applied})
		}
	}
	if err := s.deleteKeys(groups, s.applied); err != nil {
		return err
	}
	for _, commit := range b.commits {
		s.status.delay.Observe(max(time.Since(commit), 0).Seconds())
	}
	s.applied = max(s.applied, b.end)
	s.status.reached(s.invalidated(false))
	return nil
}

// deleteKeys deletes the keys of each rule, whose changes follow the position from. Refused keys go to the rule's
// backlog. If that overflows, a purge replaces it.
func (s *session) deleteKeys(groups [][]string, from pglogrepl.LSN) error {
	if !slices.ContainsFunc(groups, func(keys []string) bool { return len(keys) > 0 }) {
		return nil
	}
	results, err := s.cache.DeleteGroups(groups)
	if err != nil {
		return err
	}
	for i, result := range results {
		if s.status.deletedKeys[i].Add(float64(result.Deleted)); result.Refused == "" {
			continue
		}
		if !isRefusal(result.Refused, keyRefusals...) {
			return fmt.Errorf("delete the keys of %s: %w", &s.Rules[i], result.Refused)
		}
		b := &s.backlogs[i]
		if len(b.keys) == 0 {
			b.from = from
		}
		b.keys, b.refusal = append(b.keys, groups[i]...), describeRefusal(result.Refused)
		for _, key := range groups[i] {
			b.keyBytes += len(key)
		}
		if len(b.keys) > maxBatchEntries || b.keyBytes > maxBatchBytes {
			s.purges.add(purgeRequest{rule: &s.Rules[i], cause: causeRefused, from: b.from})
			*b = backlog{}
		}
	}
	return nil
}

// describeRefusal returns the problem of a rule whose keys Larder refuses to delete. It omits the text of NOPERM, which
// names a key.
func describeRefusal(err error) string {
	if isRefusal(err, "NOPERM") {
		return "Larder refuses to delete its keys: allow the follower's user DEL and CACHE.PURGE on the prefix"
	}
	refused, _ := errors.AsType[transfer.ServerError](err)
	return "Larder refuses to delete its keys: " + string(refused)
}

// retryBacklogs tries again to delete the refused keys.
func (s *session) retryBacklogs() error {
	from, groups := s.invalidated(true), make([][]string, len(s.backlogs))
	for i := range s.backlogs {
		groups[i], s.backlogs[i] = s.backlogs[i].keys, backlog{}
	}
	return s.deleteKeys(groups, from)
}

// startPurges starts the purges that are due. It first checks for the end of the transactions that they wait for.
func (s *session) startPurges(ctx context.Context) error {
	now := time.Now()
	if slices.ContainsFunc(s.purges.pending, func(r purgeRequest) bool { return r.waits && !r.repeat }) {
		current, err := s.db.readSnapshot(ctx)
		if err != nil {
			return err
		}
		s.purges.release(current.xmin)
	}
	s.purges.start(now)
	return nil
}

// stepPurge runs one step of a purge, so that deletions can run between the steps.
func (s *session) stepPurge(ctx context.Context) error {
	run := s.purges.next()
	cursor, deleted, err := s.cache.PurgeStep(run.prefix, shapesOf(run.requests), run.cursor)
	if isRefusal(err, keyRefusals...) {
		s.purges.finish(run, time.Now(), describeRefusal(err))
		return nil
	}
	if err != nil {
		return fmt.Errorf("purge %q: %w", run.prefix, err)
	}
	if run.cursor, run.deleted = cursor, run.deleted+deleted; cursor != 0 {
		return nil
	}
	s.purges.finish(run, time.Now(), "")
	s.status.purges.WithLabelValues(run.cause).Inc()
	s.Log.Info("purged", "prefix", run.prefix, "cause", run.cause, "keys", run.deleted, "took", time.Since(run.began).Round(time.Millisecond))
	if slices.ContainsFunc(run.requests, func(r purgeRequest) bool { return r.waits }) {
		s.Log.Warn("PostgreSQL has long transactions; the purge will be repeated when they have ended", "prefix", run.prefix)
	}
	if len(s.purges.runs) == 0 && slices.ContainsFunc(run.requests, purgeRequest.startingUp) {
		return s.checkpoint(ctx) // become ready without waiting for the next check
	}
	return nil
}
