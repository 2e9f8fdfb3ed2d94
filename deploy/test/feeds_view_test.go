package test

import "testing"

func TestFeedsView(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	b := open(t, s, "feeds", 1200)
	b.sees("Database 0 has no change feeds.")
	s.do([]string{"FEED.CREATE", "<b>changes", "PREFIX", "user:", "MAXLEN", "2", "ONFULL", "REJECT"},
		[]string{"XGROUP", "CREATE", "<b>changes", "workers", "0"}, []string{"MSET", "user:1", "a", "user:2", "b"})
	b.sees("Records keys that start with user:.")
	b.hasRow("Streams", "<b>changes", "full: rejects writes", "2")
	b.picture("feeds")
}
