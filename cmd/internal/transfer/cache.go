package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/internal/lock"
)

const (
	// cacheReplyTimeout is shorter than replyTimeout, because keys stay outdated while a frozen server is waited for.
	cacheReplyTimeout = 15 * time.Second
	// maxDeleteKeys is the number of keys in one DEL for a server without cluster mode.
	maxDeleteKeys = 128
)

// ErrConnectionLost is returned by a Cache after one of its connections has failed. The server may then have been
// restored to a state without the latest deletions, so the caller must repeat them on a new Cache.
var ErrConnectionLost = errors.New("a connection to Larder was lost")

// Cache deletes keys in one database of a Larder server or cluster. It follows redirections and retries after temporary
// errors. It is not safe for concurrent use.
type Cache struct {
	ctx    context.Context
	target *Target
	db     int
	stop   func() bool

	mu struct { // the state of the current DeleteGroups
		lock.Leaf
		groups  map[string][]int // for the first key of each DEL
		results []Deletion
	}
}

// Deletion is the result of deleting a group of keys.
type Deletion struct {
	Deleted int64       // the number of keys that existed
	Refused ServerError // not empty if the server refused to delete some of the keys
}

// ConnectCache connects to the server at address. When ctx ends, the methods of the Cache fail.
func ConnectCache(ctx context.Context, d Dialer, address string, db int) (*Cache, error) {
	d.timeout = cacheReplyTimeout
	t, err := Connect(&d, address)
	if err != nil {
		if t != nil {
			t.Close()
		}
		return nil, err
	}
	c := &Cache{ctx: ctx, target: t, db: db, stop: context.AfterFunc(ctx, func() { t.fail(context.Cause(ctx)) })}
	t.onReply = c.recordReply
	return c, nil
}

// recordReply adds the reply to a DEL to the result of its group. If the commands of several groups start with the same
// key, a refusal counts for all of those groups, and deleted keys for the first.
func (c *Cache) recordReply(key []byte, r reply, refused ServerError, _ bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, group := range c.mu.groups[string(key)] {
		if refused != "" {
			c.mu.results[group].Refused = refused
		}
		c.mu.results[group].Deleted, r.n = c.mu.results[group].Deleted+r.n, 0
	}
}

// Close closes all connections.
func (c *Cache) Close() {
	c.stop()
	c.target.Close()
}

// Leaders returns the addresses of the nodes that lead a shard, or the server's address without cluster mode.
func (c *Cache) Leaders() []string { return c.target.masterAddresses() }

// DeleteGroups deletes groups of keys concurrently, and returns the result of each group once the server has answered
// all commands. A refusal affects only its group.
func (c *Cache) DeleteGroups(groups [][]string) ([]Deletion, error) {
	perCommand := maxDeleteKeys
	if c.target.isCluster() {
		perCommand = 1
	}
	c.mu.Lock()
	c.mu.groups, c.mu.results = map[string][]int{}, make([]Deletion, len(groups))
	for group, keys := range groups {
		for chunk := range slices.Chunk(keys, perCommand) {
			if owners := c.mu.groups[chunk[0]]; !slices.Contains(owners, group) {
				c.mu.groups[chunk[0]] = append(owners, group)
			}
		}
	}
	c.mu.Unlock()
	args := [][]byte{[]byte("DEL")}
	for _, keys := range groups {
		for chunk := range slices.Chunk(keys, perCommand) {
			args = args[:1]
			for _, key := range chunk {
				args = append(args, []byte(key))
			}
			if err := c.target.Send(c.db, args...); err != nil {
				return nil, err
			}
		}
	}
	if err := c.target.Settle(); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.results, c.checkConnections()
}

// checkConnections returns ErrConnectionLost if any connection has failed.
func (c *Cache) checkConnections() error {
	if c.target.connectionLost.Load() {
		return ErrConnectionLost
	}
	return nil
}

// PurgeStep runs one step of a purge, which starts with cursor 0 and is complete when next is 0. shapes, if there are any,
// restrict it to some keys with the prefix.
func (c *Cache) PurgeStep(prefix string, shapes []string, cursor uint64) (next uint64, deleted int64, err error) {
	slot := uint16(keyspace.CursorSlot(keyspace.CursorPosition(cursor)))
	args := []string{"CACHE.PURGE", strconv.FormatUint(cursor, 10), prefix, "CLUSTER"}
	for _, shape := range shapes {
		args = append(args, "LIKE", shape)
	}
	r, err := c.call(slot, args...)
	if err != nil {
		return 0, 0, err
	}
	if len(r.list) != 2 {
		return 0, 0, errBadReply
	}
	next, err = strconv.ParseUint(string(r.list[0].text), 10, 64)
	if err != nil || keyspace.CursorSlot(keyspace.CursorPosition(next)) >= keyspace.SlotCount {
		return 0, 0, errBadReply
	}
	return next, r.list[1].n, nil
}

// Get returns the value of a string key, or "" if the key does not exist.
func (c *Cache) Get(key string) (string, error) {
	r, err := c.call(keyspace.Slot([]byte(key)), "GET", key)
	return string(r.text), err
}

// Swap sets a key to value if its value is old, where "" stands for a missing key. It reports whether it did.
func (c *Cache) Swap(key, old, value string) (swapped bool, err error) {
	args := []string{"SET", key, value, "IFEQ", old}
	if old == "" {
		args = []string{"SET", key, value, "NX"}
	}
	r, err := c.call(keyspace.Slot([]byte(key)), args...)
	return err == nil && !r.null, err
}

// Protect protects an existing key from eviction.
func (c *Cache) Protect(key string) error {
	_, err := c.call(keyspace.Slot([]byte(key)), "BLESS", "SET", key, "NO-EVICT")
	return err
}

// call runs a command on the owner of a slot. It retries only while the command is known not to have been applied.
func (c *Cache) call(slot uint16, args ...string) (r reply, err error) {
	t := c.target
	for end := time.Now().Add(retryTimeout); ; {
		if err := errors.Join(context.Cause(c.ctx), c.checkConnections()); err != nil {
			return reply{}, err
		}
		err = t.withControlConn(t.nodeAt(t.addressOf(slot)), c.db, func(conn *conn) (err error) {
			r, err = conn.callStrings(args...)
			return err
		})
		if err == nil {
			return r, nil
		}
		class := classPermanent
		if refused, ok := errors.AsType[ServerError](err); ok {
			class = classifyError(refused)
			if class == classMoved {
				t.applyMoved(refused)
			}
		} else if errors.Is(err, errUnreachable) {
			class = classTemporary
		}
		if class != classMoved && class != classTemporary || time.Now().After(end) {
			return reply{}, fmt.Errorf("%s: %w", args[0], err)
		}
		_ = backoff.Sleep(c.ctx, retryDelay) // the next round reports the cause
		if class == classTemporary {
			_ = t.refreshSlots() // MOVED replies correct a stale map
		}
	}
}
