package pubsub

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/internal/calltag"
)

func TestSubscribedSince(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := NewHub(1, 1<<20, func(int) {})
		x := h.Index(0)
		subscribe(t, x, newClient(), Channel, "old")
		subscribe(t, x, newClient(), Pattern, "early:*")
		time.Sleep(time.Second)
		since := time.Now()
		time.Sleep(time.Second)
		subscribe(t, x, newClient(), Channel, "old", "new")
		subscribe(t, x, newClient(), Pattern, "late:*")
		for channel, want := range map[string]bool{"old": true, "early:1": true, "new": false, "late:1": false, "none": false} {
			if got := h.Once().SubscribedSince(calltag.Message{Channel: []byte(channel)}, since); got != want {
				t.Errorf("%s: got %t, want %t", channel, got, want)
			}
		}
	})
}
