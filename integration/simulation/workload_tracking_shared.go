package simulation

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// maxSharedPause is the longest time between a write and the read that follows it. It is about as long as a write takes.
const maxSharedPause = 4 * time.Millisecond

// sharedCache is a local cache whose connection several threads share: one of them reads a key while another's write of that key
// has no reply yet. The invalidations arrive on the same connection. Each round uses a new key, so no later read hides a stale value.
type sharedCache struct {
	database
	node   int
	rng    *rand.Rand
	conn   *nodes.Conn // nil while it is disconnected
	values map[string]string
	rounds int
}

func newSharedCache(d database, node int, seed uint64) *sharedCache {
	return &sharedCache{database: d, node: node, rng: newRand(seed, fmt.Sprint("shared cache", node)), values: map[string]string{}}
}

func (c *sharedCache) connect() error {
	if c.conn != nil {
		return nil
	}
	dialed, err := c.Dial(c.node)
	if err != nil {
		return err
	}
	c.conn = dialed.(*nodes.Conn)
	replies, err := c.conn.Do(clientTimeout, []string{"HELLO", "3"}, []string{"CLIENT", "TRACKING", "ON"})
	if err == nil && (replies[0].IsError() || replies[1].IsError()) {
		return replyError(replies[0].Text + replies[1].Text)
	}
	return err
}

func (c *sharedCache) disconnect() {
	if c.conn != nil {
		_ = c.conn.Close()
	}
	c.conn = nil
	clear(c.values)
}

// send sends commands with a random pause between them, and then reads their replies. It caches those of GET.
func (c *sharedCache) send(commands ...[]string) (err error) {
	defer func() {
		if err != nil {
			c.disconnect()
		}
	}()
	if err := c.connect(); err != nil {
		return err
	}
	for i, command := range commands {
		if i > 0 {
			time.Sleep(randomDuration(c.rng, maxSharedPause))
		}
		if err := c.conn.Send(clientTimeout, command); err != nil {
			return err
		}
	}
	for _, command := range commands {
		reply, err := c.nextReply()
		if err != nil {
			return err
		}
		if command[0] == "GET" && !reply.IsError() {
			c.values[command[1]] = reply.Text
		}
	}
	return nil
}

// nextReply returns the next reply, after applying the invalidations that precede it.
func (c *sharedCache) nextReply() (nodes.Reply, error) {
	for {
		r, err := c.conn.Receive()
		if err != nil || r.Kind != '>' {
			return r, err
		}
		keys := r.Elements[1]
		if keys.Nil {
			clear(c.values)
		}
		for _, key := range keys.Elements {
			delete(c.values, key.Text)
		}
	}
}

// round caches a new key, writes it, and reads it again during the write. In a spread database the write has several shards.
func (c *sharedCache) round() error {
	c.rounds++
	key := fmt.Sprintf("shared:%d:%d", c.node, c.rounds)
	write := []string{"MSET", key, "old"}
	if c.shards == 1 { // not in cluster mode
		write = append(write, "shared:a", "1", "shared:b", "1", "shared:c", "1")
	}
	if err := c.send(get(key)); err != nil {
		return err
	}
	return c.send(write, get(key))
}

// change overwrites a cached key. If the nodes may be full and refuse that, it deletes the key instead.
func (c *sharedCache) change(writer *client, key string, mayBeFull bool) error {
	return eventually(key+" cannot be changed", func() error {
		_, err := writer.do("SET", key, "new")
		if !mayBeFull || !hasCode(err, "OOM") {
			return err
		}
		deleted, err := writer.do("DEL", key)
		if err == nil && deleted.Text == "0" && c.values[key] == "" { // rightly cached as absent, so no invalidation follows
			delete(c.values, key)
		}
		return err
	})
}

// verify changes the cached keys through another client, and waits until they are invalidated.
func (c *sharedCache) verify(writer *client, mayBeFull bool) error {
	defer c.disconnect()
	for _, key := range slices.Sorted(maps.Keys(c.values)) {
		if err := c.change(writer, key, mayBeFull); err != nil {
			return err
		}
	}
	return eventually(fmt.Sprintf("the cache with a shared connection to node %d is stale", c.node+1), func() error {
		if err := c.send([]string{"PING"}); err != nil || len(c.values) > 0 {
			return errors.Join(err, fmt.Errorf("it still has %v", slices.Sorted(maps.Keys(c.values))))
		}
		return nil
	})
}
