package commands

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/server/node"
)

// TestLatencyMonitorIsBounded notes more delays than are kept, several in a second.
func TestLatencyMonitorIsBounded(t *testing.T) {
	var m node.LatencyMonitor
	for i := range int64(4 * node.LatencySamples) {
		m.Note(node.EventSync, i/2, 100+i)
	}
	d := m.Of(node.EventSync)
	last := d.Samples[len(d.Samples)-1]
	if len(d.Samples) != node.LatencySamples || d.Longest != 99+4*node.LatencySamples || last.Millis != d.Longest {
		t.Errorf("%d samples, the longest %d, the last %v", len(d.Samples), d.Longest, last)
	}
	if rows := strings.Split(drawLatencyGraph(&d, node.EventSync, last.At), "\n"); len(rows) < 2+graphRows || len(rows[3]) != graphColumns {
		t.Errorf("the graph is\n%s", strings.Join(rows, "\n"))
	}
}

func TestHumanSizes(t *testing.T) {
	for n, want := range map[int64]string{0: "0B", 1023: "1023B", 1536: "1.50K", 3 << 20: "3.00M", 5 << 29: "2.50G", 1 << 41: "2.00T"} {
		if got := humanSize(n); got != want {
			t.Errorf("%d is %s, want %s", n, got, want)
		}
	}
}
