package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
)

// TestActiveExpiryFindsAllKeysInTwoSearches checks that two searches for expired keys find all of 1500, because the second resumes where
// the first stopped.
func TestActiveExpiryFindsAllKeysInTwoSearches(t *testing.T) {
	t.Parallel()
	// DEBUG does not stop a round of active expiry that has begun. Import mode keeps such a round from searching and deleting.
	ts := start(t, "enable-debug-command yes", "import-mode yes")
	c := ts.dial()
	c.Must("DEBUG SET-ACTIVE-EXPIRE 0", "+OK\r\n")
	const keys = 1500
	var b strings.Builder
	for i := range keys {
		b.WriteString(servertest.Encode("SET", fmt.Sprint("key", i), "x", "PX", "1"))
	}
	c.Send(b.String())
	for range keys {
		c.Want("+OK\r\n")
	}
	sh := ts.host.Node.Local()[0]
	for last := sh.Group.Now(); sh.Group.Now() < last+5; {
		time.Sleep(time.Millisecond)
	}
	found := map[string]bool{}
	for range 2 { // a search stops after one batch of keys, and the next one resumes there
		list, err := sh.Due()
		if err != nil {
			t.Fatal(err)
		}
		for _, k := range list {
			found[string(k.Key)] = true
		}
	}
	if len(found) != keys {
		t.Errorf("found %d of %d keys", len(found), keys)
	}
}
