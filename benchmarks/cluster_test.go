package main

import (
	"bufio"
	"bytes"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/redistest"
)

// ms returns n milliseconds, as an event time.
func ms(n int) time.Duration { return time.Duration(n) * time.Millisecond }

// at returns the time n milliseconds after origin.
func at(n int) time.Time { return origin.Add(ms(n)) }

func TestLongestPauseSpansFailedRequests(t *testing.T) {
	ok := func(due, done int) event { return event{due: ms(due), sent: ms(due), done: ms(done)} }
	bad := func(due, done int) event { return event{due: ms(due), sent: ms(due), done: ms(done), failed: true} }
	for _, test := range []struct {
		name   string
		events []event
		want   int // ms
	}{
		{"no events", nil, 0},
		{"the slowest", []event{ok(0, 1), ok(10, 17), ok(20, 22)}, 7},
		{"a failure lasts until the next success", []event{ok(0, 1), bad(10, 12), bad(20, 23), ok(30, 34), ok(40, 41)}, 24},
		{"failures up to the end", []event{ok(0, 1), bad(10, 12), bad(20, 45)}, 35},
		{"requests before the window are ignored", []event{ok(-50, -1), ok(10, 11)}, 1},
		{"requests after the window are ignored", []event{ok(10, 11), ok(101, 300)}, 1},
		{"a pause that starts in the window counts in full", []event{ok(10, 11), bad(90, 99), ok(110, 130)}, 40},
	} {
		if got := longestPause(test.events, at(0), at(100)); got != ms(test.want) {
			t.Errorf("%s: %v, want %d ms", test.name, got, test.want)
		}
	}
}

func TestFirstSuccessAfterIgnoresEarlierRequests(t *testing.T) {
	events := []event{
		{sent: ms(0), done: ms(1)},
		{sent: ms(10), done: ms(60)}, // sent before the kill
		{sent: ms(61), done: ms(62), failed: true},
		{sent: ms(70), done: ms(75)},
		{sent: ms(80), done: ms(81)},
	}
	if got, ok := firstSuccessAfter(events, at(20)); !ok || !got.Equal(at(75)) {
		t.Errorf("got %v, %v", got.Sub(origin), ok)
	}
	if _, ok := firstSuccessAfter(events[:3], at(20)); ok {
		t.Error("a failure counts as an acknowledged write")
	}
}

func TestLatenciesCountFromScheduledTime(t *testing.T) {
	good, failed := latencies([]event{
		{due: ms(30), sent: ms(35), done: ms(39)},
		{due: ms(10), sent: ms(10), done: ms(11)},
		{due: ms(20), sent: ms(20), done: ms(21), failed: true},
		{due: ms(-1), done: ms(50)}, {due: ms(101), done: ms(150), failed: true},
	}, at(0), at(100))
	if want := []time.Duration{time.Millisecond, 9 * time.Millisecond}; !slices.Equal(good, want) || failed != 1 {
		t.Errorf("got %v and %d failed", good, failed)
	}
}

func TestKeySlotsMatchRedis(t *testing.T) {
	// The slots are those of redis-server's CLUSTER KEYSLOT. The first is the check value of CRC16/XMODEM.
	for key, want := range map[string]int{"123456789": 0x31c3, "foo": 12182, "bar": 5061, "": 0} {
		if got := slotOf([]byte(key)); got != want {
			t.Errorf("slot of %q: %d, want %d", key, got, want)
		}
	}
	first := []slotRange{{0, 9}, {100, 109}}
	if got := slotText(first); got != "0-9,100-109" {
		t.Errorf("got the slots %s, want 0-9,100-109", got)
	}
	for _, i := range keysIn(first, 50, keyOf) {
		if !containsSlot(first, slotOf(keyOf(i))) {
			t.Errorf("key %d is not in %s", i, slotText(first))
		}
	}
}

func TestClusterStatusIsParsed(t *testing.T) {
	status, err := parseStatus([]byte(`{"version":4,"nodes":[{"id":"aa","client":"127.0.0.1:7001"},{"id":"bb","client":"127.0.0.1:7002"}],
		"groups":[{"group":0,"replicas":[]},{"group":1,"slots":[{"from":0,"to":16383}],"leader":"bb",
		"replicas":[{"node":"aa","wanted":true},{"node":"bb","wanted":true},{"node":"cc","wanted":false}]}],"migrations":[{"id":3}]}`))
	if err != nil {
		t.Fatal(err)
	}
	if sh := status.Shards[0]; status.clientOf(sh.Leader) != "127.0.0.1:7002" ||
		len(status.Migrations) != 1 || sh.Slots[0].To != 16383 || len(sh.Replicas) != 2 {
		t.Errorf("got %+v", status)
	}
	if _, err := parseStatus([]byte(`{}`)); err == nil {
		t.Error("a status without nodes was accepted")
	}
}

func TestCommandTemplateIsExpanded(t *testing.T) {
	got := strings.Join(expandTemplate(migrateCommand, "FROM", "1", "TO", "2", "SLOTS", "0-99,200-299", "ADDR", "127.0.0.1:7001"), " ")
	if got != "migrate-slots --addr 127.0.0.1:7001 --from 1 --to 2 --slots 0-99,200-299" {
		t.Errorf("got %q", got)
	}
}

// fakeNode serves SET and GET from a map shared with other fake nodes.
type fakeNode struct {
	listener net.Listener
	shared   *sharedMap
	mu       struct {
		sync.Mutex
		conns []net.Conn
	}
}

type sharedMap struct {
	mu struct {
		sync.Mutex
		values map[string]string
	}
}

func startFake(t *testing.T, shared *sharedMap) *fakeNode {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	f := &fakeNode{listener: listener, shared: shared}
	var group sync.WaitGroup
	group.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			f.mu.Lock()
			f.mu.conns = append(f.mu.conns, conn)
			f.mu.Unlock()
			group.Go(func() { f.serve(conn) })
		}
	})
	t.Cleanup(func() {
		f.kill()
		group.Wait()
	})
	return f
}

func (f *fakeNode) serve(conn net.Conn) {
	in := bufio.NewReader(conn)
	for {
		var command bytes.Buffer
		if err := redistest.ReadReply(in, &command); err != nil {
			return
		}
		args := redistest.Elements(command.String())
		f.shared.mu.Lock()
		reply := "+OK\r\n"
		if args[0] == "SET" {
			f.shared.mu.values[args[1]] = args[2]
		} else if value, ok := f.shared.mu.values[args[1]]; ok {
			reply = redistest.Bulk(value)
		} else {
			reply = "$-1\r\n"
		}
		f.shared.mu.Unlock()
		if _, err := conn.Write([]byte(reply)); err != nil {
			return
		}
	}
}

func (f *fakeNode) kill() {
	f.listener.Close()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, conn := range f.mu.conns {
		conn.Close()
	}
}

// TestWriterFailsOverAndDetectsLostWrites checks that a writer moves to another node when its node dies, and that deleted or changed
// keys are reported as lost.
func TestWriterFailsOverAndDetectsLostWrites(t *testing.T) {
	shared := &sharedMap{}
	shared.mu.values = map[string]string{}
	first, second := startFake(t, shared), startFake(t, shared)
	addrs := []string{first.listener.Addr().String(), second.listener.Addr().String()}
	w := &writer{id: 7, caller: failoverConn{ctx: t.Context(), addrs: addrs}}
	defer w.caller.close()
	p := &loopClient{period: time.Millisecond, pacing: skipping, send: w.send}
	load := startLoop(t.Context(), []*loopClient{p})
	defer load.stop()
	await := func(after time.Time) {
		t.Helper()
		for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(time.Millisecond) {
			if _, ok := firstSuccessAfter(p.events(), after); ok {
				return
			}
			if time.Now().After(deadline) {
				t.Fatal("the writer made no progress")
			}
		}
	}
	await(time.Now())
	first.kill()
	await(time.Now())
	load.stop()
	if load.firstError() == nil {
		t.Error("nothing failed although a node died")
	}
	missing, err := missingWrites(addrs[1], w.id, w.acked)
	if err != nil || len(missing) > 0 {
		t.Errorf("%v missing, %v", missing, err)
	}
	lost, changed := w.acked[0], w.acked[len(w.acked)-1]
	delete(shared.mu.values, string(writtenKey(7, lost)))
	shared.mu.values[string(writtenKey(7, changed))] = "other"
	missing, err = missingWrites(addrs[1], w.id, w.acked)
	if want := []string{string(writtenKey(7, lost)), string(writtenKey(7, changed))}; err != nil || !slices.Equal(missing, want) {
		t.Errorf("%v missing, %v; want %v", missing, err, want)
	}
}
