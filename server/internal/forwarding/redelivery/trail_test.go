package redelivery

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/engine/keyspace"
)

// openOutbox returns the outbox of a process, whose trail is in a file.
func openOutbox(t *testing.T, path, cacheID string, random uint64, failed func(error)) *Outbox {
	t.Helper()
	trail, err := TrailFile{Path: path, CacheID: cacheID, Failed: failed}.OpenOnDisk()
	if err != nil {
		t.Fatal(err)
	}
	o := NewOutbox("a", random)
	o.UseTrail(trail)
	t.Cleanup(func() { _ = o.CloseTrail() })
	return o
}

func isWithheld(o *Outbox, ticket keyspace.Ticket) bool {
	report, _ := o.Answer(control.DeliveryQuery{Node: ticket.Node, Tickets: []uint64{ticket.Number}})
	return slices.Contains(report.Withheld, ticket.Number)
}

func isUnknown(o *Outbox, ticket keyspace.Ticket) bool {
	report, _ := o.Answer(control.DeliveryQuery{Node: ticket.Node, Tickets: []uint64{ticket.Number}})
	return len(report.Pending)+len(report.Delivered)+len(report.Withheld)+len(report.Sent) == 0
}

func TestDoubtOutlastsTheConnectionAndTheProcess(t *testing.T) {
	path := filepath.Join(t.TempDir(), "trail")
	o := openOutbox(t, path, "boot", 0, nil)
	doubted, unsent, sender := o.Issue(), o.Issue(), o.NewSender()
	sender.MarkInDoubt(doubted.Number)
	sender.MarkInDoubt(unsent.Number)
	sender.MarkUnsent(unsent.Number)
	o.Cancel(doubted, unsent)
	for name, o := range map[string]*Outbox{"the same": o, "the next": openOutbox(t, path, "boot", 1<<40, nil)} {
		if a, b := isUnknown(o, doubted), isWithheld(o, unsent); !a || !b {
			t.Errorf("in %s process, the first ticket is unknown: %t, and the second withheld: %t; want both", name, a, b)
		}
	}
}

func TestTrailIsTrustedOnlyInTheSamePageCache(t *testing.T) {
	for _, c := range []struct {
		before, after string
		want          bool
	}{{"boot 1", "boot 1", true}, {"boot 1", "boot 2", false}, {"", "", false}} {
		path := filepath.Join(t.TempDir(), "trail")
		ticket := openOutbox(t, path, c.before, 0, nil).Issue()
		if got := isWithheld(openOutbox(t, path, c.after, 1<<40, nil), ticket); got != c.want {
			t.Errorf("from %q to %q, the ticket is withheld: %t, want %t", c.before, c.after, got, c.want)
		}
	}
}

func TestLaterTicketsSpareAPendingOne(t *testing.T) {
	path := filepath.Join(t.TempDir(), "trail")
	o := openOutbox(t, path, "boot", 0, nil)
	blocked := o.Issue()
	for range trailSlots + 10 {
		o.Deliver(o.Issue())
	}
	if !isWithheld(openOutbox(t, path, "boot", 1<<40, nil), blocked) {
		t.Error("the next process does not know the ticket")
	}
}

func TestTicketOutlastsASecondCrash(t *testing.T) {
	path := filepath.Join(t.TempDir(), "trail")
	openOutbox(t, path, "boot", 0, nil).Issue()
	ticket := openOutbox(t, path, "boot", 1<<30, nil).Issue()
	next := openOutbox(t, path, "boot", 1<<40, nil)
	for range trailSlots - 1 {
		next.Deliver(next.Issue())
	}
	if !isWithheld(openOutbox(t, path, "boot", 1<<50, nil), ticket) {
		t.Error("a later ticket has replaced it")
	}
}

// Truncating the file causes the same fault as an I/O error.
func TestInaccessibleTrailIsRemoved(t *testing.T) {
	path := filepath.Join(t.TempDir(), "trail")
	var failures []error
	o := openOutbox(t, path, "boot", 0, func(err error) { failures = append(failures, err) })
	ticket := o.Issue()
	if err := os.Truncate(path, 0); err != nil {
		t.Fatal(err)
	}
	o.NewSender().MarkSent(ticket.Number)
	o.Deliver(ticket)
	if _, err := os.Stat(path); len(failures) != 1 || !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got the failures %v, and %v for the file; want one, and no file", failures, err)
	}
}
