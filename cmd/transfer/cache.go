package transfer

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/backoff"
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
	t.onReply = func(key []byte, _ reply, refused ServerError, _ bool) {
		if refused != "" {
			t.fail(fmt.Errorf("DEL %.100q: %w", key, refused))
		}
	}
	return &Cache{ctx: ctx, target: t, db: db, stop: context.AfterFunc(ctx, func() { t.fail(context.Cause(ctx)) })}, nil
}

// Close closes all connections.
func (c *Cache) Close() {
	c.stop()
	c.target.Close()
}

// Leaders returns the addresses of the nodes that lead a shard, or the server's address without cluster mode.
func (c *Cache) Leaders() []string { return c.target.masterAddresses() }

// Delete deletes the keys, and waits until the server has acknowledged all deletions.
func (c *Cache) Delete(keys []string) error {
	perCommand := maxDeleteKeys
	if c.target.isCluster() {
		perCommand = 1
	}
	args := [][]byte{[]byte("DEL")}
	for i, key := range keys {
		if args = append(args, []byte(key)); len(args) <= perCommand && i+1 < len(keys) {
			continue
		}
		if err := c.target.Send(c.db, args...); err != nil {
			return err
		}
		args = args[:1]
	}
	if err := c.target.Settle(); err != nil {
		return err
	}
	return c.checkConnections()
}

// checkConnections returns ErrConnectionLost if any connection has failed.
func (c *Cache) checkConnections() error {
	if c.target.connectionLost.Load() {
		return ErrConnectionLost
	}
	return nil
}

// Purge runs CACHE.PURGE over all shards, and returns the number of deleted keys.
func (c *Cache) Purge(prefix string) (deleted int64, err error) {
	for cursor := uint64(0); ; {
		slot := uint16(keyspace.CursorSlot(keyspace.CursorPosition(cursor)))
		r, err := c.call(slot, "CACHE.PURGE", strconv.FormatUint(cursor, 10), prefix, "CLUSTER")
		if err != nil {
			return deleted, err
		}
		if len(r.list) != 2 {
			return deleted, errBadReply
		}
		deleted += r.list[1].n
		cursor, err = strconv.ParseUint(string(r.list[0].text), 10, 64)
		switch {
		case err != nil || keyspace.CursorSlot(keyspace.CursorPosition(cursor)) >= keyspace.SlotCount:
			return deleted, errBadReply
		case cursor == 0:
			return deleted, nil
		}
	}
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
