package history

import (
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// The scripts and functions that write do so based on a preceding read, so the replies expose one that is not atomic or runs
// twice.

// luaScript is a script that clients send with EVALSHA.
type luaScript struct{ source, digest string }

func newScript(source string) luaScript {
	sum := sha1.Sum([]byte(source))
	return luaScript{source, hex.EncodeToString(sum[:])}
}

var (
	// compareAndSetScript sets a key if it has the expected value, and returns the previous value. The leading comment makes the
	// script so long that the log does not repeat its source in every entry.
	compareAndSetScript = newScript(strings.Repeat("-", 300) + `
local held = redis.call('GET', KEYS[1])
if (held or '') == ARGV[1] then redis.call('SET', KEYS[1], ARGV[2]) end
return held`)

	// releaseScript deletes a key if it has the expected value, like the usual script for releasing a lock.
	releaseScript = newScript(`if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end
return 0`)

	transferScript = newScript(`local from, to = redis.call('GET', KEYS[1]) or 0, redis.call('GET', KEYS[2]) or 0
redis.call('SET', KEYS[1], from - ARGV[1])
redis.call('SET', KEYS[2], to + ARGV[1])
return redis.call('MGET', KEYS[1], KEYS[2])`)
)

// balancesSource is a read-only script that returns the values of all its keys.
const balancesSource = `local all = {}
for i, key in ipairs(KEYS) do all[i] = redis.call('GET', key) end
return all`

// library has the functions that clients call on counters.
const library = `#!lua name=history
redis.register_function('history_count', function(keys)
  local n = (redis.call('GET', keys[1]) or 0) + 1
  redis.call('SET', keys[1], n)
  return n
end)
redis.register_function{function_name='history_read', flags={'no-writes'}, callback=function(keys)
  return redis.call('GET', keys[1])
end}`

// scriptArgs returns the key count, keys and arguments for EVAL or FCALL.
func scriptArgs(keys []string, args ...string) []string {
	return append(append([]string{strconv.Itoa(len(keys))}, keys...), args...)
}

// evalScript sends EVALSHA and falls back to EVAL after NOSCRIPT, as client libraries do.
func (c *client) evalScript(o *Op, p luaScript, args []string) result {
	r := c.send(o, append([]string{"EVALSHA", p.digest}, args...)...)
	if r.outcome == Failed && strings.HasPrefix(r.err, noScript) {
		return c.send(o, append([]string{"EVAL", p.source}, args...)...)
	}
	return r
}

func scriptedCompareAndSet(c *client, o *Op) result {
	value, r := c.prepare(o, "GET", o.Key)
	if r != nil {
		return *r
	}
	o.In = append(o.In[:1:1], unpadded(succeeded(flatten(value)...)).out...)
	return unpadded(c.evalScript(o, compareAndSetScript, scriptArgs([]string{o.Key}, value.Text, padded(o.In[0]))))
}

func scriptedRelease(c *client, o *Op) result {
	value, r := c.prepare(o, "GET", o.Key)
	if r != nil {
		return *r
	}
	o.In = unpadded(succeeded(flatten(value)...)).out
	return c.evalScript(o, releaseScript, scriptArgs([]string{o.Key}, value.Text))
}

func scriptedTransfer(c *client, o *Op) result {
	return c.evalScript(o, transferScript, scriptArgs([]string{accountKey(o.Key, o.In[0]), accountKey(o.Key, o.In[1])}, o.In[2]))
}

func scriptedBalances(c *client, o *Op) result {
	return c.send(o, append([]string{"EVAL", balancesSource}, scriptArgs(accountKeys(o.Key))...)...)
}

func callIncrement(c *client, o *Op) result {
	return c.send(o, append([]string{"FCALL", "history_count"}, scriptArgs([]string{o.Key})...)...)
}

func callRead(c *client, o *Op) result {
	return c.send(o, append([]string{"FCALL_RO", "history_read"}, scriptArgs([]string{o.Key})...)...)
}

// libraryProbes is the number of keys used to check that every shard has the function library.
const libraryProbes = 50

// Setup loads the function library on every shard that lacks it and, with w.Documents, writes the documents. Call it before Run.
func (w *Workload) Setup(timeout time.Duration) error {
	if w.Redeliver != "" {
		if err := w.setRedeliver(timeout); err != nil {
			return err
		}
	}
	for deadline := time.Now().Add(timeout); ; time.Sleep(retryDelay) {
		failedProbe := w.probeLibrary()
		if failedProbe == nil && w.Documents {
			return w.loadDocuments(timeout)
		} else if failedProbe == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("the functions cannot be called: %s", failedProbe)
		}
		for node := range w.System.NodeCount() { // a node that leads no shard rejects this; the next probe shows whether that matters
			if conn, err := w.System.Dial(node); err == nil {
				_, _ = conn.Do(w.Timeout, []string{"FUNCTION", "LOAD", "REPLACE", library})
				_ = conn.Close()
			}
		}
	}
}

// probeLibrary calls a function on keys in many slots. It returns the first call that fails, or nil.
func (w *Workload) probeLibrary() *Op {
	c := w.newClient(w.Clients)
	c.history = New() // probes are not part of the checked history
	defer c.close()
	for i := range libraryProbes {
		o := &Op{Kind: Counter, Key: fmt.Sprintf("{probe:%d}", i), Name: "fcall-get"}
		if c.run(o); o.Outcome != OK {
			c.run(o) // follow the redirect
		}
		if o.Outcome != OK {
			return o
		}
	}
	return nil
}
