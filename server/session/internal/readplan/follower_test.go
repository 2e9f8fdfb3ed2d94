package readplan

import (
	"iter"
	"testing"
)

func allOffers() iter.Seq[Offer] {
	return func(yield func(Offer) bool) {
		for client := range ClusterReadOnly + 1 {
			for facts := range HasRecentCall << 1 {
				for commands := range BlockingTransaction << 1 {
					if !yield(Offer{client, facts, commands}) {
						return
					}
				}
			}
		}
	}
}

func TestFollowerTakesOnlySafeOffers(t *testing.T) {
	for o := range allOffers() {
		checks := o.Checks()
		if checks&Refuse != 0 {
			continue
		}
		forwarded := o.Client == Forwarded
		for fault, found := range map[string]bool{
			"it is not eligible":                  !o.IsEligible(),
			"the client may not read here":        o.Client == LeaderOnly,
			"it has watched keys":                 o.has(Watching),
			"a command needs the leader":          o.Commands&(NeedsLeader|LongTransaction) != 0,
			"the leader lacks its script":         o.Commands&NewScript != 0,
			"it may change data":                  o.has(MayWrite) && checks&Unchanged == 0,
			"its write could not be forwarded":    o.has(MayWrite) && !forwarded,
			"the leader could spare it the disk":  forwarded && o.has(SlowDisk),
			"it would wait for a call of its own": forwarded && !o.has(MayWrite) && o.has(HasCalls) && o.has(HasRecentCall),
		} {
			if found {
				t.Fatalf("the follower takes %+v with checks %b, although %s", o, checks, fault)
			}
		}
	}
}

func TestFollowerChecks(t *testing.T) {
	for name, c := range map[string]struct {
		offer Offer
		want  Checks
	}{
		"a read":                          {Offer{Forwarded, 0, 0}, NoLaterWrite},
		"a read behind forwarded reads":   {Offer{Forwarded, HasCalls, 0}, Admitted},
		"a write":                         {Offer{Forwarded, MayWrite, 0}, Unchanged | NoLaterWrite},
		"a transaction that pops":         {Offer{Forwarded, MayWrite, BlockingTransaction}, Unchanged | NoLaterWrite},
		"a transaction that blocks":       {Offer{Forwarded, 0, BlockingTransaction}, Refuse},
		"a write that is being queued":    {Offer{Forwarded, MayWrite | Queued, 0}, Refuse},
		"the first EVAL_RO":               {Offer{Forwarded, 0, NewScript}, Refuse},
		"a READONLY client on a bad disk": {Offer{ClusterReadOnly, SlowDisk | HasCalls | HasRecentCall, 0}, 0},
	} {
		if got := c.offer.Checks(); got != c.want {
			t.Errorf("%s: checks %b, want %b", name, got, c.want)
		}
	}
}
