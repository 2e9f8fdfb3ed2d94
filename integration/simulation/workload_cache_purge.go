package simulation

import (
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// maxPurgeFailures is the number of failed steps after which a purge is abandoned.
const maxPurgeFailures = 3

// purge is one iteration of CACHE.PURGE. cache.mu guards it.
type purge struct {
	prefix     string
	start, end time.Time // end is zero until the iteration is complete
	uncertain  bool      // a step has failed, and may still take effect
}

// purgePrefix is the operation that purges up to ten keys of one kind.
func purgePrefix(r *Run, s history.Step, rng *rand.Rand) error {
	c := r.cache
	name := pick(rng, slices.DeleteFunc(c.keys(), func(k *cachedKey) bool {
		return k.kind.valueless || k.kind == &sessionKeys || k.kind == &bulkKeys
	})...).name
	p := &purge{prefix: name[:len(name)-1], start: time.Now()}
	c.mu.Lock()
	c.purges = append(c.purges, p)
	c.mu.Unlock()

	client := r.source.newClient(c.db)
	defer client.close()
	client.node = r.source.adminNode(s).index
	for cursor, failures := "0", 0; ; {
		command := []string{"CACHE.PURGE", cursor, p.prefix, "COUNT", "100", "CLUSTER"}
		reply, err := client.do(command...)
		if r.outcomeOf(command, err) != history.OK {
			if failures++; failures == maxPurgeFailures {
				return err
			}
		} else if cursor = reply.Elements[0].Text; cursor == "0" {
			c.mu.Lock()
			p.end, p.uncertain = time.Now(), failures > 0
			c.mu.Unlock()
			return nil
		}
	}
}

// purgeOutcome reports whether a purge may have deleted the known version of a key, and whether one must have done so before
// the key's latest read.
func (c *cache) purgeOutcome(k *cachedKey) (possible, certain bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.purges {
		if strings.HasPrefix(k.name, p.prefix) {
			possible = possible || p.end.IsZero() || p.uncertain || !p.end.Before(k.writtenAt)
			certain = certain || !p.end.IsZero() && p.start.After(k.knownAt) && p.end.Before(k.readAt)
		}
	}
	return possible, certain
}
