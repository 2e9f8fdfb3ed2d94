package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"
)

// fetchReply is a reply to CACHE.FETCH.
type fetchReply struct {
	state string // fresh, stale, absent or missing
	value string
	token int64 // if not 0, the caller holds the lease and must load the value
	// left is how long the state lasts; negative means forever. For a missing value, 0 means that no client holds the
	// lease and the caller was not granted it.
	left time.Duration
}

// fillRequest holds the arguments of CACHE.FILL.
type fillRequest struct {
	key     string
	token   int64
	fresh   time.Duration // 0 if loading failed
	value   *string       // nil if there is no value
	stale   time.Duration
	options *loadOptions // the options that the loader set
	tags    []tag        // set once value starts with their header
	tagErr  error        // set if the value was dropped because of a tag
}

func milliseconds(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

// fetchCommand builds a non-blocking CACHE.FETCH. A blocking one would need its own connection.
func fetchCommand(q fetchRequest, lease time.Duration) command {
	args := append(make([]string, 0, 8), "CACHE.FETCH", q.key, "LEASE", milliseconds(lease))
	if q.rejectPrefix != "" {
		args = append(args, "NOT", q.rejectPrefix)
	}
	return command{args: args, key: q.key, idempotent: true}
}

// fetchRequest asks for the value of key. A value that starts with rejectPrefix counts as missing.
type fetchRequest struct{ key, rejectPrefix string }

func parseFetchReply(a answer) (fetchReply, error) {
	if a.err != nil {
		return fetchReply{}, a.err
	}
	parts := a.items(4)
	if parts == nil {
		return fetchReply{}, replyError("unexpected reply to CACHE.FETCH")
	}
	return fetchReply{state: parts[0].text, value: parts[1].text, token: parts[2].number, left: time.Duration(parts[3].number) * time.Millisecond}, nil
}

// maxPipeline is the maximum number of commands in one pipeline. The timeout applies to each pipeline separately.
const maxPipeline = 1000

// fetch requests the values of keys, and leases for those that need loading. It returns one result per request, in
// order. It first sends any pending invalidations; if that fails, the results have that error.
func (l *link) fetch(ctx context.Context, lease time.Duration, questions ...fetchRequest) []fetchResult {
	all := make([]fetchResult, 0, len(questions))
	plain := l.lacksFeature(ctx, leases)
	for part := range slices.Chunk(questions, maxPipeline) {
		var answers []answer
		switch err := l.unsent.send(ctx, l); {
		case err != nil: // the server may still have a value that should have been deleted
			answers = failedAnswers(len(part), err)
		case plain:
			answers = l.fetchWithScript(ctx, lease, part...)
		default:
			commands := make([]command, len(part))
			for i, q := range part {
				commands[i] = fetchCommand(q, lease)
			}
			answers = l.sendDetached(ctx, commands...)
		}
		for _, a := range answers {
			f, err := parseFetchReply(a)
			all = append(all, fetchResult{fetchReply: f, err: err})
		}
	}
	return all
}

// fetchOne is a fast path of fetch for a single key. q must have no rejectPrefix.
func (l *link) fetchOne(ctx context.Context, lease time.Duration, q fetchRequest) fetchResult {
	if l.unsent.count.Load() != 0 || l.lacksFeature(ctx, leases) {
		return l.fetch(ctx, lease, q)[0]
	}
	ctx, cancel := l.detach(ctx)
	defer cancel()
	a := l.sendOne(ctx, true, "CACHE.FETCH", q.key, "LEASE", milliseconds(lease))
	f, err := parseFetchReply(a)
	return fetchResult{fetchReply: f, err: err}
}

// peek requests a value without requesting a lease.
func (l *link) peek(ctx context.Context, key string) fetchResult {
	if err := l.unsent.send(ctx, l); err != nil {
		return fetchResult{err: err}
	}
	if !l.lacksFeature(ctx, leases) {
		f, err := parseFetchReply(l.sendDetached(ctx, fetchCommand(fetchRequest{key: key}, 0))[0])
		return fetchResult{fetchReply: f, err: err}
	}
	a := l.sendDetached(ctx, command{args: []string{"GET", key}, key: key, idempotent: true})[0]
	if a.err != nil {
		return fetchResult{err: a.err}
	}
	value, ok := a.value.(string)
	if !ok {
		return fetchResult{fetchReply: fetchReply{state: "missing"}}
	}
	return fetchResult{fetchReply: fetchReply{state: "fresh", value: value}}
}

// fetchResult is a fetchReply with its error and the result of checking its tags.
type fetchResult struct {
	fetchReply
	err          error
	tags         []tag
	states       []*tagState // the states of tags, for the near cache
	voidHeader   string      // the value's tag header, if a tag has invalidated the value and it must be fetched again
	rejectPrefix string      // the tag header of the invalidated value that the server had, if any
}

// awaitValue fetches a value that another process is loading, and waits for it until the given time at most. It may
// return earlier with the value still missing, or with the lease if the other process has given up.
func (l *link) awaitValue(ctx context.Context, lease time.Duration, until time.Time, q fetchRequest) (fetchReply, error) {
	if !l.lacksFeature(ctx, leases) {
		c, err := l.getConn(ctx, false)
		if err != nil {
			return fetchReply{}, err
		}
		wait := min(max(time.Until(until), time.Millisecond), c.maxBlock())
		ctx, cancel := context.WithTimeout(ctx, wait+l.timeout)
		defer cancel()
		cmd := fetchCommand(q, lease)
		cmd.args = append(cmd.args, "WAIT", milliseconds(wait))
		cmd.blocking = true
		return parseFetchReply(l.send(ctx, []command{cmd})[0])
	}
	for wait := minBackoff; ; wait = min(2*wait, maxBackoff/4) {
		f, err := parseFetchReply(l.fetchWithScript(ctx, lease, q)[0])
		if err != nil || f.state != "missing" || f.token != 0 || time.Now().After(until) || !sleep(ctx, wait) {
			return f, err
		}
	}
}

// fill sends the results of loaders to the server. A value is not stored if its lease was revoked because the key
// changed.
func (l *link) fill(ctx context.Context, fillings ...fillRequest) []fillResult {
	all := make([]fillResult, 0, len(fillings))
	plain := l.lacksFeature(ctx, leases)
	for part := range slices.Chunk(fillings, maxPipeline) {
		var answers []answer
		if plain {
			answers = l.fillWithScript(ctx, part)
		} else {
			commands := make([]command, len(part))
			for i, f := range part {
				commands[i] = fillCommand(f)
			}
			answers = l.sendDetached(ctx, commands...)
		}
		for _, a := range answers {
			all = append(all, parseFillReply(a))
		}
	}
	return all
}

func fillCommand(f fillRequest) command {
	args := []string{"CACHE.FILL", f.key, strconv.FormatInt(f.token, 10), milliseconds(f.fresh)}
	if f.value != nil {
		args = append(args, *f.value)
		if f.stale > 0 {
			args = append(args, "GRACE", milliseconds(f.stale))
		}
	}
	return command{args: args, key: f.key, idempotent: true}
}

// fillResult is the outcome of a fillRequest.
type fillResult struct {
	stored bool
	err    error
}

func parseFillReply(a answer) fillResult {
	n, _ := a.value.(int64)
	return fillResult{stored: n == 1, err: a.err}
}

// These scripts emulate leases on a server without CACHE.FETCH. The lease is a second key, which holds the token, or
// "none" for a cached absence. Only this package's invalidations revoke such a lease, and stale values are not kept.
var (
	fetchScript = newScript(`
local value = redis.call('GET', KEYS[1])
if value and (ARGV[3] == '' or string.sub(value, 1, #ARGV[3]) ~= ARGV[3]) then return {'fresh', value, 0, redis.call('PTTL', KEYS[1])} end
if not KEYS[2] then return {'missing', false, ARGV[2] + 0, ARGV[1] + 0} end
local lease, ms = redis.call('GET', KEYS[2]), redis.call('PTTL', KEYS[2])
if lease == 'none' then return {'absent', false, 0, ms} end
if lease then return {'missing', false, 0, math.max(ms, 1)} end
redis.call('SET', KEYS[2], ARGV[2], 'PX', ARGV[1])
return {'missing', false, ARGV[2] + 0, ARGV[1] + 0}`)

	fillScript = newScript(`
if KEYS[2] then
  if redis.call('GET', KEYS[2]) ~= ARGV[1] then return 0 end
  redis.call('DEL', KEYS[2])
end
if ARGV[2] == '0' then return 1 end
if ARGV[3] then
  redis.call('SET', KEYS[1], ARGV[3], 'PX', ARGV[2])
elseif KEYS[2] then
  redis.call('SET', KEYS[2], 'none', 'PX', ARGV[2])
end
return 1`)
)

// leaseKeys returns the KEYS of the lease scripts: key, and its lease key if it can have one.
func leaseKeys(key string) []string {
	if lease := siblingKey(key, "lease"); lease != "" {
		return []string{key, lease}
	}
	return []string{key}
}

// fetchWithScript emulates CACHE.FETCH with fetchScript.
func (l *link) fetchWithScript(ctx context.Context, lease time.Duration, questions ...fetchRequest) []answer {
	calls := make([]scriptCall, len(questions))
	for i, q := range questions {
		token := strconv.FormatInt(rand.Int64N(1<<53-1)+1, 10)
		calls[i] = scriptCall{keys: leaseKeys(q.key), args: []string{milliseconds(lease), token, q.rejectPrefix}}
	}
	ctx, cancel := l.detach(ctx)
	defer cancel()
	return l.runScriptBatch(ctx, fetchScript, true, calls)
}

// fillWithScript emulates CACHE.FILL with fillScript.
func (l *link) fillWithScript(ctx context.Context, fillings []fillRequest) []answer {
	calls := make([]scriptCall, len(fillings))
	for i, f := range fillings {
		calls[i] = scriptCall{keys: leaseKeys(f.key), args: []string{strconv.FormatInt(f.token, 10), milliseconds(f.fresh)}}
		if f.value != nil {
			calls[i].args = append(calls[i].args, *f.value)
		}
	}
	ctx, cancel := l.detach(ctx)
	defer cancel()
	return l.runScriptBatch(ctx, fillScript, true, calls)
}

// expire marks a value as stale and revokes its lease.
func (l *link) expire(ctx context.Context, key string) error {
	return l.invalidate(ctx, key, "EXPIRE", key, "0")
}

// remove deletes a value, even a stale one, and revokes its lease.
func (l *link) remove(ctx context.Context, key string) error {
	return l.invalidate(ctx, key, "DEL", key)
}

// invalidationTimeout is how long Delete and Expire try to reach the server. It covers a failover, which takes about a
// second.
const invalidationTimeout = 5 * time.Second

// invalidate runs a command that changes key, with retries, and revokes the key's lease. If the server is unreachable,
// it queues a deletion of the key.
func (l *link) invalidate(ctx context.Context, key string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, invalidationTimeout)
	defer cancel()
	first := command{args: args, key: key, idempotent: true}
	err := l.sendWithRetry(ctx, first)
	if lease := siblingKey(key, "lease"); err == nil && l.lacksFeature(ctx, leases) && lease != "" {
		// A loader may have stored its value since the first command. It cannot once both keys are deleted.
		err = l.sendWithRetry(ctx, command{args: []string{"DEL", key, lease}, key: key, idempotent: true})
	}
	l.queueIfUnsent(key, err, false)
	return err
}

// queueIfUnsent queues an invalidation of key if err shows that a change may not have reached the server. The monitor
// sends it once the server is reachable.
func (l *link) queueIfUnsent(key string, err error, isTag bool) {
	if _, answered := errors.AsType[replyError](err); err == nil || answered {
		return
	}
	l.unsent.add(key, isTag)
	l.logger.Warn("cache invalidation queued until the server is reachable", "error", err)
	l.requestProbe()
}

// put stores a value without a lease, and revokes any existing lease. It retries and fails like invalidate.
func (l *link) put(ctx context.Context, f fillRequest) error {
	if !l.lacksFeature(ctx, leases) {
		return l.invalidate(ctx, f.key, fillCommand(f).args...)
	}
	if f.fresh <= 0 {
		return l.remove(ctx, f.key)
	}
	ctx, cancel := context.WithTimeout(ctx, invalidationTimeout)
	defer cancel()
	commands := [][]string{{"SET", f.key, *f.value, "PX", milliseconds(f.fresh)}}
	if lease := siblingKey(f.key, "lease"); lease != "" {
		commands = slices.Insert(commands, 0, []string{"DEL", lease})
	}
	for _, args := range commands {
		if err := l.sendWithRetry(ctx, command{args: args, key: args[1], idempotent: true}); err != nil {
			l.queueIfUnsent(f.key, err, false)
			return err
		}
	}
	return nil
}
