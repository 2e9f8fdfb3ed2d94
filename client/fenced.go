package client

import (
	"context"
	"fmt"
	"strconv"
	"time"
)

// fencedScript stores a value unless one has been stored with a larger fencing token. With a TTL of 0 it deletes the
// value instead. The token is stored in a second key.
var fencedScript = newScript(`
local last = redis.call('GET', KEYS[2])
if last and tonumber(last) > tonumber(ARGV[1]) then return 0 end
redis.call('SET', KEYS[2], ARGV[1], 'PX', ARGV[2])
if ARGV[4] == '0' then
  redis.call('DEL', KEYS[1], KEYS[3])
elseif ARGV[5] == '' then
  redis.call('SET', KEYS[1], ARGV[3], 'PX', ARGV[4])
  redis.call('DEL', KEYS[3])
else
  redis.call('CACHE.FILL', KEYS[1], 0, ARGV[4], ARGV[3], 'GRACE', ARGV[5])
end
return 1`)

// fenceLife is how long a token is kept after its value expires.
const fenceLife = 24 * time.Hour

// PutFenced is like Put, for a value that is protected by a lock. token is the lock's fencing token. If a later holder
// of the lock has already stored a value, PutFenced stores nothing and returns ErrLost. A process that was paused and
// lost its lock therefore cannot overwrite newer data. All writers of the value must use PutFenced.
func (c *Cache[T]) PutFenced(ctx context.Context, token int64, id string, value T) error {
	f, err := c.newFillRequest(ctx, id, value)
	if err != nil {
		return err
	}
	fence, lease := siblingKey(f.key, "fence"), siblingKey(f.key, "lease")
	if fence == "" {
		return fmt.Errorf("client: cannot store a fencing token in the slot of %q: the key contains } but no hash tag", f.key)
	}
	text, life := "", time.Duration(0) // the defaults apply if one of the value's tags was deleted
	if f.value != nil {
		text, life = *f.value, max(f.fresh, time.Millisecond)
	}
	return c.invalidate(ctx, id, func(l *link, ctx context.Context, _ string) error {
		ctx, cancel := context.WithTimeout(ctx, invalidationTimeout)
		defer cancel()
		a, _ := l.retry(ctx, func(ctx context.Context) answer {
			grace := ""
			if !l.lacksFeature(ctx, leases) {
				grace = milliseconds(f.stale)
			}
			return l.runScript(ctx, fencedScript, true, []string{f.key, fence, lease},
				strconv.FormatInt(token, 10), milliseconds(f.fresh+f.stale+fenceLife), text, milliseconds(life), grace)
		})
		if a.err == nil && a.value == int64(0) {
			return fmt.Errorf("%w: a later holder has stored a value for %q", ErrLost, f.key)
		}
		return a.err
	})
}
