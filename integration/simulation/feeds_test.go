package simulation

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

const (
	feedName, feedGroup = "changes", "copy"
	// largeValue stands in a feedCopy for the values that exceed MAXVALUE.
	largeValue = "large"
)

// feedCopy is a consumer that builds a copy of all strings from a feed with old and new values. A record that is
// missing, repeated or out of order has an old value that differs from the copy.
type feedCopy struct {
	t      *testing.T
	client *regionClient
	values map[string]string
	seqs   map[string]int // of the last record applied, by stream
	events map[string]int
}

// byName returns the elements of an array of alternating names and values.
func byName(r nodes.Reply) map[string]nodes.Reply {
	m := map[string]nodes.Reply{}
	for i := 0; i+1 < len(r.Elements); i += 2 {
		m[r.Elements[i].Text] = r.Elements[i+1]
	}
	return m
}

// poll applies some records of each stream. It returns an error unless there were none left.
func (f *feedCopy) poll() error {
	info, err := f.client.do("FEED.INFO", feedName)
	for _, status := range byName(info)["streams"].Elements {
		stream := byName(status)["key"].Text
		for _, from := range []string{"0", ">"} { // the reply of a read or an acknowledgement may have been lost
			reply, failure := f.client.do("XREADGROUP", "GROUP", feedGroup, "consumer", "COUNT", "200", "STREAMS", stream, from)
			if failure == nil && len(reply.Elements) > 0 && len(reply.Elements[0].Elements[1].Elements) > 0 {
				f.applyAll(stream, reply.Elements[0].Elements[1].Elements)
				failure = fmt.Errorf("%s has had more records", stream)
			}
			if failure != nil {
				err = failure
				break
			}
		}
	}
	return err
}

// applyAll applies and acknowledges entries up to a handover that has to wait.
func (f *feedCopy) applyAll(stream string, entries []nodes.Reply) {
	ack := []string{"XACK", stream, feedGroup}
	for _, entry := range entries {
		r := byName(entry.Elements[1])
		seq, _ := strconv.Atoi(r["seq"].Text)
		after, _ := strconv.Atoi(r["after_seq"].Text)
		// An earlier read may take effect late, and deliver records that the next poll finds pending.
		if len(r) > 0 && (seq > f.seqs[stream]+1 || f.seqs[r["after_stream"].Text] < after) {
			break
		}
		if seq == f.seqs[stream]+1 {
			f.seqs[stream] = seq
			f.apply(r)
		}
		ack = append(ack, entry.Elements[0].Text)
	}
	if len(ack) > 3 {
		_, _ = f.client.do(ack...) // the next poll repeats it
	}
}

func (f *feedCopy) apply(r map[string]nodes.Reply) {
	f.events[r["event"].Text]++
	key := r["key"].Text
	if key == "" {
		return
	}
	valueOf := func(field string) string {
		if strings.Contains(r["truncated"].Text, field) {
			return largeValue
		}
		return r[field].Text
	}
	if had, exists := f.values[key]; exists != (r["old_type"].Text == "string") || had != valueOf("old") {
		f.t.Errorf("the copy of %s is %q, but the next record is %v", key, had, r)
	}
	if f.values[key] = valueOf("value"); r["type"].Text == "none" {
		delete(f.values, key)
	}
}

// compare returns an error unless the copy equals the cluster's data.
func (f *feedCopy) compare(r *region) error {
	if err := f.poll(); err != nil {
		return err
	}
	want := map[string]string{}
	for key := range r.keys() {
		if strings.HasPrefix(key, "large:") {
			want[key] = largeValue
		} else if !strings.HasPrefix(key, feedName) {
			reply, err := f.client.do("GET", key)
			if want[key] = reply.Text; err != nil {
				return err
			}
		}
	}
	if !maps.Equal(f.values, want) {
		return fmt.Errorf("the copy is %v, want %v", f.values, want)
	}
	return nil
}

// randomWrite returns a write to a small set of keys. Only the keys with a TTL can be evicted.
func randomWrite(rng *rand.Rand) []string {
	tag := fmt.Sprintf("{%d}", rng.IntN(12))
	a, b, value := tag+"a", tag+"b", fmt.Sprint(rng.IntN(1e9))
	return [][]string{
		{"SET", a, value},
		{"SET", b, value, "PX", fmt.Sprint(1 + rng.IntN(300))},
		{"INCR", a},
		{"MSET", a, value, b, value + "0"},
		{"DEL", a},
		{"RENAME", a, b},
		{"EVAL", "redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[2]) redis.call('INCR', KEYS[1])", "2", a, b},
		{"EVAL", "redis.call('SET', KEYS[1], string.rep('x', 400000), 'EX', 100000)", "1", "large:" + value},
	}[rng.IntN(8)]
}

// repeat calls step with a client of each node in turn until stop is closed.
func repeat(stop <-chan struct{}, c *regionClient, step func()) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(20 * time.Millisecond):
			c.first = (c.first + 1) % len(c.cluster.Members)
			step()
		}
	}
}

// TestFeedUnderFaults has a consumer follow a feed through kills, partitions, migrations, expiry and eviction.
func TestFeedUnderFaults(t *testing.T) {
	first := long.Or(firstSeed(t), 1)
	for seed := range long.Or[uint64](6, 1) {
		t.Run(fmt.Sprint("seed-", first+seed), func(t *testing.T) {
			simulate(t, func(t *testing.T) { followFeedUnderFaults(t, first+seed) })
		})
	}
}

func followFeedUnderFaults(t *testing.T, seed uint64) {
	r := newRegion(t, 3, 2, "--overflow", "no", "--maxmemory-policy", "volatile-lru", "--maxmemory", "8mb")
	r.start()
	r.expect("OK", "FEED.CREATE", feedName, "VALUES", "BOTH", "MAXVALUE", "100", "MAXLEN", "300", "ONFULL", "REJECT")
	for _, status := range byName(r.mustDo("FEED.INFO", feedName))["streams"].Elements {
		r.expect("OK", "XGROUP", "CREATE", byName(status)["key"].Text, feedGroup, "0")
	}
	f := &feedCopy{t: t, client: r.client(), values: map[string]string{}, seqs: map[string]int{}, events: map[string]int{}}
	defer f.client.close()
	stop := make(chan struct{})
	var running sync.WaitGroup
	halt := sync.OnceFunc(func() { close(stop); running.Wait() })
	defer halt()
	running.Go(func() { repeat(stop, f.client, func() { _ = f.poll() }) })
	for i := range uint64(3) {
		running.Go(func() {
			c, rng := r.client(), rand.New(rand.NewPCG(seed, i))
			defer c.close()
			repeat(stop, c, func() { _, _ = c.do(randomWrite(rng)...) }) // any outcome must agree with the feed
		})
	}

	slot := keyspace.Slot([]byte(feedName)) // the first stream leaves its shard, with a quarter of all slots
	from := 1 + uint32(slot/(keyspace.SlotCount/2))
	r.migrate(from, 3-from, cluster.Range{From: slot &^ 4095, To: slot | 4095})
	run := Run{Seed: seed, Length: long.Or(planLength, 5*time.Second), Count: 3, Shards: 2,
		Faults: strings.Fields("kill kill-leader power-leader save-kill restart hand-over isolate-leader one-way bridge migrate cancel")}
	r.carryOut(history.New(), run.plan(), run.Length)
	check(t, r.AwaitHealthy())
	r.await("a key has been evicted", func() bool {
		return slices.ContainsFunc(r.Members, func(n *Node) bool { return n.info("evicted_keys") > "0" })
	})
	halt()
	time.Sleep(time.Second) // the short TTLs end
	check(t, eventually("the copy differs", func() error { return f.compare(r) }))
	check(t, awaitSameData(r.Members))
	for _, event := range []string{"set", "rename_to", "expired", "evicted", "slots_in"} {
		if f.events[event] == 0 {
			t.Errorf("no record has the event %s: %v", event, f.events)
		}
	}
	t.Log(f.events, f.seqs)
}

// A standby starts from a backup with a feed, follows a migration, and continues the feed after its promotion.
func TestFeedOnStandby(t *testing.T) {
	long.Test(t, "simulates two clusters")
	simulate(t, func(t *testing.T) {
		source, place := newSource(t, 1, 2)
		source.expect("OK", "FEED.CREATE", feedName, "VALUES", "BOTH")
		for _, status := range byName(source.mustDo("FEED.INFO", feedName))["streams"].Elements {
			source.expect("OK", "XGROUP", "CREATE", byName(status)["key"].Text, feedGroup, "0")
		}
		increment := func(r *region) {
			for _, key := range []string{"a", "b", "{" + feedName + "}c"} {
				r.mustDo("INCR", key)
			}
		}
		increment(source)
		source.awaitBackup(source.takeBackup())
		standby := newRegion(t, 1, 2, "--follow-from", place)
		standby.start()
		slot := keyspace.Slot([]byte(feedName))
		from := 1 + uint32(slot/(keyspace.SlotCount/2))
		source.migrate(from, 3-from, cluster.Range{From: slot, To: slot})
		increment(source)
		standby.catchUp()
		standby.expectError("READONLY", "FEED.DROP", feedName)
		standby.promote(false)
		increment(standby)
		f := &feedCopy{t: t, client: standby.client(), values: map[string]string{}, seqs: map[string]int{}, events: map[string]int{}}
		defer f.client.close()
		check(t, eventually("the copy differs", func() error { return f.compare(standby) }))
		if f.events["incrby"] != 9 {
			t.Errorf("got the events %v, want 9 increments", f.events)
		}
	})
}
