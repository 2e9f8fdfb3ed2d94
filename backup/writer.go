package backup

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"
)

// A copy of a data directory has the same IDs and Raft terms as the original, so their log chunks are
// indistinguishable. To lock one of them out, a node stores a new claim before it first writes to a location, and
// periodically afterwards:
//
//	<cluster>/writers/<node>/<sequence>    a random token; since release 0.12.0, preceded by its date and a space
//
// The node saves each claim in its data directory first. A stored claim that the directory does not know must therefore
// come from a copy.

// Claim identifies the data directory that last wrote to a location as a given node.
type Claim struct {
	Sequence uint64 `json:"sequence"`
	Token    string `json:"token"`
}

// DatedToken returns a Claim.Token that also shows until when the node has run. Earlier releases only compare tokens, so they accept it.
func DatedToken(now time.Time, random string) string {
	return now.UTC().Format(clockLayout) + " " + random
}

// Date returns the time that was passed to DatedToken.
func (c Claim) Date() (date time.Time, ok bool) { return parseTokenDate(c.Token) }

// parseTokenDate returns the time that was passed to DatedToken.
func parseTokenDate(token string) (date time.Time, ok bool) {
	text, _, _ := strings.Cut(token, " ")
	date, err := time.Parse(clockLayout, text)
	return date, err == nil
}

// ErrOtherWriter reports that a copy of a node's data directory has stored a claim.
var ErrOtherWriter = errors.New("another copy of this node's data directory has written there, and two histories must not mix: " +
	"restart a single node, which then takes a new cluster ID; give a cluster a new directory or prefix in backup-to")

// claimDir returns the directory of a node's claims, with a trailing slash.
func claimDir(clusterID, nodeID string) string { return path.Join(clusterID, "writers", nodeID) + "/" }

// claimName returns the object name of a claim. Names sort by sequence number.
func claimName(clusterID, nodeID string, sequence uint64) string {
	return fmt.Sprintf("%s%020d", claimDir(clusterID, nodeID), sequence)
}

// CheckClaim returns ErrOtherWriter if a claim is stored that supersedes own or differs from it. A node that has made no claim passes the zero Claim.
func (p *Location) CheckClaim(ctx context.Context, clusterID, nodeID string, own Claim) error {
	ownName, newest := claimName(clusterID, nodeID, own.Sequence), ""
	err := p.bucket.scan(ctx, claimDir(clusterID, nodeID), claimName(clusterID, nodeID, max(own.Sequence, 1)-1), func(o Object) bool {
		newest = o.Name
		return newest <= ownName
	})
	if err != nil || newest == "" {
		return err
	}
	if newest == ownName {
		token, err := p.bucket.get(ctx, ownName, nil)
		if errors.Is(err, ErrNotFound) || err == nil && string(token) == own.Token {
			return nil // if a copy has deleted the claim just now, the next check finds the copy's
		}
		if err != nil {
			return err
		}
	}
	return fmt.Errorf("%s: %w", p.bucket.Describe(), ErrOtherWriter)
}

// NewestClaim returns the object name of a node's last claim, or "" if it has none.
func (p *Location) NewestClaim(ctx context.Context, clusterID, nodeID string) (name string, err error) {
	err = p.bucket.scan(ctx, claimDir(clusterID, nodeID), "", func(o Object) bool {
		name = o.Name
		return true
	})
	if err != nil {
		return "", err
	}
	return name, nil
}

// PutClaim stores a claim and deletes its predecessor. It returns ErrOtherWriter if a copy stored that sequence number
// first.
func (p *Location) PutClaim(ctx context.Context, clusterID, nodeID string, c Claim) error {
	err := p.bucket.put(ctx, claimName(clusterID, nodeID, c.Sequence), []byte(c.Token))
	if errors.Is(err, ErrExists) {
		return fmt.Errorf("%s: %w", p.bucket.Describe(), ErrOtherWriter)
	}
	if err == nil && c.Sequence > 1 {
		_ = p.bucket.Delete(ctx, claimName(clusterID, nodeID, c.Sequence-1)) // old claims are harmless, and deleting may be forbidden
	}
	return err
}

// ErrMixedLog reports that two log chunks have different entries at the same index and term.
var ErrMixedLog = errors.New("two copies of a data directory have stored their logs under one cluster ID")

// CheckOverlaps compares the log chunks that overlap within a term, of which a healthy log has few. It returns ErrMixedLog if two of them differ.
// Chunks that are encrypted for an unknown key are skipped.
func (h *History) CheckOverlaps(ctx context.Context) error {
	for _, pair := range h.overlaps {
		first, err := h.location.ReadLog(ctx, &pair[0])
		var second []Entry
		if err == nil {
			second, err = h.location.ReadLog(ctx, &pair[1])
		}
		if err == nil {
			err = compareOverlap(&pair[0], first, second)
		}
		if err != nil && !errors.Is(err, ErrLocked) && !h.location.lacksAny(ctx, pair[0].Name(), pair[1].Name()) {
			return err
		}
	}
	return nil
}

// lacksAny reports whether one of some objects is certainly absent, as when it has been pruned since it was listed.
func (p *Location) lacksAny(ctx context.Context, names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return p.bucket.confirmAbsence(ctx, name) == nil })
}

// overlapsOf returns the pairs of chunks that have entries of the same index and term. log is in the order of first entries.
func overlapsOf(log []LogChunk) (pairs [][2]LogChunk) {
	furthest := map[uint64]LogChunk{} // by term
	for _, s := range log {
		if s.Pieces > 0 {
			continue
		}
		before := furthest[s.Term]
		if before.Last >= s.First {
			pairs = append(pairs, [2]LogChunk{before, s})
		}
		if s.Last > before.Last {
			furthest[s.Term] = s
		}
	}
	return pairs
}

// compareOverlap returns ErrMixedLog if the entries of chunk s differ from later entries with the same index and term.
func compareOverlap(s *LogChunk, entries, later []Entry) error {
	for _, e := range later {
		if e.Index < s.First || e.Index > s.Last || e.Term != s.Term {
			continue
		}
		if string(entries[e.Index-s.First].Data) != string(e.Data) {
			return fmt.Errorf("shard %d has two different entries %d: %w", s.Shard, e.Index, ErrMixedLog)
		}
	}
	return nil
}
