package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// feedStatus returns the status of the first feed.
func (e *testEngine) feedStatus() keyspace.FeedStatus {
	e.t.Helper()
	list, err := e.Keys().FeedStatuses(e.clock)
	if err != nil {
		e.t.Fatal(err)
	}
	return list[0]
}

// limitDatabase logs a limit and a policy for database 0.
func (e *testEngine) limitDatabase(maxBytes int64, policy string) {
	e.do("LARDER.SETDATABASES", string(keyspace.DatabaseSettings{List: []keyspace.DatabaseSetting{{Revision: e.index, MaxBytes: maxBytes, Policy: policy}}}.Encode()))
}

// TestFeedSizeLimits checks that a feed's stream is trimmed to its size limit, whether that comes from MAXBYTES, the database or the
// node, also after a restart. A feed that rejects writes when full does so until its records are acknowledged.
func TestFeedSizeLimits(t *testing.T) {
	const limit = 64 << 10
	value := strings.Repeat("v", 500)
	for name, setLimit := range map[string]func(e *testEngine, d keyspace.FeedDefinition){
		"MAXBYTES": func(e *testEngine, d keyspace.FeedDefinition) {
			d.MaxBytes = limit
			e.want(":1", command.AlterFeed, string(d.Encode()))
		},
		"database": func(e *testEngine, _ keyspace.FeedDefinition) { e.limitDatabase(2*limit, "allkeys-lru") },
		"node": func(e *testEngine, _ keyspace.FeedDefinition) {
			e.want(":1", command.LimitFeeds, "0", fmt.Sprint(limit), fmt.Sprint(limit))
		},
	} {
		for _, rejects := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", rejects), func(t *testing.T) {
				d, fs := testFeed("f", "k"), vfs.NewMem()
				d.MaxLen, d.Reject = 1_000_000, rejects
				e := openTest(t, fs)
				e.want(":1", createFeed(d)...)
				e.do("XGROUP", "CREATE", "f", "g", "0")
				for range 300 {
					e.want("+OK", "SET", "k", value)
				}
				e.do("XGROUP", "SETID", "f", "g", "$")
				setLimit(e, d)
				e.commit()
				e.close()
				e = openTest(t, fs)
				defer e.close()

				before := e.feedStatus()
				e.do(command.TrimFeeds)
				if after := e.feedStatus(); !before.NeedsTrimming() || after.NeedsTrimming() || after.Streams[0].Bytes < limit*3/4 {
					t.Fatalf("trimming has changed %+v to %+v", before, after)
				}
				written := int64(0)
				for ; written < 300 && e.do("SET", "k", value) == "+OK"; written++ {
					if s := e.feedStatus().Streams[0]; s.Bytes > limit+1000 || s.Bytes < limit*3/4 {
						t.Fatalf("the stream has %d bytes, want about %d", s.Bytes, limit)
					}
				}
				if s := e.feedStatus().Streams[0]; s.Full != rejects || rejects != (s.Length == written) || written < limit/600 {
					t.Fatalf("got %+v after %d unacknowledged writes", s, written)
				}
				e.do("XGROUP", "SETID", "f", "g", "$")
				e.want("+OK", "SET", "k", value)
			})
		}
	}
}

// TestFallingShareTrimsOnlyAcknowledgedRecords checks that when a shard's share of a feed's quota shrinks, unacknowledged records are
// kept up to the whole quota. Only acknowledged records, or an explicit shrink, bring the stream down to the share.
func TestFallingShareTrimsOnlyAcknowledgedRecords(t *testing.T) {
	const whole, share = 256 << 10, 64 << 10
	for name, lowerShare := range map[string]func(e *testEngine){
		"fewer slots": func(e *testEngine) {
			var args []string
			for _, arg := range command.SlotsArgs(command.SlotsDisown, 0, 0, []keyspace.SlotRange{{From: keyspace.SlotCount / 4, To: keyspace.SlotCount - 1}}) {
				args = append(args, string(arg))
			}
			e.want("+OK", args...)
		},
		"more replicas": func(e *testEngine) { e.want(":1", command.LimitFeeds, "0", fmt.Sprint(whole), fmt.Sprint(share)) },
	} {
		t.Run(name, func(t *testing.T) {
			e := openWithFeed(t, testFeed("f"))
			write := func(n int) {
				for range n {
					e.want("+OK", "SET", "{f}k", strings.Repeat("v", 500))
				}
			}
			check := func(step string, low, high int64) {
				t.Helper()
				if f := e.feedStatus(); f.Bytes() < low || f.Bytes() > high || f.NeedsTrimming() || f.Quota != share {
					t.Fatalf("%s: got %+v, want %d to %d bytes", step, f, low, high)
				}
			}
			e.limitDatabase(2*whole, "allkeys-lru")
			e.do("XGROUP", "CREATE", "f", "g", "0")
			write(200)
			lowerShare(e)
			write(100)
			e.want(":0", command.TrimFeeds)
			e.want(":300", "XLEN", "f")
			write(300)
			check("at the whole quota", whole*3/4, whole)
			e.do(command.ShrinkFeed, "0", "f", fmt.Sprint(whole))
			check("shrunk", share*3/4, share)
			write(200)
			e.do("XGROUP", "SETID", "f", "g", "$")
			e.do(command.TrimFeeds)
			check("acknowledged", share*3/4, share)
		})
	}
}

// TestFeedsShareHalfOfADatabaseThatEvicts checks that the feeds of a database with an eviction policy divide half of its size limit
// among them, and have no quota under noeviction.
func TestFeedsShareHalfOfADatabaseThatEvicts(t *testing.T) {
	e := openWithFeed(t, testFeed("f"))
	e.want(":1", createFeed(testFeed("g"))...)
	for policy, want := range map[string]int64{"noeviction": 0, "volatile-ttl": 1 << 20} {
		if e.limitDatabase(4<<20, policy); e.feedStatus().Quota != want {
			t.Errorf("%s: the quota is %d, want %d", policy, e.feedStatus().Quota, want)
		}
	}
}

// TestFeedSizeLimitIgnoresReads checks that reads within a batch do not change when a feed is trimmed or becomes full. A read flushes
// the buffered records on one replica only, so replicas would diverge.
func TestFeedSizeLimitIgnoresReads(t *testing.T) {
	var statuses [2]string
	for i := range statuses {
		d := testFeed("f", "k")
		d.MaxBytes, d.Reject = keyspace.MinFeedBytes, true
		e := openWithFeed(t, d)
		b := Batch{Replies: &e.out}
		for n := range 2000 {
			if addTo(&b, 0, byteArgs("SET", fmt.Sprint("k", n), strings.Repeat("v", n%97))); i == 1 && n%3 == 0 {
				addTo(&b, 0, byteArgs("XLEN", "f"))
			}
		}
		if err := e.Apply(e.index+1, 1, b.Seal(Header{Clock: e.clock}), &b); err != nil || !strings.Contains(e.out.take(), "FEEDFULL") {
			t.Fatalf("got the error %v, or no FEEDFULL", err)
		}
		statuses[i] = fmt.Sprint(e.feedStatus())
	}
	if statuses[0] != statuses[1] {
		t.Errorf("got %s without reads, and %s with reads", statuses[0], statuses[1])
	}
}
