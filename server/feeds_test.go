package server

import (
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/recovery"
)

// TestFeedCommands checks the arguments, errors and replies of FEED.CREATE, ALTER, INFO, LIST and DROP, that a full feed rejects writes,
// and that each database has its own feeds.
func TestFeedCommands(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	var tooManyPrefixes strings.Builder
	for i := range 65 {
		fmt.Fprintf(&tooManyPrefixes, " PREFIX p%d:", i)
	}
	runExchanges(c, `
		FEED.CREATE f`+tooManyPrefixes.String()+` -> -ERR a feed can have 1 to 64 prefixes
		FEED.CREATE f BOGUS 1 -> -ERR unknown option 'BOGUS'…
		FEED.CREATE f PREFIX -> -ERR PREFIX needs an argument
		FEED.CREATE f EVENTS K -> -ERR EVENTS must consist of…
		FEED.CREATE f EVENTS "" -> -ERR EVENTS must consist of…
		FEED.CREATE f VALUES ALL -> -ERR VALUES must be NEW, OLD, BOTH or NONE
		FEED.CREATE f MAXLEN -1 -> -ERR MAXLEN must be an integer that is not negative
		FEED.CREATE f MAXVALUE 1048577 -> -ERR MAXVALUE must be between 0 and 1048576
		FEED.CREATE f ONFULL REJECT -> -ERR ONFULL REJECT needs MAXLEN or MAXBYTES
		FEED.CREATE f MAXBYTES 1kb -> -ERR MAXBYTES must be at least 64kb…
		FEED.CREATE f MAXBYTES mb -> -ERR MAXBYTES must be a size…
		FEED.CREATE f ADOPT other -> -ERR ADOPT needs the name of the feed…
		XADD f{1} 1-1 not record -> 1-1
		FEED.CREATE f ADOPT f{1} -> -ERR the key "f{1}" is not the stream of a feed…
		FEED.ALTER f MAXLEN 1 -> -ERR no such feed
		FEED.CREATE {f} -> -ERR the name of a feed must not contain…
		FEED.CREATE "" -> -ERR the name of a feed must have 1 to 256 bytes
		FEED.CREATE f PREFIX `+strings.Repeat("p", 257)+` -> -ERR a prefix can have at most 256 bytes
		FEED.INFO f -> -ERR no such feed
		FEED.DROP f -> -ERR no such feed
		FEED.CREATE f PREFIX b PREFIX a events x$ values both MAXLEN 1 ONFULL REJECT -> +OK
		FEED.CREATE f PREFIX a PREFIX b EVENTS $x VALUES BOTH MAXLEN 1 ONFULL REJECT -> +OK
		FEED.CREATE f -> -ERR a feed of that name exists with other options…
		FEED.INFO f -> *24 name f prefixes *2 a b events $x values both maxvalue :65536 maxlen :1 retain :0 onfull reject missing-shards :0 streams *1 *20 key f active :1 full :0 length :0…
		WATCH f -> -ERR the stream of a feed cannot be watched
		SET a 1 -> +OK
		SET a 2 -> -FEEDFULL the feed "f"…
		MULTI -> +OK
		SET other 1 -> +QUEUED
		PING -> +QUEUED
		SET b 1 -> +QUEUED
		EXEC -> -FEEDFULL…
		EXISTS other -> :0
		FEED.ALTER f PREFIX c -> -ERR unknown option 'PREFIX'…
		FEED.ALTER f MAXLEN 0 -> -ERR ONFULL REJECT needs MAXLEN or MAXBYTES
		FEED.ALTER f MAXLEN 0 MAXBYTES 1mb -> +OK
		SET a 2 -> +OK
		FEED.CREATE f PREFIX a PREFIX b EVENTS $x VALUES BOTH MAXBYTES 1048576 ONFULL REJECT -> +OK
		FEED.ALTER f MAXLEN 1 ONFULL TRIM -> +OK
		FEED.ALTER f ONFULL REJECT -> +OK
		SELECT 1 -> +OK
		FEED.LIST -> *0
		SET a 1 -> +OK
		FEED.CREATE f RETAIN 1 -> +OK
		SET a 2 -> +OK
		FEED.LIST -> *1 f`)
	servertest.Eventually(t, "RETAIN has trimmed the record, and INFO shows both feeds", func() bool {
		info := replyLine(c, "INFO feeds")
		return strings.Contains(info, "feed0:name=f,db=0,streams=1,records=1,") && strings.Contains(info, ",full=1 feed1:name=f,db=1,streams=1,records=0,")
	})
	runExchanges(c, `
		FEED.DROP f -> +OK
		EXISTS f -> :0
		SELECT 0 -> +OK
		XLEN f -> :1`)
}

// TestFeedLeavesHalfOfACacheToItsKeys checks that a feed in an evicting cache is limited to half of the cache's size, so that its
// records do not displace all keys.
func TestFeedLeavesHalfOfACacheToItsKeys(t *testing.T) {
	t.Parallel()
	for _, directives := range [][]string{
		{"db-config 0 maxbytes 3mb policy allkeys-lru"},
		{"overflow no", "maxmemory 4mb", "maxmemory-policy allkeys-lru"},
	} {
		c := start(t, directives...).dial()
		c.Must("FEED.CREATE f MAXLEN 1000000", "+OK\r\n")
		servertest.Eventually(t, "the feed has a quota", func() bool { return strings.HasSuffix(replyLine(c, "FEED.INFO f"), "quota :1572864") })
		writeKilobytes(t, c, 0, 4000)
		servertest.Eventually(t, "keys are evicted", func() bool { return databaseStat(c, 0, "evicted_keys") > 0 })
		if keys := databaseStat(c, 0, "keys"); keys < 700 {
			t.Errorf("%q: %d keys are left: %s", directives, keys, replyLine(c, "FEED.INFO f"))
		}
	}
}

// TestUnreadRecordsAreLimitedInAllShardsTogether checks that one shard's unread feed records may exceed its share of the quota, as after
// a stream has moved to a small shard. The records of all shards together are trimmed to the quota, without evicting keys.
func TestUnreadRecordsAreLimitedInAllShardsTogether(t *testing.T) {
	t.Parallel()
	c := start(t, "cluster-enabled yes", "shards 4", "db-config 0 maxbytes 2mb policy allkeys-lru").dial()
	c.Must("FEED.CREATE f", "+OK\r\n")
	servertest.Eventually(t, "the feed has a quota", func() bool { return strings.HasSuffix(replyLine(c, "FEED.INFO f"), "quota :1048576") })
	write := func(key string) {
		for range 200 {
			c.Must("SET "+key+" "+strings.Repeat("v", 4000), "+OK\r\n")
		}
	}
	feed := func() (records, bytes int) {
		_, line, _ := strings.Cut(replyLine(c, "INFO feeds"), "records=")
		_, _ = fmt.Sscanf(line, "%d,bytes=%d", &records, &bytes) // 0 until the first poll
		return records, bytes
	}
	write("a")
	servertest.Eventually(t, "the feed has all records", func() bool { records, _ := feed(); return records == 200 })
	write("b")
	write("c")
	servertest.Eventually(t, "the feed is trimmed to its quota", func() bool {
		records, bytes := feed()
		return records > 200 && bytes < 1100<<10 && bytes > 900<<10
	})
	if n := databaseStat(c, 0, "evicted_keys"); n > 0 {
		t.Errorf("%d keys were evicted", n)
	}
}

// TestFeedQuotaFollowsMaxDisk checks that feeds divide half of maxdisk among them under an eviction policy, and have no
// quota under noeviction.
func TestFeedQuotaFollowsMaxDisk(t *testing.T) {
	t.Parallel()
	c := start(t, "maxdisk 64mb", "maxmemory-policy allkeys-lru").dial()
	c.Must("FEED.CREATE f", "+OK\r\n")
	c.Must("FEED.CREATE g", "+OK\r\n")
	servertest.Eventually(t, "the feeds share half", func() bool { return strings.HasSuffix(replyLine(c, "FEED.INFO f"), "quota :16777216") })
	c.Must("CONFIG SET maxmemory-policy noeviction", "+OK\r\n")
	servertest.Eventually(t, "the quota is lifted", func() bool { return strings.HasSuffix(replyLine(c, "FEED.INFO f"), "quota :0") })
}

// TestBoundUserSeesNoFeedsOfOtherDatabases checks that a user who is restricted to one database cannot see or change the feeds of
// another, in INFO or with FEED commands.
func TestBoundUserSeesNoFeedsOfOtherDatabases(t *testing.T) {
	t.Parallel()
	ts := start(t)
	admin := ts.dial()
	c := boundClient(admin, ts)
	admin.Must("FEED.CREATE payroll", "+OK\r\n")
	c.Must("FEED.CREATE jobs", "+OK\r\n")
	servertest.Eventually(t, "INFO has both feeds", func() bool { return strings.Contains(replyLine(admin, "INFO feeds"), "feeds:2") })
	if info := replyLine(c, "INFO everything"); strings.Contains(info, "payroll") || !strings.Contains(info, "feeds:1 feed0:name=jobs,") {
		t.Errorf("got %s, want only the feed jobs", replyLine(c, "INFO feeds"))
	}
	fresh := dialIn(ts, 0)
	fresh.Must("AUTH bound any", "+OK\r\n")
	for _, command := range []string{"FEED.LIST", "FEED.INFO payroll", "FEED.ALTER payroll MAXLEN 1", "BLESS SCAN 0 NO-EVICT"} {
		fresh.Must(command, noDatabase)
	}
}

// TestRecoveryResetsFeeds checks that forced recovery, which may lose writes, appends a reset record to each feed.
func TestRecoveryResetsFeeds(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	ts := start(t, "dir "+dir)
	runExchanges(ts.dial(), "FEED.CREATE f -> +OK\nSET a 1 -> +OK")
	ts.end(false)
	c, _, err := config.Load(config.Options{Args: []string{"--dir", dir, "--log-segment-size", "4mb"}})
	if err == nil {
		err = recovery.Recover(t.Context(), c, recovery.RecoverOptions{AcceptLoss: true, Clone: true, Out: io.Discard}, slog.New(slog.DiscardHandler))
	}
	if err != nil {
		t.Fatal(err)
	}
	if got, want := replyLine(start(t, "dir "+dir).dial(), "XRANGE f - +"), "seq 2 event reset slots 0-16383 cause recovery"; !strings.HasSuffix(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
}

// TestFeedPermissionsAndBlockedConsumer checks that creating a feed needs permission for its stream and for all keys with its prefixes,
// and that a blocked consumer receives a new record. The commands go through a follower.
func TestFeedPermissionsAndBlockedConsumer(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	c, writer := follower.dial(), leader.dial()
	runExchanges(c, `
		ACL SETUSER limited on nopass +@all ~changes* %R~user:* (+@all ~* db=1) -> +OK
		AUTH limited x -> +OK
		FEED.CREATE other PREFIX user: -> -NOPERM No permissions to access a key
		FEED.CREATE changes -> -NOPERM this feed needs permission to read all keys with the prefix ""
		FEED.CREATE changes PREFIX user: PREFIX us -> -NOPERM this feed needs permission to read all keys with the prefix "us"
		FEED.CREATE changes PREFIX user: MAXLEN 9 ONFULL REJECT -> -NOPERM this feed needs permission to read and write…
		ACL SETUSER limited ~log -> +OK
		FEED.CREATE log PREFIX user: ADOPT log{1} -> -NOPERM ADOPT needs permission…
		FEED.CREATE changes PREFIX user: -> +OK
		XGROUP CREATE changes workers 0 -> +OK`)
	read := make(chan string)
	go func() { read <- replyLine(c, "XREADGROUP GROUP workers w1 BLOCK 0 STREAMS changes >") }()
	servertest.Eventually(t, "the consumer blocks", func() bool { return strings.Contains(replyLine(writer, "INFO clients"), "blocked_clients:1") })
	writer.Must("SET user:1 ada", "+OK\r\n")
	if got, want := <-read, "*12 seq 1 event set key user:1 type string expires 0 value ada"; !strings.HasSuffix(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
}
