package history

import (
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Each script here, and each function, reads first and then writes what follows from it. So one that is not atomic, or that runs
// twice, shows in the replies.

// program is a script that clients send by its digest.
type program struct{ source, digest string }

func newProgram(source string) program {
	sum := sha1.Sum([]byte(source))
	return program{source, hex.EncodeToString(sum[:])}
}

var (
	// compareAndSetProgram sets a key that holds what is expected, and returns what it held. Its comment makes it one of those long
	// scripts whose source the log does not have each time.
	compareAndSetProgram = newProgram(strings.Repeat("-", 300) + `
local held = redis.call('GET', KEYS[1])
if (held or '') == ARGV[1] then redis.call('SET', KEYS[1], ARGV[2]) end
return held`)

	// releaseProgram deletes a key that holds what is expected, as whoever gives a lock back does.
	releaseProgram = newProgram(`if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end
return 0`)

	transferProgram = newProgram(`local from, to = redis.call('GET', KEYS[1]) or 0, redis.call('GET', KEYS[2]) or 0
redis.call('SET', KEYS[1], from - ARGV[1])
redis.call('SET', KEYS[2], to + ARGV[1])
return redis.call('MGET', KEYS[1], KEYS[2])`)
)

// balancesSource only reads.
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

// onKeys are the arguments of a script or a function after its name.
func onKeys(keys []string, args ...string) []string {
	return append(append([]string{strconv.Itoa(len(keys))}, keys...), args...)
}

// script sends a script by its digest, and whole to a node that does not know it, as libraries do.
func (c *client) script(o *Op, p program, args []string) result {
	r := c.single(o, append([]string{"EVALSHA", p.digest}, args...)...)
	if r.outcome == Failed && strings.HasPrefix(r.err, noScript) {
		return c.single(o, append([]string{"EVAL", p.source}, args...)...)
	}
	return r
}

func scriptedCompareAndSet(c *client, o *Op) result {
	value, r := c.before(o, "GET", o.Key)
	if r != nil {
		return *r
	}
	o.In = append(o.In[:1:1], unpadded(done(words(value)...)).out...)
	return unpadded(c.script(o, compareAndSetProgram, onKeys([]string{o.Key}, value.Text, padded(o.In[0]))))
}

func scriptedRelease(c *client, o *Op) result {
	value, r := c.before(o, "GET", o.Key)
	if r != nil {
		return *r
	}
	o.In = unpadded(done(words(value)...)).out
	return c.script(o, releaseProgram, onKeys([]string{o.Key}, value.Text))
}

func scriptedTransfer(c *client, o *Op) result {
	return c.script(o, transferProgram, onKeys([]string{account(o.Key, o.In[0]), account(o.Key, o.In[1])}, o.In[2]))
}

func scriptedBalances(c *client, o *Op) result {
	return c.single(o, append([]string{"EVAL", balancesSource}, onKeys(allAccounts(o.Key))...)...)
}

func call(c *client, o *Op) result {
	return c.single(o, append([]string{"FCALL", "history_count"}, onKeys([]string{o.Key})...)...)
}

func callToRead(c *client, o *Op) result {
	return c.single(o, append([]string{"FCALL_RO", "history_read"}, onKeys([]string{o.Key})...)...)
}

// probes is how many slots are asked whether their shard has the library.
const probes = 50

// Setup has every shard know the functions that clients call. Where they are known already, it changes nothing.
func (w *Workload) Setup(patience time.Duration) error {
	for deadline := time.Now().Add(patience); ; time.Sleep(troubled) {
		missing := w.unloaded()
		if missing == nil && w.Documents {
			return w.loadDocuments(patience)
		} else if missing == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("the functions cannot be called: %s", missing)
		}
		for node := range w.System.NodeCount() { // a node that leads nothing refuses; the next round tells whether that matters
			if conn, err := w.System.Dial(node); err == nil {
				_, _ = conn.Do(w.Timeout, []string{"FUNCTION", "LOAD", "REPLACE", library})
				_ = conn.Close()
			}
		}
	}
}

// unloaded returns a call that was not answered; nil if all were.
func (w *Workload) unloaded() *Op {
	c := w.newClient(w.Clients)
	c.history = New() // this is no part of what is checked
	defer c.close()
	for i := range probes {
		o := &Op{Kind: Counter, Key: fmt.Sprintf("{probe:%d}", i), Name: "fcall-get"}
		if c.run(o); o.Outcome != OK {
			c.run(o) // where it was sent to
		}
		if o.Outcome != OK {
			return o
		}
	}
	return nil
}
