package simulation

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/agent"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/integration/history"
)

const (
	shortLivedDB       = 12
	shortLivedPrefix   = "short:"
	shortLivedInterval = 10 * time.Millisecond
	shortLivedTags     = 64
	// A group has more keys than a small migration leaves pending, so they are sent during its walk.
	keysPerGroup      = 10
	maxLiveGroups     = 4
	groupsPerList     = 4
	shortListElements = 40
	stepsPerColdStart = 200

	// The lasting keys make the walk of a migration take several steps.
	lastingTags       = 50
	lastingKeysPerTag = 30
)

// shortLivedFeatures have this workload, in cluster mode and without it.
var shortLivedFeatures = []string{"short-lived", "database-short-lived"}

// tuneMigrator scales the steps of migrations down and makes their reads slow, so that little data reaches all their paths.
func (c *Cluster) tuneMigrator(o *agent.MigratorOptions) {
	const readTime = 20 * time.Millisecond
	if !c.smallMigrations {
		return
	}
	o.Part, o.Entry, o.Few = 4<<10, 16<<10, 8
	export := o.ExportIn
	o.ExportIn = func(databases keyspace.DatabaseSet, ranges []keyspace.SlotRange) *keyspace.SlotExport {
		x := export(databases, ranges)
		x.SetReadHook(func() { time.Sleep(readTime) })
		return x
	}
}

// shortLived creates groups of keys and large lists, and deletes them a few steps later, while its lasting keys keep leaving memory.
// No name is used twice, so no later write can hide a deletion that a migration has lost.
type shortLived struct {
	owner  *Run
	client *client
	live   []*keyGroup     // whose deletion has not been acknowledged, oldest first
	mayBe  map[string]bool // keys that may exist, although they are not lasting
	listed map[string]bool // by verify
	err    error
}

// keyGroup is a set of keys in one slot.
type keyGroup struct {
	tag       string
	keys      []string
	hasList   bool
	created   history.Outcome // Unknown also if only some of its commands have succeeded
	mayBeGone bool            // a deletion has had an unknown outcome
}

func newShortLived(r *Run) workload { return &shortLived{owner: r, mayBe: map[string]bool{}} }

func lastingKeys(tag int) (keys []string) {
	for i := range lastingKeysPerTag {
		keys = append(keys, fmt.Sprint(shortLivedPrefix, "{lasting", tag, "}", i))
	}
	return keys
}

// setAll returns the command that gives all keys one value.
func setAll(keys []string, value string) []string {
	args := []string{"MSET"}
	for _, key := range keys {
		args = append(args, key, value)
	}
	return args
}

func (w *shortLived) setup() error {
	w.client = w.owner.source.newClient(w.owner.durableDB(shortLivedDB))
	if err := w.owner.protect(w.client.number); err != nil {
		return err
	}
	for tag := range lastingTags {
		if _, err := w.client.retry(setAll(lastingKeys(tag), strings.Repeat("v", 100))...); err != nil {
			return err
		}
	}
	return nil
}

func (w *shortLived) run(stop <-chan struct{}) {
	defer w.client.close()
	rng, steps := newRand(w.owner.Seed, "short-lived"), 0
	every(shortLivedInterval, stop, func() {
		if steps%stepsPerColdStart == 0 {
			w.owner.reloadSomeNode(rng)
		}
		steps++
		if len(w.live) < maxLiveGroups && (len(w.live) == 0 || rng.IntN(2) == 0) {
			w.create(rng, steps)
		} else {
			w.deleteOldest()
		}
	})
}

// create adds a group. With a list, it also lets a lasting list grow, whose new nodes the deletion removes again.
func (w *shortLived) create(rng *rand.Rand, number int) {
	g := &keyGroup{tag: fmt.Sprint(shortLivedPrefix, "{", rng.IntN(shortLivedTags), "}"), hasList: rng.IntN(groupsPerList) == 0}
	for i := range keysPerGroup {
		g.keys = append(g.keys, fmt.Sprint(g.tag, number, ":", i))
	}
	g.created = w.send(setAll(g.keys, "v"))
	if g.hasList && g.created == history.OK {
		list, elements := fmt.Sprint(g.tag, number, ":list"), slices.Repeat([]string{strings.Repeat("e", 250)}, shortListElements)
		g.keys, w.mayBe[g.tag] = append(g.keys, list), true
		if w.send(append([]string{"RPUSH", list}, elements...)) != history.OK {
			g.created = history.Unknown
		}
		w.send(append([]string{"RPUSH", g.tag}, elements...))
	}
	if g.created == history.Failed {
		return
	}
	w.live = append(w.live, g)
	for _, key := range g.keys {
		w.mayBe[key] = true
	}
}

func (w *shortLived) send(args []string) history.Outcome {
	_, err := w.client.do(args...)
	return w.owner.outcomeOf(args, err)
}

func (w *shortLived) deleteOldest() {
	g := w.live[0]
	args := append([]string{"DEL"}, g.keys...)
	reply, err := w.client.do(args...)
	if outcome := w.owner.outcomeOf(args, err); outcome != history.OK {
		g.mayBeGone = g.mayBeGone || outcome == history.Unknown
		return
	}
	w.live = w.live[1:]
	if g.hasList {
		w.send([]string{"LTRIM", g.tag, "0", strconv.Itoa(shortListElements - 1)})
	}
	if g.created != history.OK { // its write may still arrive
		return
	}
	for _, key := range g.keys {
		delete(w.mayBe, key)
	}
	if !g.mayBeGone && reply.Text != strconv.Itoa(len(g.keys)) && w.err == nil {
		w.err = fmt.Errorf("DEL has found %s of the %d keys from %s on", reply.Text, len(g.keys), g.keys[0])
	}
}

func (w *shortLived) verify() (err error) {
	defer w.client.close()
	if w.listed, err = w.client.keys(shortLivedPrefix + "*"); err != nil {
		return err
	}
	others := maps.Clone(w.listed)
	for tag := range lastingTags {
		for _, key := range lastingKeys(tag) {
			if !others[key] {
				return fmt.Errorf("the key %s is missing", key)
			}
			delete(others, key)
		}
	}
	maps.DeleteFunc(others, func(key string, _ bool) bool { return w.mayBe[key] })
	if len(others) > 0 {
		err = fmt.Errorf("%d deleted keys exist again, such as %s", len(others), slices.Min(slices.Collect(maps.Keys(others))))
	}
	return errors.Join(w.err, err)
}

func (w *shortLived) checkLiveness() error {
	defer w.client.close()
	_, err := w.client.retry("DEL", shortLivedPrefix+"{0}absent")
	return err
}

func (w *shortLived) verifyCopy(c *Cluster) error {
	reader := c.newClient(w.client.number)
	defer reader.close()
	got, err := reader.keys(shortLivedPrefix + "*")
	if err == nil && !maps.Equal(got, w.listed) {
		return fmt.Errorf("%d keys match %s*, and they differ from the %d of the source", len(got), shortLivedPrefix, len(w.listed))
	}
	return err
}
