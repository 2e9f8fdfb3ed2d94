package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Keep configures the lifetimes and limits of a Cache. A zero field selects the default.
type Keep struct {
	// Fresh is how long a value is served without being reloaded. The default is 5 minutes. Each value's lifetime is
	// randomly shortened by up to 10%, so that values loaded together do not expire together.
	Fresh time.Duration
	// Stale is how long after Fresh the old value is still served while one caller loads the new one. By default stale
	// values are not served.
	Stale time.Duration
	// None is how long a loader's ErrNone is cached. By default it is not cached.
	None time.Duration
	// Load is the timeout of a loader. After it, the loader's context is cancelled and other callers may load the
	// value. The default is 10 seconds, and the maximum is one hour.
	Load time.Duration
	// Retry is how long a stale value is served after a failed reload before the next attempt. The default is 1 second,
	// and the maximum is Load.
	Retry time.Duration
	// Wait is how long a caller waits for a loader in another process before it calls its own. The default and the
	// maximum are Load.
	Wait time.Duration
	// Loads is the maximum number of concurrent loaders of this Cache while the server is unreachable. The default is
	// 50.
	Loads int
	// Near is the maximum number of values in the near cache, an in-process cache that saves the round trip to the
	// server. It is disabled by default. A value is dropped shortly after it changes on the server. Callers share these
	// values and must not modify them.
	Near int
	// NearBytes limits the near cache by the size of its keys and encoded values, instead of by their number.
	NearBytes int
}

// A Cache is a read-through cache for values of type T. It stores each value as a string on the server: strings and
// byte slices unchanged, and other types as JSON.
type Cache[T any] struct {
	// Codec, if set, replaces the default encoding. Set it before the first call.
	Codec *Codec[T]

	db            *DB
	link          *link
	prefix        string
	keep          Keep
	builds        sync.Map      // key to *build[T]: the loads that callers in this process can join
	unleasedSlots chan struct{} // semaphore for loaders that run without a lease
	near          *nearCache[T] // nil if the near cache is disabled

	origins originAttributes
}

// NewCache returns a Cache that stores each value under the key prefix+id.
func NewCache[T any](db *DB, prefix string, keep Keep) *Cache[T] {
	if keep.Fresh <= 0 {
		keep.Fresh = 5 * time.Minute
	}
	if keep.Load <= 0 {
		keep.Load = 10 * time.Second
	}
	keep.Load = min(keep.Load, time.Hour) // the server's maximum lease duration
	if keep.Retry <= 0 {
		keep.Retry = time.Second
	}
	keep.Retry = min(keep.Retry, keep.Load)
	if keep.Wait <= 0 || keep.Wait > keep.Load {
		keep.Wait = keep.Load
	}
	if keep.Loads <= 0 {
		keep.Loads = 50
	}
	c := &Cache[T]{db: db, link: db.link, prefix: prefix, keep: keep, unleasedSlots: make(chan struct{}, keep.Loads), origins: newOriginAttributes(prefix)}
	if keep.Near > 0 || keep.NearBytes > 0 {
		c.near, c.link = newNearCache[T](keep.Near, keep.NearBytes), db.nearLink()
		db.invalidations.listen(c.dropChanged)
		db.closeHooks.add(func() { c.near.values.StopAllGoroutines() })
	}
	return c
}

// build is a load in progress, by a loader in this process or in another one. Callers in this process share its result.
type build[T any] struct {
	loading    atomic.Bool   // the loader has started; a later caller may have changed the data that it reads
	loaded     chan struct{} // closed when value and err are set
	settled    chan struct{} // closed when shared is final
	overdue    chan struct{} // closed when the loader outlives its timeout; only its own caller keeps waiting
	value      T
	err        error
	shared     bool // callers that joined after the loader started may use the result too
	background bool // the load runs in the background while a stale value is served

	tagDeletions uint64 // DB.tagDeletions when the build started
}

func (c *Cache[T]) newBuild() *build[T] {
	return &build[T]{tagDeletions: c.db.tagDeletions.Load(), loaded: make(chan struct{}), settled: make(chan struct{}), overdue: make(chan struct{})}
}

// reply is the outcome of one lookup: a value, an error, or a build to wait for.
type reply[T any] struct {
	value T
	err   error
	build *build[T]
	late  bool   // the caller joined the build after its loader had started
	own   bool   // the caller started the build
	from  string // the value's origin, for metrics
}

// Get returns the value for id. On a miss, one caller across all processes runs its loader, and the others wait for the
// result. A stale value is returned immediately and reloaded in the background. While the server is unreachable, Get
// calls the loader directly.
//
// Callers that wait for the same loader receive the same value. If it is a map, a slice or a pointer, they must not
// modify its contents.
//
// Get returns the loader's error, the context's error, or ErrClosed. ErrNone means that the value does not exist.
func (c *Cache[T]) Get(ctx context.Context, id string, load Loader[T]) (T, error) {
	var none T
	key := ""
	for {
		if err := ctx.Err(); err != nil {
			return none, err
		}
		if c.near != nil {
			if value, ok := c.near.get(id); ok {
				c.countOrigin(ctx, fromNear)
				return value, nil
			}
		}
		if key == "" {
			key = c.prefix + id
		}
		r, err := c.lookup(ctx, key, id, load)
		if err != nil {
			return none, err
		}
		if r.build == nil {
			c.countOrigin(ctx, r.from)
			return r.value, r.err
		}
		ready, overdue := r.build.loaded, r.build.overdue
		if r.late {
			ready = r.build.settled
		}
		if r.own {
			overdue = nil
		}
		select {
		case <-ready:
		case <-overdue:
			continue
		case <-ctx.Done():
			return none, ctx.Err()
		}
		if !r.late || r.build.shared {
			c.countOrigin(ctx, r.from)
			return r.build.value, r.build.err
		}
		// The value was invalidated during the load, perhaps by this caller, which therefore must not see it.
	}
}

// lookup joins the key's build if there is one, and otherwise queries the server in a new goroutine. Its own error is
// ErrClosed or the context's error; any other error is in the reply.
func (c *Cache[T]) lookup(ctx context.Context, key, id string, load Loader[T]) (reply[T], error) {
	if b, ok := c.builds.Load(key); ok {
		if b := b.(*build[T]); b.tagDeletions == c.db.tagDeletions.Load() {
			return joinBuild(b), nil
		}
		c.builds.CompareAndDelete(key, b)
	}
	// The reply may grant a lease, which must be filled or released even if the caller cancels.
	replies := make(chan reply[T], 1)
	detached := context.WithoutCancel(ctx)
	if !c.db.work.startDetachable(func(leave func()) { c.fetchAndLoad(detached, key, id, load, replies, leave) }) {
		return reply[T]{}, ErrClosed
	}
	select {
	case r := <-replies:
		return r, nil
	case <-ctx.Done():
		return reply[T]{}, ctx.Err()
	}
}

// joinBuild returns the reply for a caller that waits for another caller's build.
func joinBuild[T any](b *build[T]) reply[T] {
	return reply[T]{build: b, late: b.loading.Load(), from: fromAnother}
}

// fetchAndLoad fetches a key from the server and sends exactly one reply. It then does the remaining work: it runs the
// loader, or waits for the process that holds the lease. leave stops DB.Close from waiting for this goroutine; see
// runLoader.
func (c *Cache[T]) fetchAndLoad(ctx context.Context, key, id string, load Loader[T], replies chan<- reply[T], leave func()) {
	f := c.fetchValue(ctx, key)
	if f.err == nil || errors.Is(f.err, ErrNone) {
		replies <- reply[T]{value: f.value, err: f.err, from: f.state}
		if f.token != 0 {
			b := c.newBuild()
			b.background = true
			c.runLoader(ctx, b, key, id, load, f.token, leave)
		}
		return
	}
	b := c.newBuild()
	if f.token != 0 {
		c.builds.Store(key, b) // an existing build was invalidated, or is waiting for this one
		replies <- reply[T]{build: b, own: true, from: fromLoader}
		c.runLoader(ctx, b, key, id, load, f.token, leave)
		return
	}
	if other, ok := c.builds.LoadOrStore(key, b); ok {
		replies <- joinBuild(other.(*build[T]))
		return
	}
	if f.err == errMissing && f.left != 0 {
		replies <- reply[T]{build: b, own: true, from: fromAnother}
		c.awaitOtherLoader(ctx, b, fetchRequest{key, f.rejectPrefix}, id, load, leave)
	} else {
		b.shared = f.err != errMissing // the server is unreachable, so it cannot reject the value
		replies <- reply[T]{build: b, own: true, from: fromUnleased}
		c.runLoader(ctx, b, key, id, load, 0, leave)
	}
}

// errMissing means that the value must be loaded, by this process if the reply has a lease token.
var errMissing = errors.New("client: the value is missing")

// fetchValue fetches and decodes one key. The result's err is ErrNone for a cached absence and errMissing for a miss. A
// value that cannot be decoded is deleted and fetched again.
func (c *Cache[T]) fetchValue(ctx context.Context, key string) decoded[T] {
	version, asked := c.nearVersion(key), time.Now()
	found := c.link.fetchOne(ctx, c.keep.Load, fetchRequest{key: key})
	if strings.HasPrefix(found.value, tagMagic) {
		found = c.refetchInvalid(ctx, []string{key}, []fetchResult{found})[0]
	}
	f := c.decodeAndCache(key, found, version, asked)
	if errors.Is(f.err, errUnreadable) {
		c.discard(ctx, key)
		f = c.fetchValues(ctx, key)[0]
	}
	return f
}

// decoded is a reply to CACHE.FETCH with its decoded value.
type decoded[T any] struct {
	fetchReply
	value        T
	err          error
	rejectPrefix string // the tag header of the invalidated value that the server had, if any
}

// fetchValues fetches and decodes several keys, and returns the results in the same order. Unlike fetchValue, it does
// not delete a value that cannot be decoded: that result has errUnreadable.
func (c *Cache[T]) fetchValues(ctx context.Context, keys ...string) []decoded[T] {
	counts := make([]uint64, len(keys))
	for i, key := range keys {
		counts[i] = c.nearVersion(key)
	}
	asked := time.Now()
	all := make([]decoded[T], len(keys))
	for i, f := range c.fetch(ctx, keys...) {
		all[i] = c.decodeAndCache(keys[i], f, counts[i], asked)
	}
	return all
}

// nearVersion returns the near cache's invalidation counter for key, or 0 without a near cache.
func (c *Cache[T]) nearVersion(key string) uint64 {
	if c.near == nil {
		return 0
	}
	return c.near.version(key[len(c.prefix):]).Load()
}

// decodeAndCache decodes a fetched value, and adds it to the near cache if it is fresh. version is the key's
// nearVersion, and asked the time, from before the fetch.
func (c *Cache[T]) decodeAndCache(key string, f fetchResult, version uint64, asked time.Time) decoded[T] {
	s := decoded[T]{fetchReply: f.fetchReply, rejectPrefix: f.rejectPrefix}
	s.value, s.err = c.decodeResult(f)
	if c.near == nil || s.err != nil || f.state != "fresh" || f.token != 0 || !c.link.tracks() {
		return s
	}
	life := nearMaxLife
	if f.left >= 0 {
		// Ask the server again before the value expires, so that one caller can reload it in time.
		life = f.left*3/4 - time.Since(asked)
	}
	if life > 0 {
		c.near.put(key[len(c.prefix):], version, nearValue[T]{s.value, len(f.value), life, f.states})
	}
	return s
}

// nearMaxLife is how long a value without a TTL stays in the near cache.
const nearMaxLife = time.Hour

// discard deletes a value that cannot be used, such as one from another version of the application, and ignores errors.
// The caller then fetches the key again to get a lease, so that invalidations apply to the load.
func (c *Cache[T]) discard(ctx context.Context, key string) {
	c.link.sendDetached(ctx, command{args: []string{"DEL", key}, key: key, idempotent: true})
}

var errUnreadable = errors.New("client: the cached value cannot be decoded")

// decodeResult returns the value in f, or else f.err, ErrNone, errMissing or errUnreadable.
func (c *Cache[T]) decodeResult(f fetchResult) (value T, err error) {
	switch {
	case f.err != nil:
		return value, f.err
	case f.state == "absent":
		return value, ErrNone
	case f.state == "missing":
		return value, errMissing
	}
	if value, err = c.decode(f.value); err != nil {
		return value, fmt.Errorf("%w: %w", errUnreadable, err)
	}
	return value, nil
}

// awaitOtherLoader completes b with the value that another process is loading. If that process gives up or takes longer
// than Keep.Wait, it runs the loader itself.
func (c *Cache[T]) awaitOtherLoader(ctx context.Context, b *build[T], q fetchRequest, id string, load Loader[T], leave func()) {
	key := q.key
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.db.work.ctx, cancel)()
	for until := time.Now().Add(c.keep.Wait); ; {
		found, err := c.link.awaitValue(waiting, c.keep.Load, until, q)
		one := []fetchResult{{fetchReply: found, err: err}}
		c.checkTags(waiting, one)
		f := one[0]
		value, err := c.decodeResult(f)
		if f.token == 0 && waiting.Err() == nil && time.Now().Before(until) {
			switch {
			case f.voidHeader != "":
				q.rejectPrefix = f.voidHeader
				continue
			case err == errMissing && f.left != 0:
				continue
			case errors.Is(err, errUnreadable):
				c.discard(waiting, key)
				continue
			case isTemporary(err): // for example during a failover
				sleep(waiting, minBackoff)
				continue
			}
		}
		if err != nil && !errors.Is(err, ErrNone) {
			c.runLoader(ctx, b, key, id, load, f.token, leave)
			return
		}
		b.value, b.err, b.shared = value, err, true
		close(b.loaded)
		c.finishBuild(key, b)
		if f.token != 0 {
			next := c.newBuild()
			next.background = true
			c.runLoader(ctx, next, key, id, load, f.token, leave)
		}
		return
	}
}

// finishBuild unregisters a build, and then wakes the callers that joined it late.
func (c *Cache[T]) finishBuild(key string, b *build[T]) {
	c.builds.CompareAndDelete(key, b)
	close(b.settled)
}

// runLoader calls the loader and completes b. If token is not 0, it then fills that lease on the server. If the loader
// ignores the cancellation of its context, runLoader calls leave, and only the loader's own caller keeps waiting.
func (c *Cache[T]) runLoader(ctx context.Context, b *build[T], key, id string, load Loader[T], token int64, leave func()) {
	defer c.finishBuild(key, b)
	late := false
	overdue := func() {
		late = true
		c.builds.CompareAndDelete(key, b)
		close(b.overdue)
		leave()
	}
	f := fillRequest{key: key, token: token}
	options := c.newLoadOptions()
	b.value, b.err = callLoader(ctx, c, token == 0, options, overdue, func(ctx context.Context) (T, error) {
		b.loading.Store(true)
		return load(ctx, id)
	})
	b.err = c.prepareFill(&f, b.value, b.err, options)
	close(b.loaded)
	if token == 0 || late { // an overdue loader's lease has expired
		b.shared = b.shared && f.fresh > 0 && !late
		return
	}
	if b.background && f.fresh == 0 {
		sleep(c.db.work.ctx, c.keep.Retry) // the stale value is served as long as this process holds the lease
	}
	// Without a reply from the server there is no evidence that the value is outdated, so it is shared. A loader's
	// error is not shared with late callers, who try again.
	done := c.fill(ctx, f)[0]
	b.shared = f.fresh > 0 && (done.stored || done.err != nil)
}

// Delete removes the value for id. The results of loaders that are currently running are not stored.
//
// Delete tries to reach the server for 5 seconds, or until ctx is done. After an error, other processes may still read
// the old value. This process deletes it as soon as the server is reachable again, before it reads anything.
func (c *Cache[T]) Delete(ctx context.Context, id string) error {
	return c.invalidate(ctx, id, (*link).remove)
}

// Expire marks the value for id as stale: the next caller reloads it, while the old value is served for up to
// Keep.Stale. If Keep.Stale is 0, Expire is equivalent to Delete.
func (c *Cache[T]) Expire(ctx context.Context, id string) error {
	return c.invalidate(ctx, id, (*link).expire)
}

// Put stores a value as if a loader had returned it. The results of loaders that are currently running are not stored.
func (c *Cache[T]) Put(ctx context.Context, id string, value T) error {
	f, err := c.newFillRequest(ctx, id, value)
	if err != nil {
		return err
	}
	if f.value == nil {
		return c.Delete(ctx, id)
	}
	return c.invalidate(ctx, id, func(l *link, ctx context.Context, _ string) error { return l.put(ctx, f) })
}

// newFillRequest encodes a value for Put and adds the tags from ctx. If one of the tags was deleted or could not be
// read, the request has no value, and the next caller must load it.
func (c *Cache[T]) newFillRequest(ctx context.Context, id string, value T) (fillRequest, error) {
	f := fillRequest{key: c.prefix + id}
	options := c.newLoadOptions()
	if t, ok := ctx.Value(taggedKey{}).(tagged); ok {
		options.tags, options.begun = t.names, t.since
	}
	if err := c.prepareFill(&f, value, nil, options); err != nil {
		return f, err
	}
	c.addTagHeaders(ctx, &f)
	return f, nil
}

// Peek returns the cached value for id, fresh or stale, without calling a loader. It returns ErrNone if the value's
// absence is cached, and ErrMissing on a miss.
func (c *Cache[T]) Peek(ctx context.Context, id string) (value T, err error) {
	if err := ctx.Err(); err != nil {
		return value, err
	}
	if c.near != nil {
		if value, ok := c.near.get(id); ok {
			return value, nil
		}
	}
	one := []fetchResult{c.link.peek(ctx, c.prefix+id)}
	c.checkTags(ctx, one)
	switch value, err = c.decodeResult(one[0]); {
	case err == errMissing, errors.Is(err, errUnreadable):
		err = ErrMissing
	}
	return value, err
}

// invalidate changes a key on the server by calling how, and returns its error. It then drops the key's build and near
// value, even after an error.
func (c *Cache[T]) invalidate(ctx context.Context, id string, how func(*link, context.Context, string) error) error {
	key := c.prefix + id
	err := how(c.link, ctx, key)
	c.builds.Delete(key)
	if c.near != nil {
		c.near.drop(id)
	}
	return err
}

// dropChanged drops the given keys from the near cache, or all keys if the list is empty.
func (c *Cache[T]) dropChanged(keys []string) {
	if len(keys) == 0 {
		c.near.dropAll()
	}
	for _, key := range keys {
		if id, ours := strings.CutPrefix(key, c.prefix); ours {
			c.near.drop(id)
		}
	}
}
