package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// besideAction is the measured part of an event.
type besideAction func() error

// besideEvent is work that the application should not notice. Amounts are those for besideUsualKeys.
type besideEvent struct {
	name        string
	prepare     func(*besideRun) (besideAction, error)
	awaitStart  func(*besideRun) error // for work that begins at a fixed time; may be nil
	needsLarder bool
}

const (
	idleEvent = "nothing" // the reference for all others

	besidePoll         = 100 * time.Millisecond
	scriptDuration     = 50 * time.Millisecond
	elementsPerCommand = 200
	keysPerDeletion    = 1000
)

var besideEvents = []besideEvent{
	{name: idleEvent, prepare: func(*besideRun) (besideAction, error) { return func() error { return nil }, nil }},

	// The server's own work.
	{name: "checkpoint", prepare: inBackground("BGSAVE", "rdb_bgsave_in_progress")},
	{name: "backup", prepare: subcommand("backup now --addr ADDR --to OUTPUT"), needsLarder: true},
	{name: "export", prepare: subcommand("export OUTPUT --from ADDR"), needsLarder: true},
	{name: "scrub", prepare: subcommand("cluster scrub --addr ADDR"), needsLarder: true},
	{name: "compaction", prepare: (*besideRun).prepareCompaction},
	{name: "mass_expiry", prepare: (*besideRun).prepareExpiry, awaitStart: (*besideRun).awaitExpiry},

	// Another client's work, on other keys.
	{name: "bulk_load", prepare: loading(1, 400_000, "SET new:# VALUE")},
	{name: "cold_overwrites", prepare: (*besideRun).prepareOverwrites},
	{name: "four_loaders", prepare: loading(4, 50_000, "SET part:# VALUE")},
	{name: "hash_load", prepare: loading(1, 200_000, "HSET user:# visits # profile VALUE")},
	{name: "queue_load", prepare: loading(1, 200_000, "XADD jobs * payload VALUE")},
	{name: "script_load", prepare: loading(1, 100_000, "EVAL redis.call('SET',KEYS[1],ARGV[1]);redis.call('LPUSH',KEYS[2],KEYS[1]) 2 task:# tasks VALUE")},
	{name: "delete_many", prepare: (*besideRun).prepareDeletion},
	{name: "large_values", prepare: func(r *besideRun) (besideAction, error) {
		return r.repeating(50*time.Millisecond, newCommandList("SET page VALUE", 1<<20, 0, 1).stream), nil
	}},
	{name: "deep_reads", prepare: func(r *besideRun) (besideAction, error) {
		return r.repeating(0, newCommandList("GET item:#", 0, 0, 10_000).stream), r.streamAll(newCommandList("SET item:# VALUE", besideValueSize, 0, 10_000))
	}},
	{name: "scan", prepare: (*besideRun).prepareScan},
	{name: "keys", prepare: func(r *besideRun) (besideAction, error) { return r.sending("KEYS", "*:none"), nil }},
	{name: "large_read", prepare: func(r *besideRun) (besideAction, error) {
		return r.repeating(500*time.Millisecond, newCommandList("HGETALL catalog", 0, 0, 1).stream), r.addElements("HSET catalog", 200_000)
	}},
	{name: "large_trim", prepare: func(r *besideRun) (besideAction, error) {
		return r.sending("ZREMRANGEBYRANK", "history", "0", strconv.Itoa(r.scaled(250_000))), r.addElements("ZADD history", 500_000)
	}},
	{name: "large_union", prepare: func(r *besideRun) (besideAction, error) {
		err := errors.Join(r.addElements("ZADD board:a", 100_000), r.addElements("ZADD board:b", 100_000))
		return r.sending("ZUNIONSTORE", "board", "2", "board:a", "board:b"), err
	}},
	{name: "script_computes", prepare: slowScript("redis.call('INCR', 'script:0') local x = 0 for i = 1, tonumber(ARGV[1]) do x = x + i % 7 end return x")},
	{name: "script_writes", prepare: slowScript("for i = 1, tonumber(ARGV[1]) do redis.call('INCR', 'script:' .. i % 1000) end return 0")},
}

func besideEventNames() (names []string) {
	for _, e := range besideEvents {
		names = append(names, e.name)
	}
	return names
}

// inBackground prepares a command whose work lasts until a field of INFO is 0.
func inBackground(command, field string) func(*besideRun) (besideAction, error) {
	return func(r *besideRun) (besideAction, error) {
		return func() error {
			if _, err := r.call(r.server(), command); err != nil {
				return err
			}
			return r.poll(besideTimeout, besidePoll, func() (bool, error) {
				running, err := r.server().info(field)
				return running == 0, err
			})
		}, nil
	}
}

// subcommand prepares a call of Larder's binary. The arguments may have the placeholders ADDR and OUTPUT.
func subcommand(arguments string) func(*besideRun) (besideAction, error) {
	return func(r *besideRun) (besideAction, error) {
		output := filepath.Join(r.dir, "beside-output")
		args := expandTemplate(strings.Fields(arguments), "ADDR", r.server().addr(), "OUTPUT", output)
		return func() error {
			_, err := timeProcess(exec.CommandContext(r.ctx, r.program, args...), os.DevNull)
			return err
		}, os.RemoveAll(output)
	}
}

func (r *besideRun) prepareCompaction() (besideAction, error) {
	if r.isLarder {
		return inBackground("COMPACT", "larder_compact_in_progress")(r)
	}
	return inBackground("BGREWRITEAOF", "aof_rewrite_in_progress")(r)
}

// prepareExpiry writes keys that expire together. The action lasts until nine tenths are deleted, because Valkey leaves some for later.
func (r *besideRun) prepareExpiry() (besideAction, error) {
	before, err := r.server().keys()
	if err != nil {
		return nil, err
	}
	keys := r.scaled(200_000)
	loadTime := time.Duration(keys*r.nodes) * 50 * time.Microsecond
	r.expiry = time.Now().Add(loadTime + r.settleTime() + 3*applicationWarmUp)
	return func() error {
		return r.poll(besideTimeout, besidePoll, func() (bool, error) {
			left, err := r.server().keys()
			return left <= before+keys/10, err
		})
	}, r.streamAll(newCommandList(fmt.Sprint("SET day:# VALUE PXAT ", r.expiry.UnixMilli()), 100, 0, keys))
}

// awaitExpiry returns when the application must begin its warm-up.
func (r *besideRun) awaitExpiry() error {
	start := r.expiry.Add(-applicationWarmUp * 5 / 4)
	if time.Now().After(start) {
		r.report.note("beside: %s: the keys of mass_expiry took so long to load that they expired before the measurement.", r.name)
	}
	return r.sleepUntil(start)
}

// loading prepares a number of connections that each repeat the command of a template.
func loading(conns, commands int, command string) func(*besideRun) (besideAction, error) {
	return func(r *besideRun) (besideAction, error) {
		n := r.scaled(commands)
		var parts []commandList
		for i := range conns {
			parts = append(parts, newCommandList(command, besideValueSize, i*n, n))
		}
		return func() error { return r.streamAll(parts...) }, nil
	}
}

// prepareOverwrites writes more keys than fit into memory. The action overwrites the oldest.
func (r *besideRun) prepareOverwrites() (besideAction, error) {
	const command = "SET price:# VALUE"
	oldest := newCommandList(command, besideValueSize, 0, r.scaled(100_000))
	return func() error { return r.streamAll(oldest) }, r.streamAll(newCommandList(command, besideValueSize, 0, r.scaled(400_000)))
}

func (r *besideRun) prepareDeletion() (besideAction, error) {
	keys := r.scaled(200_000)
	all := newCommandList("UNLINK"+strings.Repeat(" old:#", keysPerDeletion), 0, 0, keys/keysPerDeletion)
	deleteAll := func(c *respConn) error {
		for command := range slices.Chunk(all.encoded, len(all.encoded)/all.commands) {
			if _, err := c.roundTrip(command); err != nil {
				return err
			}
		}
		return nil
	}
	return func() error { return r.withConn(deleteAll) }, r.streamAll(newCommandList("SET old:# VALUE", besideValueSize, 0, keys))
}

func (r *besideRun) prepareScan() (besideAction, error) {
	cursor := "0"
	return r.repeating(0, func(c *respConn) error {
		reply, err := c.roundTrip(encodeCommand("SCAN", cursor, "MATCH", "*:none", "COUNT", "1000"))
		if parts, _ := reply.([]any); len(parts) > 0 {
			cursor, _ = parts[0].(string)
		}
		return err
	}), nil
}

// addElements fills a hash or a sorted set with pairs of a number and a text.
func (r *besideRun) addElements(command string, elements int) error {
	command += strings.Repeat(" # an-element-of-a-large-key:#", elementsPerCommand)
	return r.streamAll(newCommandList(command, 0, 0, r.scaled(elements)/elementsPerCommand))
}

// slowScript prepares a script that loops ARGV[1] times. It runs for half of the time.
func slowScript(source string) func(*besideRun) (besideAction, error) {
	return func(r *besideRun) (besideAction, error) {
		loops, err := r.calibrate(r.server(), source)
		return r.repeating(scriptDuration, func(c *respConn) error { return c.do("EVAL", source, "0", strconv.Itoa(loops)) }), err
	}
}

// calibrate returns the number of loops with which a script takes scriptDuration on an idle server.
func (r *besideRun) calibrate(s *server, source string) (loops int, err error) {
	conns, err := r.connect(s, 1)
	defer conns.close()
	if err != nil {
		return 0, err
	}
	for loops = 1000; ; loops *= 4 {
		var times []time.Duration
		for range 3 {
			began := time.Now()
			if err := conns.list[0].do("EVAL", source, "0", strconv.Itoa(loops)); err != nil {
				return 0, err
			}
			times = append(times, time.Since(began))
		}
		if took := median(times); took >= scriptDuration/4 {
			return max(int(float64(loops)*float64(scriptDuration)/float64(took)), 1), nil
		}
	}
}
