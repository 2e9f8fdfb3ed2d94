package commands

import (
	"bytes"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
)

func newReplica(id string, hard int64) *redisReplica {
	return &redisReplica{id: id, wakeup: make(chan struct{}, 1), limit: func() config.OutputLimit { return config.OutputLimit{Hard: hard} }}
}

// tell gives the log the effects of one command, each as words.
func tell(l *replicationBacklog, db int, effects ...string) {
	for _, e := range effects {
		l.Effect(db, bytes.Fields([]byte(e))...)
	}
	l.Applied()
}

// all is what a replica has still to be sent, in short.
func all(t *testing.T, l *replicationBacklog, r *redisReplica) string {
	t.Helper()
	var text []byte
	for {
		b, err := l.peek(r)
		if err != nil {
			t.Fatal(err)
		}
		if len(b) == 0 {
			break
		}
		text = append(text, b...)
		l.advance(r, len(b))
	}
	var words []string
	for _, line := range strings.Split(string(text), "\r\n") {
		if line != "" && line[0] != '$' && line[0] != '*' {
			words = append(words, line)
		}
	}
	return strings.Join(words, " ")
}

// TestReplicaLog: each replica gets what came after it, and one that comes back goes on where it was, if that is still there.
func TestReplicaLog(t *testing.T) {
	var l replicationBacklog
	var keys keyspace.Keyspace
	tell(&l, 0, "SET a 1") // nobody is there
	first, second := newReplica("one", 0), newReplica("two", 0)
	l.attach(first, &keys)
	from := first.sentOffset
	l.setExtraBytes(first, 100)
	l.allowResume(first)
	tell(&l, 3, "SET b 1")
	tell(&l, 3, "UNLINK c", "SET c 2")
	l.attach(second, &keys)
	l.allowResume(second)
	copied := second.sentOffset
	tell(&l, 3, "SET d 1")
	if got, want := all(t, &l, first), "SELECT 3 SET b 1 MULTI UNLINK c SET c 2 EXEC SELECT 3 SET d 1"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	if got, want := all(t, &l, second), "SELECT 3 SET d 1"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	third := newReplica("early", 0) // is gone before it has all of its copy
	l.attach(third, &keys)
	l.detach(third)
	l.detach(first)
	l.detach(second)
	tell(&l, 3, "SET e 1")
	for _, c := range []struct {
		id    string
		after int64
		want  string // empty: it has to begin anew
	}{
		{"one", first.sentOffset + 100, "SELECT 3 SET e 1"},
		{"one", from + 99, ""}, // what goes beside the log was not there yet
		{"two", copied - 1, ""},
		{"early", second.sentOffset, ""},
		{"two", second.sentOffset, "SELECT 3 SET e 1"},
		{"two", second.sentOffset + 1000, ""},
		{"two", -1, ""},
		{"three", second.sentOffset, ""},
	} {
		r := newReplica(c.id, 0)
		if resumed := l.resume(r, &keys, c.after); resumed != (c.want != "") || resumed && all(t, &l, r) != c.want {
			t.Errorf("%s after %d: %t", c.id, c.after, resumed)
		}
	}

	var others keyspace.Keyspace // of a shard that the node has got in place of its first one
	if l.resume(newReplica("two", 0), &others, second.sentOffset) {
		t.Error("a replica goes on with other keys")
	}
	old, anew := newReplica("two", 0), newReplica("four", 0)
	if !l.resume(old, &keys, second.sentOffset) {
		t.Error("it does not go on")
	}
	l.attach(anew, &others)
	l.allowResume(old)
	if _, err := l.peek(old); err != errNotRecorded || l.mu.keys != &others || len(l.mu.histories) != 0 {
		t.Errorf("other keys are recorded, and a replica of the old ones reads on: %v", err)
	}
}

// TestReplicaLogIsBounded: a replica that does not read is cut off, and what all have read is let go.
func TestReplicaLogIsBounded(t *testing.T) {
	var l replicationBacklog
	var keys keyspace.Keyspace
	slow, quick := newReplica("slow", 3*backlogBytes), newReplica("quick", 0)
	l.attach(slow, &keys)
	l.attach(quick, &keys)
	set := [][]byte{[]byte("SET"), []byte("k"), bytes.Repeat([]byte("v"), 1<<20)}
	write := func() {
		l.Effect(0, set...)
		l.Applied()
		for {
			b, err := l.peek(quick)
			if err != nil {
				t.Fatal(err)
			}
			if len(b) == 0 {
				return
			}
			l.advance(quick, len(b))
		}
	}
	for range 4 * backlogBytes >> 20 {
		write()
	}
	if _, err := l.peek(slow); err != errTooFarBehind {
		t.Errorf("the slow one: %v", err)
	}
	if kept := l.mu.end - l.mu.first; kept > backlogBytes+2<<20 {
		t.Errorf("%d bytes are kept for nobody", kept)
	}
	l.detach(slow)
	lazy := newReplica("lazy", 0)
	l.attach(lazy, &keys)
	for range 2 * backlogBytes >> 20 {
		write()
	}
	l.detach(lazy) // and no write comes after that
	if kept := l.mu.end - l.mu.first; kept > backlogBytes+2<<20 {
		t.Errorf("%d bytes are kept for one that has left", kept)
	}
	l.Lost(errNotRecorded)
	if _, err := l.peek(quick); err != errNotRecorded {
		t.Errorf("the quick one: %v", err)
	}
}
