package pubsub

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
)

type client struct {
	Subscriptions
	resp3, secure bool
	got           []string
	leave         func() // when something comes
}

func newClient() *client {
	c := &client{}
	c.Who = c
	return c
}

func (c *client) RESP3() bool { return c.resp3 }

func (*client) Hides([]byte) bool { return false }
func (c *client) Secure() bool    { return c.secure }

func (c *client) Deliver(head, body []byte) {
	c.got = append(c.got, strings.ReplaceAll(string(head)+string(body), "\r\n", " "))
	if c.leave != nil {
		c.leave()
	}
}

// want compares what has come since it was called last.
func (c *client) want(t *testing.T, want ...string) {
	t.Helper()
	if !slices.Equal(c.got, want) {
		t.Errorf("got %q, want %q", c.got, want)
	}
	c.got = nil
}

func subscribe(t *testing.T, x *Index, c *client, kind Kind, names ...string) {
	t.Helper()
	for _, name := range names {
		if !x.Subscribe(&c.Subscriptions, kind, []byte(name)) {
			t.Fatalf("no room for %q", name)
		}
	}
}

func publish(t *testing.T, h *Hub, kind Kind, channel, text string, want int) {
	t.Helper()
	if got := h.Publish(kind, []byte(channel), []byte(text)); got != want {
		t.Errorf("%q on %q reaches %d, want %d", text, channel, got, want)
	}
}

func TestWhoIsToldOfWhat(t *testing.T) {
	t.Parallel()
	woken := make([]int, 2)
	h := NewHub(2, 1<<20, func(loop int) { woken[loop]++ })
	x, y := h.Index(0), h.Index(1)
	a, b := newClient(), newClient()
	b.resp3 = true
	subscribe(t, x, a, Channel, "news", "news")
	subscribe(t, x, a, Pattern, "n*")
	subscribe(t, y, b, Channel, "news")
	subscribe(t, y, b, ShardChannel, "news")
	if a.Count(Channel) != 1 || a.Count(Pattern) != 1 {
		t.Errorf("one that asks twice is subscribed to %d", a.Count(Channel))
	}
	publish(t, h, Channel, "news", "hello", 3)
	publish(t, h, Channel, "night", "x", 1)
	publish(t, h, Channel, "other", "x", 0)
	publish(t, h, ShardChannel, "news", "s", 1)
	if !slices.Equal(woken, []int{1, 1}) {
		t.Errorf("the loops were woken %d times", woken)
	}
	x.Hear()
	y.Hear()
	a.want(t, "*3 $7 message $4 news $5 hello ", "*4 $8 pmessage $2 n* $4 news $5 hello ", "*4 $8 pmessage $2 n* $5 night $1 x ")
	b.want(t, ">3 $7 message $4 news $5 hello ", ">3 $8 smessage $4 news $1 s ")

	publish(t, h, Channel, "news", "before", 3)
	x.Unsubscribe(&a.Subscriptions, Channel, []byte("news"))
	x.Unsubscribe(&a.Subscriptions, Channel, []byte("nosuch"))
	a.want(t, "*3 $7 message $4 news $6 before ", "*4 $8 pmessage $2 n* $4 news $6 before ")
	publish(t, h, Channel, "news", "after", 2)
	x.Forget(&a.Subscriptions)
	y.Forget(&b.Subscriptions)
	publish(t, h, Channel, "news", "late", 0)
	x.Hear()
	y.Hear()
	a.want(t)
	b.want(t)
	if x.Any() || y.Any() || a.Any() || b.Any() || h.mu.usedBytes != 0 || h.queuedBytes.Load() != 0 || len(h.Names(Channel, nil))+h.Count(Pattern)+h.Count(ShardChannel) != 0 {
		t.Errorf("something is left: %v", h)
	}
}

// TestNewSubscribersMissOldMessages: the loop has not taken the message yet when the second client subscribes.
func TestNewSubscribersMissOldMessages(t *testing.T) {
	t.Parallel()
	h := NewHub(1, 1<<20, func(int) {})
	x := h.Index(0)
	a, b := newClient(), newClient()
	subscribe(t, x, a, Channel, "news")
	publish(t, h, Channel, "news", "old", 1)
	subscribe(t, x, b, Channel, "news")
	publish(t, h, Channel, "news", "new", 2)
	x.Hear()
	a.want(t, "*3 $7 message $4 news $3 old ", "*3 $7 message $4 news $3 new ")
	b.want(t, "*3 $7 message $4 news $3 new ")
}

// TestClientsThatGoMeanwhile: a client that reads too slowly is closed while it is sent a message.
func TestClientsThatGoMeanwhile(t *testing.T) {
	t.Parallel()
	h := NewHub(1, 1<<20, func(int) {})
	x := h.Index(0)
	list := make([]*client, 5)
	for i := range list {
		c := newClient()
		c.leave = func() { x.Forget(&c.Subscriptions) }
		list[i] = c
		subscribe(t, x, c, Channel, "news")
		subscribe(t, x, c, Pattern, "n*")
	}
	publish(t, h, Channel, "news", "hello", 10)
	x.Hear()
	for _, c := range list {
		c.want(t, "*3 $7 message $4 news $5 hello ")
	}
}

// TestEmptyNames: the empty channel is one as any other, and not that of messages that reach patterns alone.
func TestEmptyNames(t *testing.T) {
	t.Parallel()
	h := NewHub(1, 1<<20, func(int) {})
	x, c := h.Index(0), newClient()
	subscribe(t, x, c, Channel, "")
	subscribe(t, x, c, Pattern, "a*")
	publish(t, h, Channel, "", "1", 1)
	publish(t, h, Channel, "a", "2", 1)
	x.Hear()
	c.want(t, "*3 $7 message $0  $1 1 ", "*4 $8 pmessage $2 a* $1 a $1 2 ")
}

func TestSecureClientsGetTheirText(t *testing.T) {
	t.Parallel()
	h := NewHub(1, 1<<20, func(int) {})
	x := h.Index(0)
	a, b := newClient(), newClient()
	b.secure = true
	subscribe(t, x, a, Channel, "+moved")
	subscribe(t, x, b, Pattern, "*")
	h.PublishHere([]byte("+moved"), []byte("6379"), []byte("6380"))
	x.Hear()
	a.want(t, "*3 $7 message $6 +moved $4 6379 ")
	b.want(t, "*4 $8 pmessage $1 * $6 +moved $4 6380 ")
}

func TestSubscriptionsAreBounded(t *testing.T) {
	t.Parallel()
	h := NewHub(1, 10*(subscriptionOverhead+1), func(int) {})
	x, c := h.Index(0), newClient()
	for i := range 10 {
		subscribe(t, x, c, Channel, fmt.Sprint(i))
	}
	if x.Subscribe(&c.Subscriptions, Channel, []byte("a")) || c.Count(Channel) != 10 {
		t.Error("there is room for more than the limit")
	}
	x.Unsubscribe(&c.Subscriptions, Channel, []byte("3"))
	subscribe(t, x, c, Pattern, "a")
	if want := strings.Fields("0 1 2 4 5 6 7 8 9"); !slices.Equal(c.Names(Channel), want) {
		t.Errorf("subscribed to %q", c.Names(Channel))
	}
}

// TestPatternsAreBounded: names in all, however many clients share one.
func TestPatternsAreBounded(t *testing.T) {
	t.Parallel()
	h := NewHub(1, 1<<30, func(int) {})
	x, c, other := h.Index(0), newClient(), newClient()
	for i := range maxPatterns {
		subscribe(t, x, c, Pattern, fmt.Sprint(i))
	}
	if x.Subscribe(&other.Subscriptions, Pattern, []byte("another")) {
		t.Error("there is room for more patterns than the limit")
	}
	subscribe(t, x, other, Pattern, "7")
	subscribe(t, x, other, Channel, "another")
	x.Unsubscribe(&c.Subscriptions, Pattern, []byte("3"))
	subscribe(t, x, other, Pattern, "another")
}

// TestOneOrderForAll has several publish at once. All subscribers, on whatever loops, get the messages in the same order.
func TestOneOrderForAll(t *testing.T) {
	t.Parallel()
	const loops, each = 3, 500
	h := NewHub(loops, 1<<20, func(int) {})
	var indexes [loops]*Index
	var clients [loops]*client
	for i := range loops {
		indexes[i], clients[i] = h.Index(i), newClient()
		subscribe(t, indexes[i], clients[i], Pattern, "*")
	}
	var all sync.WaitGroup
	for p := range loops {
		all.Go(func() {
			for i := range each {
				publish(t, h, Channel, fmt.Sprint("c", p), fmt.Sprint(i), loops)
				indexes[p].Hear()
			}
		})
	}
	all.Wait()
	for i := range loops {
		indexes[i].Hear()
		if len(clients[i].got) != loops*each || !slices.Equal(clients[i].got, clients[0].got) {
			t.Fatalf("client %d has %d messages, or another order", i, len(clients[i].got))
		}
	}
}

// TestAnotherNodeMissesNothing: it stays subscribed while it says for how many clients it counts.
func TestAnotherNodeMissesNothing(t *testing.T) {
	t.Parallel()
	h := NewHub(1, 1<<20, func(int) {})
	x := h.Index(0)
	n := newClient()
	n.resp3 = true
	for clients := range uint32(4) {
		if !x.SubscribeNode(&n.Subscriptions, Channel, []byte("news"), 3-clients) {
			t.Fatal("no room")
		}
		publish(t, h, Channel, "news", "text", int(3-clients))
	}
	x.Hear()
	if len(n.got) != 4 {
		t.Errorf("%d of 4 messages have come: %q", len(n.got), n.got)
	}
	x.Unsubscribe(&n.Subscriptions, Channel, []byte("news"))
	if h.Count(Channel) != 0 || len(h.mu.names[Channel]) != 0 {
		t.Error("a name is left")
	}
}
