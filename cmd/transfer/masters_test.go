package transfer

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
)

// inHalves are the addresses of a cluster's slots, of which the second master has one and all from there on.
func inHalves(from int) []string {
	slots := make([]string, keyspace.SlotCount)
	for slot := range slots {
		slots[slot] = "a:1"
		if slot == 1 || slot >= from {
			slots[slot] = "b:1"
		}
	}
	return slots
}

// TestLayouts: masters may be others, but slots that have moved make another layout.
func TestLayouts(t *testing.T) {
	l, at, err := layoutOf(inHalves(8000))
	if err != nil || len(at) != 2 || at[0] != "a:1" || at[1] != "b:1" || l[7999] != 0 || l[8000] != 1 {
		t.Fatalf("%v, %v", at, err)
	}
	after := inHalves(8000)
	for slot, address := range after {
		after[slot] = strings.Replace(address, "a:1", "replica:1", 1)
	}
	if next, at, err := layoutOf(after); err != nil || *next != *l || next.tag() != l.tag() || at[0] != "replica:1" {
		t.Errorf("after a failover: %v, %v", at, err)
	}
	if moved, _, err := layoutOf(inHalves(8001)); err != nil || moved.tag() == l.tag() {
		t.Error("a slot has moved, and nobody sees it: ", err)
	}
	after[5] = ""
	if _, _, err := layoutOf(after); !errors.Is(err, errUnassignedSlots) {
		t.Errorf("a slot has no master: %v", err)
	}
	for _, behind := range []string{"", finishSuffix} {
		if got := layoutTag("redis://a:1" + l.tag() + behind); got != l.tag() {
			t.Errorf("%q", got)
		}
	}
	if got := layoutTag("redis://a:1" + finishSuffix); got != "" {
		t.Errorf("a lone server has %q", got)
	}
}

// TestWhatMastersSend: a master of several sends commands about its own keys, and those that name none are told apart.
func TestWhatMastersSend(t *testing.T) {
	l, _, err := layoutOf(inHalves(8000))
	if err != nil {
		t.Fatal(err)
	}
	take := func(m *master, stream string) (s chunk, err error) {
		f := newFeedFromReader(strings.NewReader(stream), 0, nil, 0, false)
		f.master = m
		for range strings.Count(stream, "*") {
			err = errors.Join(err, f.parseCommand(&s))
		}
		return s, err
	}
	key := "foo" // slot 12182
	second, first := &master{home: 1, layout: l}, &master{layout: l}
	s, err := take(second, log("SET "+key+" 1", "FLUSHALL", "FUNCTION FLUSH", "DEL "+key, "PFCOUNT "+key))
	if err != nil || len(s.calls) != 4 {
		t.Fatalf("%d commands, %v", len(s.calls), err)
	}
	for i, keyless := range []bool{false, true, true, false} {
		if s.calls[i].keyless != keyless {
			t.Errorf("%s names no key: %v", s.describeCommand(i), !keyless)
		}
	}
	if part := s.slice(1, 3); len(part.calls) != 2 || part.describeCommand(0) != `["FLUSHALL"]` || part.describeCommand(1) != `["FUNCTION" "FLUSH"]` {
		t.Errorf("the part in the middle begins with %s", part.describeCommand(0))
	}
	for _, line := range []string{"SET " + key + " 1", "RESTORE-ASKING " + key + " 0 x ABSTTL"} {
		if _, err := take(first, log(line)); !errors.Is(err, errSlotsMoved) {
			t.Errorf("%s of another master: %v", line, err)
		}
	}
}

// TestLooks: nodes that are no masters are not asked for long, nor is one that does not answer while another one does.
func TestLooks(t *testing.T) {
	const asks = "CLUSTER SLOTS"
	var slots atomic.Value
	var hangs atomic.Bool
	knows := func(command string) string {
		if command == asks {
			return slots.Load().(string)
		}
		return "+PONG\r\n"
	}
	named, well := startMock(t, knows), startMock(t, knows)
	hung := startMock(t, func(command string) string {
		if command == asks && hangs.Load() {
			return ""
		}
		return knows(command)
	})
	part := func(from, to int, m *mock) string {
		host, port, _ := net.SplitHostPort(m.address)
		return fmt.Sprintf("*3\r\n:%d\r\n:%d\r\n*2\r\n$%d\r\n%s\r\n:%s\r\n", from, to, len(host), host, port)
	}
	slots.Store("*2\r\n" + part(0, 8000, hung) + part(8001, keyspace.SlotCount-1, well))
	from, err := Connect(&Dialer{}, named.address)
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	r, err := newMasterList(from)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.refresh(); err != nil || len(from.nodes) != 2 || from.nodes[named.address] != nil {
		t.Fatalf("%d nodes are asked, %v", len(from.nodes), err)
	}
	hangs.Store(true)
	before, most := len(hung.heard), 1
	for range 50 {
		if err := r.refresh(); err != nil {
			t.Fatal(err)
		}
		if from.nodes[well.address].slotMapFailures > 0 { // the healthy node timed out on a busy machine, so the hung node is asked again
			most++
		}
	}
	var asked []string
	for len(hung.heard) > 0 {
		asked = append(asked, <-hung.heard)
	}
	if n := len(slices.DeleteFunc(asked[before:], func(command string) bool { return command != asks })); n > most || from.nodes[hung.address].slotMapFailures == 0 {
		t.Errorf("the hung node was asked %d times (at most %d), and missed %d answers (at least 1)", n, most, from.nodes[hung.address].slotMapFailures)
	}
}
