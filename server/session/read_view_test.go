package session

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
)

func TestInterruptedReadNamesItsCause(t *testing.T) {
	t.Parallel()
	ts := start(t)
	ts.dial().Must("SET key value", "+OK\r\n")
	keys := ts.host.Node.Sole().Engine.Keys()
	_, err := keys.DetachWith(keyspace.DetachOptions{Whole: true}, func(tx *keyspace.Tx) {
		keys.InterruptViews()
		tx.Get(0, []byte("key"))
	})
	if got := ts.host.readFailure("KEYS", err); !strings.Contains(got, "undo a long script") {
		t.Errorf("the error %v has the reply %q, want one that names the script", err, got)
	}
}
