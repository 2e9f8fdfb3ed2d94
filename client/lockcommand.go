package client

import (
	"context"
	"errors"
	"strconv"
	"time"
)

// lockReply is a reply to CACHE.LOCK.
type lockReply struct {
	token int64 // 0 if another owner holds the lock
	// time until the lock expires
	left time.Duration
	// the current holder
	owner string
}

func parseLockReply(a answer) (lockReply, error) {
	if a.err != nil {
		return lockReply{}, a.err
	}
	parts := a.items(3)
	if parts == nil {
		return lockReply{}, replyError("unexpected reply to CACHE.LOCK")
	}
	return lockReply{token: parts[0].number, left: time.Duration(parts[1].number) * time.Millisecond, owner: parts[2].text}, nil
}

// lockWithRetry acquires the lock if it is free, or renews it if owner holds it. It retries failed requests until ctx
// is done, but does not wait for another owner: the reply's token is then 0. The token argument is the owner's current
// token, or 0.
func (l *link) lockWithRetry(ctx context.Context, key, owner string, life time.Duration, token int64) (lockReply, error) {
	a, _ := l.retry(ctx, func(ctx context.Context) answer { return l.sendLock(ctx, key, owner, life, token) })
	return parseLockReply(a)
}

// sendLock sends one non-blocking CACHE.LOCK, or lockScript if the server lacks that command. Only the script uses
// token.
func (l *link) sendLock(ctx context.Context, key, owner string, life time.Duration, token int64) answer {
	if l.lacksFeature(ctx, locks) {
		return l.runScript(ctx, lockScript, true, []string{key}, owner, milliseconds(life), strconv.FormatInt(token, 10))
	}
	return l.sendOne(ctx, true, "CACHE.LOCK", key, owner, milliseconds(life))
}

// lockOnce is lockWithRetry with a single attempt.
func (l *link) lockOnce(ctx context.Context, key, owner string, life time.Duration) (lockReply, error) {
	ctx, cancel := context.WithTimeout(ctx, l.timeout)
	defer cancel()
	return parseLockReply(l.sendLock(ctx, key, owner, life, 0))
}

// waitForLock blocks on the server until owner may have been granted the lock; lockWithRetry then confirms that. On a
// server without CACHE.LOCK it only sleeps briefly. A caller that waits longer than conn.maxBlock loses its position in
// the server's queue.
func (l *link) waitForLock(ctx context.Context, key, owner string, life time.Duration) {
	if l.lacksFeature(ctx, locks) {
		sleep(ctx, minBackoff)
		return
	}
	c, err := l.getConn(ctx, true)
	if err != nil {
		return
	}
	args := []string{"CACHE.LOCK", key, owner, milliseconds(life), "WAIT", milliseconds(c.maxBlock())}
	if l.send(ctx, []command{{args: args, key: key, blocking: true}})[0].err != nil {
		sleep(ctx, minBackoff)
	}
}

// release releases the lock, and retries failed requests until ctx is done. It reports whether owner still held the
// lock, and assumes so if the reply to an earlier attempt was lost.
func (l *link) release(ctx context.Context, key, owner string) (bool, error) {
	a, repeated := l.retry(ctx, func(ctx context.Context) answer { return l.sendUnlock(ctx, key, owner) })
	return a.value == int64(1) || repeated, a.err // an earlier attempt may have released it
}

// sendUnlock deletes the lock's key if owner holds it. The answer is 1 if the key was deleted, and 0 otherwise.
func (l *link) sendUnlock(ctx context.Context, key, owner string) answer {
	if l.lacksFeature(ctx, locks) {
		return l.runScript(ctx, releaseScript, false, []string{key}, owner)
	}
	return l.sendOne(ctx, false, "DELIFEQ", key, owner)
}

// releaseOnce is release with a single attempt. held reports that owner held the lock, and unknown that the attempt
// failed but may have released it.
func (l *link) releaseOnce(key, owner string) (held, unknown bool, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), l.timeout)
	defer cancel()
	a := l.sendUnlock(ctx, key, owner)
	return a.value == int64(1), errors.Is(a.err, ErrUnknown), a.err
}

// These scripts emulate locks on a server without CACHE.LOCK. As in Larder, a token is the server's time since 2025 in
// units of 1/4096 ms, so tokens increase unless the clock is set back.
var (
	lockScript = newScript(`
local owner = redis.call('GET', KEYS[1])
if owner and owner ~= ARGV[1] then return {0, redis.call('PTTL', KEYS[1]), owner} end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
local token, time = ARGV[3] + 0, redis.call('TIME')
if not owner or token == 0 then token = (time[1] - 1735689600) * 4096000 + math.floor(time[2] * 4.096) end
return {token, ARGV[2] + 0, ARGV[1]}`)

	releaseScript = newScript(`
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
return redis.call('DEL', KEYS[1])`)
)
