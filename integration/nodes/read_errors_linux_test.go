package nodes

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/long"
)

func TestFailReadsInjectsReadErrors(t *testing.T) {
	long.Test(t, "tests a fault that only long tests use")
	c := Start(t, Options{Binary: larderBinary, Count: 1, Damage: true, Directives: []string{"--disk-direct-reads", "yes"}})
	if !c.CanFailReads() {
		t.Skip("no seccomp filter can be installed")
	}
	n, value := c.Nodes[0], strings.Repeat("in a value file", 30)
	for _, args := range [][]string{{"SET", "key", value}, {"DEBUG", "RELOAD"}} {
		_, err := n.Command(args...)
		must(t, err)
	}
	n.FailReads(damage.Files(vfs.Default, n.Dir, "*.val"))
	if reply, err := n.Command("GET", "key"); err == nil || !strings.Contains(err.Error(), "cannot be read") {
		t.Errorf("GET of an unreadable value: %.40q, %v", reply.Text, err)
	}
	n.FailReads(nil)
	if reply, err := n.Command("GET", "key"); err != nil || reply.Text != value {
		t.Errorf("GET after the errors have ended: %.40q, %v", reply.Text, err)
	}
}
