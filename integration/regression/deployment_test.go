package regression

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/integration/paths"
	"github.com/larder-db/larder/internal/test/redistest"
)

// client is a connection that sets invalidations aside.
type client struct {
	*redistest.Client
	invalidated map[string]bool // the keys since the last takeInvalidations; allKeys after a flush
}

const allKeys = "(all)"

func dial(t *testing.T, server *nodes.Server, setup ...string) *client {
	t.Helper()
	conn, err := net.Dial("tcp", server.Addr())
	if err != nil {
		t.Fatal(err)
	}
	c := &client{redistest.NewClient(t, conn), map[string]bool{}}
	c.mustRunLines(setup...)
	return c
}

// receive reads a reply or a push, and reports whether it was an invalidation.
func (c *client) receive() (r redistest.Reply, isInvalidation bool) {
	r, _ = redistest.Decode(c.Reply())
	if r.Kind != '>' || r.Elements[0].Text != "invalidate" {
		return r, false
	}
	if r.Elements[1].Nil {
		c.invalidated[allKeys] = true
	}
	for _, key := range r.Elements[1].Elements {
		c.invalidated[key.Text] = true
	}
	return r, true
}

// run sends the commands together, and returns their replies.
func (c *client) run(commands ...[]string) (replies []redistest.Reply) {
	var text strings.Builder
	for _, words := range commands {
		text.WriteString(redistest.Encode(words...))
	}
	c.Send(text.String())
	for len(replies) < len(commands) {
		if r, isInvalidation := c.receive(); !isInvalidation {
			replies = append(replies, r)
		}
	}
	return replies
}

func (c *client) mustRun(commands ...[]string) {
	c.T.Helper()
	for i, r := range c.run(commands...) {
		if r.IsError() {
			c.T.Fatalf("%.60q: %s", commands[i], r.Text)
		}
	}
}

func (c *client) mustRunLines(lines ...string) {
	c.T.Helper()
	var commands [][]string
	for _, line := range lines {
		commands = append(commands, strings.Fields(line))
	}
	c.mustRun(commands...)
}

func (c *client) awaitInvalidation(key string) {
	for !c.invalidated[key] {
		if r, isInvalidation := c.receive(); !isInvalidation {
			c.T.Fatalf("got %s, want an invalidation", format(r))
		}
	}
}

// takeInvalidations waits for the invalidation of a barrier, and returns the other keys.
func (c *client) takeInvalidations(barrier string) []string {
	c.awaitInvalidation(barrier)
	c.mustRunLines("PING") // invalidations that are sent together have no order
	defer clear(c.invalidated)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.invalidated)), isAuxiliary)
}

// takeMessages returns a subscriber's messages up to the given one, each as its channel and payload.
func (c *client) takeMessages(last string) (messages []string) {
	for {
		r, _ := c.receive()
		channel, payload := r.Elements[2].Text, r.Elements[3].Text
		if channel+" "+payload == last {
			return messages
		}
		if _, key, _ := strings.Cut(channel, ":"); !isAuxiliary(key) {
			messages = append(messages, channel+" "+payload)
		}
	}
}

// A barrier is a key that is written after all others, so that its event and its invalidation are the last.
const barrierPrefix = "barrier"

// isAuxiliary reports whether a key is a barrier or that of the long writes. Their notifications have no fixed position.
func isAuxiliary(key string) bool { return key == longKey || strings.HasPrefix(key, barrierPrefix) }

// longWrite lasts long enough to admit readers, and leaves no key that a pipeline could see.
const (
	longKey   = "long"
	longWrite = "redis.call('SET', KEYS[1], 1) for i = 1, 300000 do end return redis.call('DEL', KEYS[1])"
)

// deployment is a node or a cluster of one version. All clients use the same node, which in a cluster is a follower.
type deployment struct {
	admins     []*client // one for each node
	control    *client   // prepares rounds
	longWriter *client
	senders    [roles]*client

	events, messages *client            // subscribers
	trackers         map[string]*client // by name; they receive invalidations

	eventClasses string // the value of notify-keyspace-events
	leaseToken   string
	barriers     int
}

// startServers starts a node, or the nodes of a cluster.
func startServers(t *testing.T, program string, size int) (servers []*nodes.Server) {
	for range size {
		directives := nodes.WithTestDefaults("--log-segment-size", "4mb", "--maxmemory", "256mb")
		servers = append(servers, nodes.NewServer(t, program, t.TempDir(), directives...))
	}
	if size == 1 {
		servers[0].Start()
	} else {
		nodes.FormCluster(servers)
	}
	return servers
}

// connect waits until the servers are ready, and connects the clients.
func connect(t *testing.T, servers []*nodes.Server) *deployment {
	if len(servers) > 1 {
		cli := nodes.CLI{Program: servers[0].Program}
		if err := cli.AwaitVoters(nodes.Timeout, servers[0].Addr(), len(servers), "--settled"); err != nil {
			t.Fatal(err)
		}
	}
	d, entry := &deployment{leaseToken: "1"}, servers[0]
	for _, s := range servers {
		admin := dial(t, s, "DEBUG SET-ACTIVE-EXPIRE 0") // so that the stream's commands find the expired keys
		d.admins = append(d.admins, admin)
		if !strings.Contains(admin.Do("ROLE"), "master") {
			entry = s
		}
	}
	d.control, d.longWriter = dial(t, entry, limitedUser), dial(t, entry)
	d.senders = [roles]*client{
		resp2:    dial(t, entry),
		resp3:    dial(t, entry, "HELLO 3"),
		tracking: dial(t, entry, "HELLO 3", "CLIENT TRACKING ON"),
		limited:  dial(t, entry, "AUTH limited secret"),
	}
	d.events, d.messages = dial(t, entry, "PSUBSCRIBE __keyspace@*"), dial(t, entry, "PSUBSCRIBE [a-z]*")
	d.trackers = map[string]*client{
		"sender":    d.senders[tracking],
		"reader":    dial(t, entry, "HELLO 3", "CLIENT TRACKING ON"),
		"broadcast": dial(t, entry, "HELLO 3", "CLIENT TRACKING ON BCAST"),
	}
	d.onAllNodes("CONFIG RESETSTAT")
	return d
}

func (d *deployment) onAllNodes(line string) {
	for _, admin := range d.admins {
		admin.mustRunLines(line)
	}
}

// setEvents sets notify-keyspace-events on one node, and waits until it has spread to the others.
func (d *deployment) setEvents(withMisses bool) {
	classes := "KAn"
	if withMisses {
		classes += "m"
	}
	if classes == d.eventClasses {
		return
	}
	d.eventClasses = classes
	d.admins[0].mustRunLines("CONFIG SET notify-keyspace-events " + classes)
	get := []string{"CONFIG", "GET", "notify-keyspace-events"}
	want, deadline := d.admins[0].Do(get...), time.Now().Add(nodes.Timeout)
	for _, admin := range d.admins[1:] {
		for admin.Do(get...) != want {
			if time.Now().After(deadline) {
				admin.T.Fatalf("%s has not received the event classes %s", admin.RemoteAddr(), classes)
			}
			time.Sleep(time.Millisecond)
		}
	}
}

// transcript is what the clients have observed in a round.
type transcript struct {
	lines []string // the replies, then the events, then the messages
	// invalidated has the keys of each tracker. How often a key is invalidated depends on how its reads and writes are batched.
	invalidated map[string][]string
}

// play runs a round.
func (d *deployment) play(r *round) transcript {
	stage := "the preparation"
	defer func() {
		if stage != "" { // a client has ended the test
			d.control.T.Logf("%s failed in round %d (%v), during %s", d.control.RemoteAddr(), r.number, r, stage)
		}
	}()
	d.prepare(r)
	var replies []string
	for _, p := range r.pipelines {
		stage = fmt.Sprintf("the pipeline %v of %v", p.requests, p.role)
		if r.besideLongWrites {
			d.longWriter.Send(redistest.Encode("EVAL", longWrite, "1", longKey))
			time.Sleep(time.Millisecond) // lets it start; the results do not depend on that
		}
		replies = append(replies, d.send(p)...)
		if r.besideLongWrites {
			d.longWriter.Want(":1\r\n")
		}
	}
	stage = "the wait for notifications"
	if r.expiredKey != "" { // a read may have left it; see withExpiriesLate
		d.control.mustRunLines("EXISTS " + r.expiredKey)
	}
	result := d.takeNotifications()
	stage = ""
	result.lines = append(replies, result.lines...)
	return result
}

// prepare creates the keys of a round, and discards the notifications of that.
func (d *deployment) prepare(r *round) {
	d.setEvents(r.notifiesMisses)
	d.control.mustRunLines("SET " + barrierPrefix + " 1") // in 0.14.0, a flush of nothing would leave the last round's keys tracked
	d.control.mustRun(append([][]string{{"FLUSHALL"}, {"FUNCTION", "LOAD", "REPLACE", paths.ExampleLibrary}}, r.value.Setup...)...)
	if r.expiredKey != "" {
		d.control.mustRunLines("PEXPIRE " + r.expiredKey + " 1")
		time.Sleep(3 * time.Millisecond)
	}
	if r.isCold {
		d.onAllNodes("EXISTS " + barrierPrefix) // every node has applied the writes
		d.onAllNodes("DEBUG RELOAD")
	}
	d.takeNotifications()
	for _, key := range paths.ExampleKeys {
		if !r.isCold && key != r.expiredKey { // the read would load or delete the key
			d.trackers["reader"].mustRunLines("EXISTS " + key)
		}
	}
}

func (d *deployment) send(p pipeline) (lines []string) {
	var commands [][]string
	for _, r := range p.requests {
		words := slices.Clone(r.words)
		if i := slices.Index(words, leaseToken); i >= 0 {
			words[i] = d.leaseToken
		}
		commands = append(commands, words)
	}
	for i, reply := range d.senders[p.role].run(commands...) {
		r := p.requests[i]
		if r.words[0] == "CACHE.FETCH" && len(reply.Elements) > 2 && reply.Elements[2].Text != "0" {
			d.leaseToken = reply.Elements[2].Text
		}
		if r.mask != nil {
			r.mask(&reply)
		}
		lines = append(lines, fmt.Sprintf("%v #%d %v: %s", p.role, i, r, format(reply)))
	}
	return lines
}

// takeNotifications returns the events, messages and invalidations since its last call.
func (d *deployment) takeNotifications() transcript {
	result := transcript{invalidated: map[string][]string{}}
	d.barriers++
	barrier := barrierPrefix + strconv.Itoa(d.barriers)
	// A follower that applies a flush late would forget that the trackers have read the barrier.
	applied := barrier + "-applied"
	d.control.mustRunLines("SET "+applied+" 1", "DEL "+applied)
	d.trackers["broadcast"].awaitInvalidation(applied)
	for _, c := range d.trackers {
		c.mustRunLines("EXISTS " + barrier)
	}
	d.control.mustRunLines("SET "+barrier+" 1", "DEL "+barrier, "PUBLISH "+barrier+" 1")
	events := d.events.takeMessages("__keyspace@0__:" + barrier + " del")
	for _, event := range withExpiriesLate(withMissesLast(events)) {
		result.lines = append(result.lines, "event "+event)
	}
	for _, message := range d.messages.takeMessages(barrier + " 1") {
		result.lines = append(result.lines, "message "+message)
	}
	// A follower invalidates the barrier when it forwards the write, but an expired key only when it applies the deletion.
	d.onAllNodes("EXISTS " + barrierPrefix)
	for name, c := range d.trackers {
		result.invalidated[name] = c.takeInvalidations(barrier)
	}
	return result
}

// counters returns the sums of the nodes' counters. The node on which a command counts depends on its path.
func (d *deployment) counters() map[string]int {
	sums := map[string]int{}
	add := func(name, value string) {
		if n, err := strconv.Atoi(value); err == nil && n != 0 && !isExemptCounter(name) {
			sums[name] += n
		}
	}
	for _, admin := range d.admins {
		for line := range strings.FieldsSeq(admin.Do("INFO", "stats", "commandstats", "errorstats")) {
			name, value, _ := strings.Cut(line, ":")
			if slices.Contains(comparedStats, name) {
				add(name, value)
			}
			for field := range strings.SplitSeq(value, ",") {
				if label, count, _ := strings.Cut(field, "="); slices.Contains(comparedLabels, label) {
					add(name+"."+label, count)
				}
			}
		}
	}
	return sums
}

// The counters of INFO stats, and those of each line of INFO commandstats and errorstats.
var (
	comparedStats = []string{"keyspace_hits", "keyspace_misses", "total_error_replies",
		"acl_access_denied_auth", "acl_access_denied_cmd", "acl_access_denied_key", "acl_access_denied_channel"}
	comparedLabels = []string{"calls", "rejected_calls", "failed_calls", "count"}
)

// format returns a reply on one line, with the type of each element.
func format(r redistest.Reply) string {
	switch {
	case r.Nil:
		return string(r.Kind) + "nil"
	case r.Elements == nil:
		return string(r.Kind) + strconv.Quote(r.Text)
	}
	var elements []string
	for _, e := range r.Elements {
		elements = append(elements, format(e))
	}
	return string(r.Kind) + "[" + strings.Join(elements, " ") + "]"
}
