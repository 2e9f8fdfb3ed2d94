package status

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
)

// catchingUpSuffix ends the error text of a promotion that only needs more time. Clients match it.
const catchingUpSuffix = "it is still catching up: repeat the request at once, as larder cluster promote does"

// IsCatchingUp reports whether a promotion has failed only because the standby needs more time than one request has.
func IsCatchingUp(err error) bool {
	return err != nil && strings.HasSuffix(err.Error(), catchingUpSuffix)
}

// PromoteOp returns the Op that would promote the cluster now. If the shards are not at a common restore point, unready
// gives the reason, and the Op has Force set and the last time that all shards have reached.
func PromoteOp(d *metadata.Cluster, shards map[uint32]metadata.StandbyShard) (o metadata.Promote, unready string) {
	o.RestorePoint = d.RestorePoint.Moment()
	least, most := int64(math.MaxInt64), int64(0)
	for _, s := range d.Shards {
		if at := shards[s.ID]; !d.RestorePoint.Lacks(s.ID) {
			least, most = min(least, at.Moment), max(most, at.Moment)
		}
	}
	if unready = plan.WhyNotAtRestorePoint(d, shards); unready == "" && plan.ShardsToFollow(d, shards) != nil {
		unready = "the slot map is not yet that of the source"
	}
	if o.Moment, o.Force = most, unready != ""; o.Force {
		o.Moment = min(least, most)
		if d.RestorePoint != nil {
			o.Moment = max(o.Moment, d.RestorePoint.Before)
		}
	}
	return o, unready
}

// IsCaughtUp reports whether a search since the start of the promotion has found no newer reachable restore point. One
// shard's search is sufficient, since a restore point needs the logs of all shards.
func IsCaughtUp(d *metadata.Cluster, shards map[uint32]metadata.StandbyShard) bool {
	return slices.ContainsFunc(d.Shards, func(s metadata.Shard) bool {
		at, known := shards[s.ID]
		return known && !at.Ended && !at.Looking && !at.NextIsEarlier && at.Next <= d.RestorePoint.Moment()
	})
}

// PromotionAdvice returns the suffix for the error of a promotion that is not ready, and whether an attempt to catch up
// has failed.
func PromotionAdvice(d *metadata.Cluster, shards map[uint32]metadata.StandbyShard) (advice string, failing bool) {
	const force = ". Fix the cause and promote again, or use --force to give up the writes that the standby lacks"
	advice = "; " + catchingUpSuffix
	for _, s := range d.Shards {
		switch at, known := shards[s.ID]; {
		case at.Failing:
			return " (" + at.Error + ")" + force, true
		case !known && !d.RestorePoint.Lacks(s.ID):
			advice = force
		}
	}
	return advice, false
}

// PromotionWarnings describes the writes and users that a promotion now would miss.
func PromotionWarnings(d *metadata.Cluster, shards map[uint32]metadata.StandbyShard) (warnings []string) {
	if !IsCaughtUp(d, shards) {
		warnings = append(warnings, "the standby had not caught up, so follow-from may have later writes: larder backup diff lists them")
	}
	for _, s := range d.Shards {
		at := shards[s.ID]
		for _, text := range []string{cmp.Or(at.Unreachable, at.Error), at.UsersError} {
			if text != "" && len(warnings) < maxListed && !slices.Contains(warnings, text) {
				warnings = append(warnings, text)
			}
		}
	}
	return warnings
}
