package server

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/forwarding/origin"
)

// dialAsNode returns a session of the kind that the console of another node opens for a client.
func (ts *testServer) dialAsNode(t *testing.T, user, addr string) *servertest.Client {
	here, there := net.Pipe()
	ts.host.Net.Adopt(there)
	c := servertest.NewClient(t, here)
	t.Cleanup(func() { _ = here.Close() })
	c.Must(fmt.Sprint(origin.Command, " user ", user, " addr ", addr), "+OK\r\n")
	return c
}

func TestForwardedUserLearnsNoKeysOfOtherDatabases(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	admin, listener := leader.dial(), leader.dial()
	admin.Must("FEED.CREATE secret-feed", "+OK\r\n")
	listener.Do("SUBSCRIBE", "__keyspace@0__:secret")
	leader.dial().Do("SUBSCRIBE", "news")
	c := boundClient(follower.dial(), follower)
	const onlyNews = "*1\r\n$4\r\nnews\r\n"
	c.Must("PUBSUB CHANNELS", onlyNews) // the leader does not know the user yet
	boundClient(admin, leader)
	c.Must("PUBSUB CHANNELS", onlyNews)
	follower.dial().Must("PUBSUB CHANNELS *secret", "*1\r\n$21\r\n__keyspace@0__:secret\r\n")

	servertest.Eventually(t, "INFO has the feed", func() bool { return strings.Contains(admin.Do("INFO", "feeds"), "secret") })
	for user, sees := range map[string]bool{"default": true, "bound": false, "unknown": false} {
		console := leader.dialAsNode(t, user, "127.0.0.1:1")
		console.Must("ACL WHOAMI", servertest.Bulk(user))
		if got := strings.Contains(console.Do("INFO", "feeds"), "secret"); got != sees {
			t.Errorf("user %s sees the feed: %t, want %t", user, got, sees)
		}
	}
}

func TestForwardedClientIsLocalOnlyIfItsAddressIs(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command local")
	for addr, allowed := range map[string]bool{"127.0.0.1:1": true, "/run/larder.sock:0": true, "192.0.2.1:1": false} {
		if got := ts.dialAsNode(t, "default", addr).Do("DEBUG", "SLEEP", "0"); (got == "+OK\r\n") != allowed {
			t.Errorf("DEBUG from %s returned %q, want allowed = %t", addr, got, allowed)
		}
	}
}

func TestKillFiltersDescribeForwardedClients(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	admin := leader.dial()
	for _, ts := range []*testServer{leader, follower} {
		c := ts.dial()
		c.Must("ACL SETUSER alice on nopass +@all ~* &*", "+OK\r\n")
		c.Must("QUIT", "+OK\r\n")
		c.WantEnd()
	}
	// forward returns a client that has a session on the leader, and has then changed on its own node.
	forward := func(change, listed string) *servertest.Client {
		c := follower.dial()
		c.Must("SET k v", "+OK\r\n")
		c.Do(strings.Fields(change)...)
		servertest.Eventually(t, "the leader lists "+listed, func() bool { return strings.Contains(admin.Do("CLIENT", "LIST"), listed) })
		return c
	}

	subscriber, normal := forward("SUBSCRIBE news", " flags=P "), forward("CLIENT SETNAME web", " name=web ")
	admin.Must("CLIENT KILL TYPE normal", ":1\r\n")
	normal.WantEnd()
	subscriber.Must("PING", "*2\r\n$4\r\npong\r\n$0\r\n\r\n")
	admin.Must("CLIENT KILL TYPE pubsub", ":1\r\n")
	subscriber.WantEnd()

	alice := forward("AUTH alice x", " user=alice ")
	admin.Must("CLIENT KILL USER default", ":0\r\n")
	admin.Must("CLIENT KILL USER alice LADDR "+follower.path+":0", ":1\r\n")
	alice.WantEnd()

	old := leader.dialAsNode(t, "default", "192.0.2.1:1 laddr 192.0.2.2:6379 age 7200000")
	old.Must("PING", "+PONG\r\n")
	admin.Must("CLIENT KILL MAXAGE 3600", ":1\r\n")
	old.WantEnd()
}
