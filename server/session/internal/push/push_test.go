package push

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/pubsub"
)

type client struct {
	Listener
	hub      *pubsub.Hub
	received []string // the channel and the text of each message
}

func newClient() *client {
	c := &client{hub: pubsub.NewHub(1, 1<<20, func(int) {})}
	c.Init(c.hub.Index(0), c, false)
	return c
}

func (c *client) RESP3() bool     { return true }
func (*client) Hides([]byte) bool { return false }
func (c *client) Secure() bool    { return false }

func (c *client) Deliver(head, body []byte) {
	lines := strings.Split(string(head)+string(body), "\r\n")
	c.received = append(c.received, lines[len(lines)-4]+" "+lines[len(lines)-2])
}

func (c *client) expect(t *testing.T, want ...string) {
	t.Helper()
	c.Hear()
	if !slices.Equal(c.received, want) {
		t.Errorf("received %q, want %q", c.received, want)
	}
	c.received = nil
}

func TestKindsOfListeners(t *testing.T) {
	for _, test := range []struct {
		name            string
		become          func(*client)
		class           config.ClientClass
		mayGet, mayTime bool // in RESP2
	}{
		{"plain", func(*client) {}, config.ClassNormal, true, true},
		{"monitor", func(c *client) { c.IsMonitor = true }, config.ClassNormal, false, true},
		{"replica", func(c *client) { c.ReplicaGone = make(chan struct{}) }, config.ClassReplica, false, true},
		{"subscriber", func(c *client) { c.index.Subscribe(&c.Subscriptions, pubsub.Channel, nil) }, config.ClassPubSub, false, false},
	} {
		c := newClient()
		test.become(c)
		if c.IsListening() == test.mayGet || c.OutputClass() != test.class {
			t.Errorf("%s: listening = %v, class = %v", test.name, c.IsListening(), c.OutputClass())
		}
		get, time := c.Denial("get", command.ReadOnly, false), c.Denial("time", 0, false)
		if (get == "") != test.mayGet || (time == "") != test.mayTime || c.Denial("ping", 0, true) != "" {
			t.Errorf("%s: denials %q and %q, or one of PING", test.name, get, time)
		}
	}
}

func TestDelayedMessages(t *testing.T) {
	c := newClient()
	c.Delay([]byte("ab"))
	c.Delay([]byte("c"))
	if size, got := c.DelayedBytes(), bytes.Join(c.TakeDelayed(), nil); size != 3 || string(got) != "abc" || c.HasDelayed() {
		t.Errorf("got %q of %d bytes, want abc once", got, size)
	}
	c.Delay([]byte("d"))
	c.UnsubscribeAll()
	if c.HasDelayed() || c.DelayedBytes() != 0 {
		t.Error("a delayed message has survived its subscription")
	}
}

func TestNodeSubscribesForItsClients(t *testing.T) {
	c, kind := newClient(), pubsub.Kinds[pubsub.Channel]
	for _, test := range []struct {
		line        string
		err         error
		subscribers int
	}{
		{kind + " news 3", nil, 3},
		{kind + " news many", ErrMalformed, 3},
		{"other news", ErrMalformed, 3},
		{kind, ErrMalformed, 3},
		{kind + " " + strings.Repeat("x", 2<<20) + " 1", ErrFull, 3},
		{kind + " news", nil, 0},
	} {
		err := c.ServeNode(bytes.Fields([]byte(pubsub.HearCommand + " " + test.line)))
		if got := c.hub.Subscribers(pubsub.Channel, []byte("news")); err != test.err || got != test.subscribers {
			t.Errorf("%.20s: %v and %d subscribers, want %v and %d", test.line, err, got, test.err, test.subscribers)
		}
	}
}

func TestEventsUseTheConfiguredChannels(t *testing.T) {
	c := newClient()
	c.index.Subscribe(&c.Subscriptions, pubsub.Pattern, []byte("*"))
	var x Events
	x.Init(c.hub, false)
	if got := x.Configure(config.NotifyHash); got != 0 {
		t.Errorf("classes without a channel = %v, want none", got)
	}
	if got := x.Configure(config.NotifyHash | config.NotifyKeyspace | config.NotifyKeyevent); got != keyspace.ClassHash {
		t.Errorf("classes = %v, want %v", got, keyspace.ClassHash)
	}
	event := keyspace.Event{Name: "hset"}
	x.Happened(3, []byte("k"), event)
	c.expect(t, "__keyspace@3__:k hset", "__keyevent@3__:hset k")

	x.Configure(config.NotifySubkeyspace | config.NotifySubkeyspaceItem)
	x.SubkeysChanged(0, []byte("k"), event, [][]byte{[]byte("a"), []byte("b,")})
	c.expect(t, "__subkeyspace@0__:k hset|1:a,2:b,", "__subkeyspaceitem@0__:k\na hset", "__subkeyspaceitem@0__:k\nb, hset")
	x.SubkeysChanged(0, []byte("k\n"), event, [][]byte{[]byte("a")})
	c.expect(t, "__subkeyspace@0__:k\n hset|1:a")
}
