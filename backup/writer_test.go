package backup_test

import (
	"errors"
	"testing"

	"github.com/larder-db/larder/backup"
)

// TestClaimDetectsSecondWriter checks that a node with a stale or conflicting claim, such as one started from a copied data directory,
// gets ErrOtherWriter.
func TestClaimDetectsSecondWriter(t *testing.T) {
	ctx, p := t.Context(), newArchiveFixture(t)
	p.must(p.location.CheckClaim(ctx, p.cluster(), "node", backup.Claim{}))
	p.must(p.location.PutClaim(ctx, p.cluster(), "node", backup.Claim{Sequence: 1, Token: "a"}))
	p.must(p.location.PutClaim(ctx, p.cluster(), "node", backup.Claim{Sequence: 2, Token: "b"}))
	for own, want := range map[backup.Claim]error{
		{}:                        backup.ErrOtherWriter, // copied before the first claim
		{Sequence: 1, Token: "a"}: backup.ErrOtherWriter,
		{Sequence: 2, Token: "x"}: backup.ErrOtherWriter,
		{Sequence: 2, Token: "b"}: nil,
		{Sequence: 3, Token: "c"}: nil, // saved, and not stored before a crash
	} {
		if err := p.location.CheckClaim(ctx, p.cluster(), "node", own); !errors.Is(err, want) {
			t.Errorf("%+v: %v, want %v", own, err, want)
		}
	}
	if err := p.location.PutClaim(ctx, p.cluster(), "node", backup.Claim{Sequence: 2, Token: "x"}); !errors.Is(err, backup.ErrOtherWriter) {
		t.Errorf("the slower of two claims: %v", err)
	}
	p.must(p.location.CheckClaim(ctx, p.cluster(), "other", backup.Claim{}))
}

// TestMixedLogIsReported checks that verification and restore fail if overlapping chunks have different entries, which releases
// without claims could store.
func TestMixedLogIsReported(t *testing.T) {
	for data, want := range map[string]error{"original": nil, "copy": backup.ErrMixedLog} {
		ctx, p := t.Context(), newArchiveFixture(t)
		p.step(1)
		p.takeBackup(1)
		put := func(first uint64, data string) {
			entries := []backup.Entry{{Index: first, Term: 1, Data: []byte(data)}, {Index: first + 1, Term: 1, Data: []byte(data)}}
			_, err := p.location.PutLog(ctx, backup.LogChunk{Cluster: p.cluster(), Shard: 1, Before: 1, Clock: p.now.UnixMilli()}, entries)
			p.must(err)
		}
		put(2, "original")
		put(3, data)
		h, err := p.location.History(ctx, "", "")
		p.must(err)
		if err := h.CheckOverlaps(ctx); !errors.Is(err, want) {
			t.Errorf("check with entries of the %s: %v, want %v", data, err, want)
		}
		plan, err := h.Plan(ctx, backup.Target{})
		p.must(err)
		for _, err = range plan.Entries(ctx, &plan.Shards[0], 1) {
		}
		if !errors.Is(err, want) {
			t.Errorf("restore with entries of the %s: %v, want %v", data, err, want)
		}
	}
}
