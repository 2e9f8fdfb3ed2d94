package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/history"
)

// migrationTimeout limits how long migrateNearLimit waits for a migration. One that takes longer continues in the
// background.
const migrationTimeout = 15 * time.Second

// migrateNearLimit migrates slots to the other shard and back, while the cache is close to a limit that justifies no
// eviction. The meta leader's links are slow, so the metadata lags behind the shards.
func migrateNearLimit(r *Run, s history.Step, rng *rand.Rand) (string, func()) {
	const description = "migrations near the limit"
	c, via := r.source, r.source.adminNode(s)
	if err := r.settings.change(via, dbSettings{r.settings.roomyLimit(), pick(rng, allKeysPolicies...)}); err != nil {
		return fmt.Sprintf("%s %s: %v", skipped, description, err), noUndo
	}
	time.Sleep(settingsDelay + r.cache.rewritePeriod()) // then earlier settings explain no eviction
	report, err := via.awaitMigrations(func(status.GroupReport) bool { return true })
	if err != nil {
		return fmt.Sprintf("%s %s: %v", skipped, description, err), noUndo
	}

	from, slots := longestRange(report)
	slots.To = min(slots.To, slots.From+pick[uint16](rng, 2, 3)*slotsPerBlock-1)
	to := otherShard(&report, from, rng)
	metaLeader := 0
	for _, n := range report.Nodes {
		if n.ID == report.Groups[0].Leader {
			metaLeader = max(c.NodeIndex(n.Client), 0)
		}
	}
	others := slices.DeleteFunc(slices.Clone(s.Nodes), func(i int) bool { return i == metaLeader })
	delay := time.Duration(50+rng.IntN(151)) * time.Millisecond
	undo := c.setLinks(LinkState{Delay: delay}, c.links(metaLeader, others, true, true)...)
	if err = via.migrateAndWait(from, to, slots); err == nil {
		err = via.migrateAndWait(to, from, slots)
	}
	undo()
	time.Sleep(r.cache.rewritePeriod()) // the clients read each key before later settings can explain its loss
	return fmt.Sprintf("%s, of slots %d to %d, with a delay of %v from and to %s: %v",
		description, slots.From, slots.To, delay, c.Members[metaLeader].name(), err), noUndo
}

// longestRange returns the longest range of slots that belongs to one shard.
func longestRange(report status.Report) (shard uint32, longest metadata.Range) {
	for _, g := range report.Groups {
		for _, owned := range g.Slots {
			if owned.To-owned.From >= longest.To-longest.From {
				shard, longest = g.Group, owned
			}
		}
	}
	return shard, longest
}

// migrateAndWait starts a migration, and waits for its end.
func (n *Node) migrateAndWait(from, to uint32, slots metadata.Range) error {
	err := n.call(http.MethodPost, "/v1/migrations", admin.StartMigration{From: from, To: to, Slots: []metadata.Range{slots}}, nil)
	if err != nil {
		return err
	}
	_, err = n.awaitMigrations(func(g status.GroupReport) bool {
		return g.Group == to && slices.ContainsFunc(g.Slots, func(r metadata.Range) bool { return r.From <= slots.From && slots.To <= r.To })
	})
	return err
}

// awaitMigrations returns the first status in which no migration is in progress and some group satisfies ready.
func (n *Node) awaitMigrations(ready func(status.GroupReport) bool) (status.Report, error) {
	for deadline := time.Now().Add(migrationTimeout); ; time.Sleep(250 * time.Millisecond) {
		report, err := n.status()
		if err == nil && len(report.Migrations) == 0 && slices.ContainsFunc(report.Groups, ready) {
			return report, nil
		}
		if time.Now().After(deadline) {
			return report, errors.Join(fmt.Errorf("a migration has not completed after %v", migrationTimeout), err)
		}
	}
}
