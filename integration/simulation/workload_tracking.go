package simulation

import (
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

const (
	trackingDB       = 6
	trackedKeys      = 16
	trackingInterval = 300 * time.Millisecond
)

// tracking has two clients with a local cache on every node, and one writer. An invalidation that is lost leaves a stale value
// in a cache, because the client does not read the key again.
type tracking struct {
	owner  *Run
	db     int
	caches []*localCache
	shared []*sharedCache
}

// localCache keeps the values that it has read until they are invalidated, or one of its connections fails.
type localCache struct {
	database
	node           int
	data, messages *nodes.Conn // both nil while it is disconnected
	values         map[string]string
}

func newTracking(r *Run) workload { return &tracking{owner: r, db: r.durableDB(trackingDB)} }

func trackedKey(i int) string { return "tracked:" + strconv.Itoa(i%trackedKeys) }

func (t *tracking) setup() error {
	for node := range t.owner.source.Members {
		t.caches = append(t.caches, &localCache{database: database{t.owner.source, t.db}, node: node, values: map[string]string{}})
		t.shared = append(t.shared, newSharedCache(database{t.owner.source, t.db}, node, t.owner.Seed))
	}
	return t.owner.protect(t.db)
}

func (t *tracking) run(stop <-chan struct{}) {
	var clients sync.WaitGroup
	defer clients.Wait()
	for _, c := range t.caches {
		clients.Go(func() { every(trackingInterval, stop, func() { _ = c.refresh() }) }) // faults make it fail
	}
	for _, c := range t.shared {
		clients.Go(func() { every(trackingInterval, stop, func() { _ = c.round() }) })
	}
	writer, writes := t.owner.source.newClient(t.db), 0
	defer writer.close()
	every(trackingInterval, stop, func() {
		writes++
		_, _ = writer.do("INCR", trackedKey(writes)) // the caches must agree with any outcome
	})
}

func (c *localCache) connect() error {
	for _, conn := range []**nodes.Conn{&c.messages, &c.data} {
		dialed, err := c.Dial(c.node)
		if err != nil {
			return err
		}
		*conn = dialed.(*nodes.Conn)
	}
	id, err := c.messages.Do(clientTimeout, []string{"CLIENT", "ID"}, []string{"SUBSCRIBE", "__redis__:invalidate"})
	if err != nil {
		return err
	}
	replies, err := c.data.Do(clientTimeout, []string{"CLIENT", "TRACKING", "ON", "REDIRECT", id[0].Text})
	if err == nil && (replies[0].IsError() || id[1].IsError()) {
		err = replyError(replies[0].Text + id[1].Text)
	}
	return err
}

func (c *localCache) disconnect() {
	for _, conn := range []*nodes.Conn{c.data, c.messages} {
		if conn != nil {
			_ = conn.Close()
		}
	}
	c.data, c.messages = nil, nil
	clear(c.values)
}

// refresh applies the invalidations that have arrived, and reads the keys that the cache lacks.
func (c *localCache) refresh() (err error) {
	defer func() {
		if err != nil {
			c.disconnect()
		}
	}()
	if c.data == nil {
		if err := c.connect(); err != nil {
			return err
		}
	}
	if err := c.applyInvalidations(); err != nil {
		return err
	}
	reads := [][]string{{"PING"}}
	for i := range trackedKeys {
		if _, cached := c.values[trackedKey(i)]; !cached {
			reads = append(reads, get(trackedKey(i)))
		}
	}
	replies, err := c.data.Do(clientTimeout, reads...)
	for i := 1; i < len(replies); i++ {
		if !replies[i].IsError() {
			c.values[reads[i][1]] = replies[i].Text
		}
	}
	return err
}

// applyInvalidations reads the messages up to the reply to a PING.
func (c *localCache) applyInvalidations() error {
	replies, err := c.messages.Do(clientTimeout, []string{"PING"})
	if err != nil {
		return err
	}
	for r := replies[0]; err == nil && len(r.Elements) == 3; r, err = c.messages.Receive() {
		if r.Elements[2].Nil {
			clear(c.values)
		}
		for _, key := range r.Elements[2].Elements {
			delete(c.values, key.Text)
		}
	}
	return err
}

func (t *tracking) verify() error {
	reader := t.owner.source.newClient(t.db)
	defer reader.close()
	var errs []error
	for _, c := range t.caches {
		errs = append(errs, eventually(fmt.Sprintf("the local cache on node %d is stale", c.node+1), func() error {
			if err := c.refresh(); err != nil {
				return err
			}
			for key, cached := range c.values {
				if reply, err := reader.do(get(key)...); err != nil || reply.Text != cached {
					return errors.Join(err, fmt.Errorf("%s is %q, want %q", key, cached, reply.Text))
				}
			}
			return nil
		}))
		c.disconnect()
	}
	for _, c := range t.shared {
		errs = append(errs, c.verify(reader, t.owner.settings.hasNodeLimit()))
	}
	return errors.Join(errs...)
}

func (t *tracking) checkLiveness() error { return nil }

func (t *tracking) verifyCopy(*Cluster) error { return nil }
