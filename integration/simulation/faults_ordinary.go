package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// An ordinary day has only events that need no operator, on nodes that are nearly full. Its control is the time before, in which
// the same clients must have caused no eviction, refusal or alert.

// ordinaryWindow is how long the effects of each event are watched.
const ordinaryWindow = 3 * time.Second

// growingData lists the features that could fill the nodes during an ordinary day.
var growingData = append([]string{"histories", "queues", "huge-collection", "cold-scripts", "shared-connections", "heavy-clients", "deferred-lookups", "shards", "databases"}, otherLimits...)

// ordinaryEvent is one event of an ordinary day.
type ordinaryEvent struct {
	name      string
	restarted *Node // whose counters begin again, or nil
	happen    func() error
}

// ordinaryDay steps the clocks, restarts a node, moves all nodes to new addresses, and closes blocked clients, in any order.
func ordinaryDay(r *Run, s history.Step, rng *rand.Rand) (string, func()) {
	description, c := "an ordinary day", r.source
	defer r.cache.keptBulkKeys.Store(nil)
	if err := errors.Join(c.AwaitHealthy(), r.fillNearLimit(), c.checkNoAlert()); err != nil {
		return fmt.Sprintf("%s %s: %v", skipped, description, err), noUndo
	}
	setClocks := func(d time.Duration) ordinaryEvent {
		return ordinaryEvent{fmt.Sprint("clocks at ", d), nil, func() error {
			each(c.Members, func(n *Node) { n.setClockError(d) })
			return nil
		}}
	}
	killed := c.Members[s.Nodes[0]]
	events := []ordinaryEvent{
		setClocks(pick[time.Duration](rng, -5, -2, 2, 5) * time.Second),
		{"closing workers", nil, r.closeWorkers},
		{"kill of " + killed.name(), killed, func() error { killed.Kill(); killed.Start(); return nil }},
	}
	for _, n := range c.Members {
		events = append(events, ordinaryEvent{"new address of " + n.name(), n, n.moveClusterPort})
	}
	rng.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
	for _, e := range append(events, setClocks(0)) {
		description += "; " + e.name
		if err := r.checkHarmless(e); err != nil {
			c.fail(fmt.Errorf("%s: %w", description, err))
		}
	}
	return description, noUndo
}

// checkHarmless returns an error if an event causes an eviction, a refusal, or an alert that lasts.
func (r *Run) checkHarmless(e ordinaryEvent) error {
	c := r.source
	evicted, refused := c.evictedKeys(), r.cache.refusedWrites.Load()
	delete(evicted, e.restarted)
	err := errors.Join(e.happen(), c.AwaitHealthy())
	time.Sleep(ordinaryWindow)
	for end := time.Now().Add(maxSilentOutage); ; time.Sleep(time.Second) {
		if alert := c.checkNoAlert(); alert == nil || time.Now().After(end) {
			err = errors.Join(err, alert)
			break
		}
	}
	after := c.evictedKeys()
	for _, n := range c.Members {
		if after[n] > evicted[n] {
			err = errors.Join(err, fmt.Errorf("%s has evicted %d keys", n.name(), after[n]-evicted[n]))
		}
	}
	if count := r.cache.refusedWrites.Load() - refused; count > 0 {
		err = errors.Join(err, fmt.Errorf("%d writes were refused", count))
	}
	return err
}

// checkNoAlert returns an error if a node is down or has the condition of an alert, or if the status warns of a clock.
func (c *Cluster) checkNoAlert() error {
	for _, n := range c.Members {
		info, err := n.Command("INFO", "everything")
		if err != nil {
			return fmt.Errorf("%s: %w", n.name(), err)
		}
		if field := alertingFields.FindString(info.Text); field != "" {
			return fmt.Errorf("%s reports %s", n.name(), field)
		}
	}
	status, err := c.Members[0].status()
	if warnings := status.ClockWarnings(); err == nil && len(warnings) > 0 {
		err = fmt.Errorf("the status warns %q", warnings)
	}
	return err
}

// moveClusterPort restarts the node at another cluster address. Clients find it as before.
func (n *Node) moveClusterPort() error {
	n.Stop()
	n.extraArgs = append(n.extraArgs, "--cluster-port", strconv.Itoa(peerPort+1))
	n.Start()
	return nil
}

// closeWorkers lets a blocked client of each node time out and close. A job that is pushed afterwards must stay in its queue.
func (r *Run) closeWorkers() error {
	const queue = "ordinary-jobs"
	for _, n := range r.source.Members {
		conn, err := r.source.Dial(n.index)
		if err != nil {
			return err
		}
		replies, err := conn.Do(500*time.Millisecond, []string{"BLPOP", queue, "0"})
		if _ = conn.Close(); err == nil {
			return fmt.Errorf("BLPOP on %s returned %v", n.name(), replies)
		}
	}
	time.Sleep(time.Second)
	producer := r.source.newClient(0)
	defer producer.close()
	if _, err := producer.retry("RPUSH", queue, "job"); err != nil {
		return err
	}
	time.Sleep(pollInterval)
	job, err := producer.retry("LINDEX", queue, "0")
	if err == nil && job.Nil {
		return errors.New("a closed worker has taken the job")
	}
	_, deleteErr := producer.retry("DEL", queue)
	return errors.Join(err, deleteErr)
}
