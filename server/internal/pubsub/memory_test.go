package pubsub

import (
	"fmt"
	"testing"

	"github.com/larder-db/larder/internal/test/heapsize"
)

func TestSubscriptionMemoryMatchesTheHeap(t *testing.T) {
	const names = 20_000
	h := NewHub(1, 1<<30, func(int) {})
	x, clients := h.Index(0), make([]Subscriptions, 2)
	subscribe := func(subs *Subscriptions) {
		for i := range names {
			x.Subscribe(subs, Pattern, fmt.Appendf(nil, "notifications:%08d", i))
		}
	}
	heapsize.Check(t, func() int64 { return h.Table().Bytes },
		func() { subscribe(&clients[0]) },
		func() { subscribe(&clients[1]) },
		func() { x.Forget(&clients[0]) },
		func() { // the maps shrink, which also keeps PUBLISH from scanning their empty slots
			for _, name := range clients[1].Names(Pattern)[1:] {
				x.Unsubscribe(&clients[1], Pattern, []byte(name))
			}
		})
}
