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

// twoMasterSlots returns the master's address for each slot. The second master owns slot 1, and all slots starting at from.
func twoMasterSlots(from int) []string {
	slots := make([]string, keyspace.SlotCount)
	for slot := range slots {
		slots[slot] = "a:1"
		if slot == 1 || slot >= from {
			slots[slot] = "b:1"
		}
	}
	return slots
}

// TestLayoutChangesOnlyWhenSlotsMove checks that the tag of a source cluster's slot layout stays the same after a failover, and changes
// when a slot moves. An unassigned slot is an error.
func TestLayoutChangesOnlyWhenSlotsMove(t *testing.T) {
	l, at, err := layoutOf(twoMasterSlots(8000))
	if err != nil || len(at) != 2 || at[0] != "a:1" || at[1] != "b:1" || l[7999] != 0 || l[8000] != 1 {
		t.Fatalf("%v, %v", at, err)
	}
	after := twoMasterSlots(8000)
	for slot, address := range after {
		after[slot] = strings.Replace(address, "a:1", "replica:1", 1)
	}
	if next, at, err := layoutOf(after); err != nil || *next != *l || next.tag() != l.tag() || at[0] != "replica:1" {
		t.Errorf("after a failover: %v, %v", at, err)
	}
	if moved, _, err := layoutOf(twoMasterSlots(8001)); err != nil || moved.tag() == l.tag() {
		t.Error("the tag did not change after a slot moved: ", err)
	}
	after[5] = ""
	if _, _, err := layoutOf(after); !errors.Is(err, errUnassignedSlots) {
		t.Errorf("with an unassigned slot: got %v, want errUnassignedSlots", err)
	}
	for _, behind := range []string{"", finishSuffix} {
		if got := layoutTag("redis://a:1" + l.tag() + behind); got != l.tag() {
			t.Errorf("%q", got)
		}
	}
	if got := layoutTag("redis://a:1" + finishSuffix); got != "" {
		t.Errorf("a standalone source has the tag %q", got)
	}
}

// TestStreamOfClusterMaster checks that the commands without keys in a cluster master's stream are marked as such, and that a command on
// another master's key is reported as a slot migration.
func TestStreamOfClusterMaster(t *testing.T) {
	l, _, err := layoutOf(twoMasterSlots(8000))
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
			t.Errorf("%s: keyless is %v", s.describeCommand(i), !keyless)
		}
	}
	if part := s.slice(1, 3); len(part.calls) != 2 || part.describeCommand(0) != `["FLUSHALL"]` || part.describeCommand(1) != `["FUNCTION" "FLUSH"]` {
		t.Errorf("the slice of the chunk starts with %s", part.describeCommand(0))
	}
	for _, line := range []string{"SET " + key + " 1", "RESTORE-ASKING " + key + " 0 x ABSTTL"} {
		if _, err := take(first, log(line)); !errors.Is(err, errSlotsMoved) {
			t.Errorf("%s of another master: %v", line, err)
		}
	}
}

// TestRefreshSkipsNonMastersAndHungNodes checks that refreshing the source's slot map drops the connections to nodes that are not
// masters, and stops querying an unresponsive master while another one replies.
func TestRefreshSkipsNonMastersAndHungNodes(t *testing.T) {
	const slotsCommand = "CLUSTER SLOTS"
	var slots atomic.Value
	var hangs atomic.Bool
	answer := func(command string) string {
		if command == slotsCommand {
			return slots.Load().(string)
		}
		return "+PONG\r\n"
	}
	seed, healthy := startMock(t, answer), startMock(t, answer)
	hung := startMock(t, func(command string) string {
		if command == slotsCommand && hangs.Load() {
			return ""
		}
		return answer(command)
	})
	part := func(from, to int, m *mock) string {
		host, port, _ := net.SplitHostPort(m.address)
		return fmt.Sprintf("*3\r\n:%d\r\n:%d\r\n*2\r\n$%d\r\n%s\r\n:%s\r\n", from, to, len(host), host, port)
	}
	slots.Store("*2\r\n" + part(0, 8000, hung) + part(8001, keyspace.SlotCount-1, healthy))
	from, err := Connect(&Dialer{}, seed.address)
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	r, err := newMasterList(from)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.refresh(); err != nil || len(from.nodes) != 2 || from.nodes[seed.address] != nil {
		t.Fatalf("got connections to %d nodes and the error %v, want only the two masters", len(from.nodes), err)
	}
	hangs.Store(true)
	before, maxQueries := len(hung.heard), 1
	for range 50 {
		if err := r.refresh(); err != nil {
			t.Fatal(err)
		}
		if from.nodes[healthy.address].slotMapFailures > 0 { // the healthy node timed out on a busy machine, so the hung node is asked again
			maxQueries++
		}
	}
	var asked []string
	for len(hung.heard) > 0 {
		asked = append(asked, <-hung.heard)
	}
	if n := len(slices.DeleteFunc(asked[before:], func(command string) bool { return command != slotsCommand })); n > maxQueries || from.nodes[hung.address].slotMapFailures == 0 {
		t.Errorf("the hung node was asked %d times (at most %d), and missed %d answers (at least 1)", n, maxQueries, from.nodes[hung.address].slotMapFailures)
	}
}
