package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// commandLog returns the sizes and the first two arguments of a log's entries, newest first.
func commandLog(t *testing.T, c *servertest.Client, kind string) string {
	var entries []string
	for _, e := range parse(t, c.Do("COMMANDLOG", "GET", "-1", kind)).([]any) {
		fields := e.([]any)
		entries = append(entries, fmt.Sprint(fields[2], fields[3].([]any)[:2]))
	}
	return strings.Join(entries, ", ")
}

func TestCommandLogFindsLargeRequestsAndReplies(t *testing.T) {
	t.Parallel()
	c := start(t, "commandlog-request-larger-than 2029", "commandlog-reply-larger-than 2009", "commandlog-large-reply-max-len 2").dial()
	value := strings.Repeat("x", 2000)
	for _, command := range [][]string{
		{"SET", "a", value[1:]}, {"SET", "b", value}, {"AUTH", value + value}, {"GET", "b"},
		{"MULTI"}, {"SET", "c", value}, {"GET", "c"}, {"EXEC"}, {"MGET", "b"}, {"GET", "a"},
	} {
		c.Do(command...)
	}
	if got, want := commandLog(t, c, "large-request"), "2029 [SET c], 4023 [AUTH (redacted)], 2029 [SET b]"; got != want {
		t.Errorf("large requests: got %s, want %s", got, want)
	}
	if got, want := commandLog(t, c, "LARGE-REPLY"), "2013 [MGET b], 2009 [GET c]"; got != want {
		t.Errorf("large replies: got %s, want %s", got, want)
	}
	c.Must("CONFIG SET commandlog-request-larger-than -1", "+OK\r\n")
	c.Must("COMMANDLOG RESET large-request", "+OK\r\n")
	c.Do("SET", "b", value)
	c.Must("COMMANDLOG LEN large-request", ":0\r\n")
	c.Must("COMMANDLOG LEN large-reply", ":2\r\n")
	c.Must("COMMANDLOG LEN other", "-ERR type should be one of the following: slow, large-request, large-reply\r\n")
	c.Must("COMMANDLOG GET -2 slow", "-ERR count should be greater than or equal to -1\r\n")
}

func TestCommandLogHasForwardedReplies(t *testing.T) {
	t.Parallel()
	ts, leader := startForwarding(t)
	c, reply := ts.dial(), servertest.Bulk(strings.Repeat("x", 1<<20))
	c.Send(servertest.Line("GETDEL page"))
	up := leader.accept()
	up.gets("GETDEL page")
	up.answers(reply)
	c.Want(reply)
	if got, want := commandLog(t, c, "large-reply"), fmt.Sprint(len(reply), " [GETDEL page]"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestCommandLogFindsALargeTransactionOfSmallReplies(t *testing.T) {
	t.Parallel()
	const limit = "commandlog-reply-larger-than 3000"
	_, follower := startPair(t, limit)
	for _, ts := range []*testServer{start(t, limit), follower} {
		c := ts.dial()
		c.Must("SET a "+strings.Repeat("x", 2000), "+OK\r\n")
		for _, last := range []string{"GET b", "INCR n", "CLIENT ID"} {
			c.Must("COMMANDLOG RESET large-reply", "+OK\r\n")
			for _, command := range []string{"MULTI", "GET a", "GET a", last, "EXEC"} {
				c.Do(strings.Fields(command)...)
			}
			if got := c.Do("COMMANDLOG", "GET", "-1", "large-reply"); !strings.HasPrefix(got, "*1\r\n") || !strings.Contains(got, "EXEC") {
				t.Errorf("a transaction with %s is logged as %q, want one EXEC", last, got)
			}
		}
	}
}
