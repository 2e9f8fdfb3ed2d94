package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/server/servertest"
)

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
		FEED.CREATE f ONFULL REJECT -> -ERR ONFULL REJECT needs MAXLEN
		FEED.CREATE {f} -> -ERR the name of a feed must not contain…
		FEED.CREATE "" -> -ERR the name of a feed must have 1 to 256 bytes
		FEED.CREATE f PREFIX `+strings.Repeat("p", 257)+` -> -ERR a prefix can have at most 256 bytes
		FEED.INFO f -> -ERR no such feed
		FEED.DROP f -> -ERR no such feed
		FEED.CREATE f PREFIX b PREFIX a events x$ values both MAXLEN 1 ONFULL REJECT -> +OK
		FEED.CREATE f PREFIX a PREFIX b EVENTS $x VALUES BOTH MAXLEN 1 ONFULL REJECT -> +OK
		FEED.CREATE f -> -ERR a feed of that name exists with other options…
		FEED.INFO f -> *20 name f prefixes *2 a b events $x values both maxvalue :65536 maxlen :1 retain :0 onfull reject missing-shards :0 streams *1 *20 key f active :1 full :0 length :0…
		WATCH f -> -ERR the stream of a feed cannot be watched
		SET a 1 -> +OK
		SET a 2 -> -FEEDFULL the feed "f"…
		MULTI -> +OK
		SET other 1 -> +QUEUED
		PING -> +QUEUED
		SET b 1 -> +QUEUED
		EXEC -> -FEEDFULL…
		EXISTS other -> :0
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

// A feed that fills the memory is not evicted. Writes fail until it is trimmed.
func TestFeedIsNotEvicted(t *testing.T) {
	t.Parallel()
	c := start(t, "overflow no", "maxmemory 4mb", "maxmemory-policy allkeys-lru").dial()
	c.Must("FEED.CREATE f", "+OK\r\n")
	value := strings.Repeat("v", 60<<10)
	servertest.Eventually(t, "the feed has filled the memory", func() bool { return strings.HasPrefix(c.Do("SET", "a", value), "-OOM") })
	if got := replyLine(c, "XRANGE f - + COUNT 1"); !strings.Contains(got, "seq 1 event set") {
		t.Fatalf("got %.100s, want the first record", got)
	}
	c.Do("XTRIM", "f", "MAXLEN", "0")
	servertest.Eventually(t, "writes succeed again", func() bool { return c.Do("SET", "a", "1") == "+OK\r\n" })
}

// The commands go through a follower, which forwards them with the user's permissions.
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
