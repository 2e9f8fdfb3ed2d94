package test

import (
	"strings"
	"testing"
)

// TestConsoleNamesTheWait delays a follower's write on the leader, and finds the wait in the chart, the warning and the report.
func TestConsoleNamesTheWait(t *testing.T) {
	longBrowserTest(t)
	leader, follower := startThree(t)
	for _, s := range []*server{leader, follower} {
		eventually(t, "a write is delayed", func() bool {
			leader.do([]string{"CLIENT", "PAUSE", "1500", "WRITE"})
			s.do([]string{"SET", "<b>order</b>", "1"})
			return strings.Contains(s.do([]string{"SLOWLOG", "GET"}), "waited for")
		})
	}

	b := open(t, leader, "overview", 1200)
	b.sees("Requests waited for write-admission")
	b.until(`[...document.querySelectorAll(".chart h2")].some(e => /^Waiting requests.*write-admission/s.test(e.textContent))`)
	b.picture("overview")

	b.js(`location.hash = "commands"`)
	b.sees(`Slowest: SET on "<b>order</b>" from 127.0.0.1:`)
	b.sees("Held for: pause")
	b.until(`[...document.querySelectorAll('[aria-label="Causes of slow requests"] [data-head="Waited for"]')].map(e => e.textContent).sort().join().match(/leader.*write-admission/) != null`)
	b.picture("commands")
}
