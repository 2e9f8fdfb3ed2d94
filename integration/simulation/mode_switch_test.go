package simulation

import (
	"slices"
	"testing"
	"time"
)

// While only some nodes have cluster-enabled, a message published at any node reaches the subscribers of all nodes once.
func TestMessagesDuringASwitchOfClusterMode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		for _, switched := range r.Members[:2] {
			switched.Stop()
			switched.extraArgs = append(slices.Clone(switched.extraArgs), "--cluster-enabled", "yes")
			r.start()
			for node, n := range r.Members {
				subscriber, err := r.Dial(node)
				check(t, err)
				_, err = subscriber.Do(time.Second, []string{"SUBSCRIBE", "news"})
				check(t, err)
				time.Sleep(time.Second)
				for _, publisher := range r.Members {
					_, err := publisher.Command("PUBLISH", "news", publisher.name())
					check(t, err)
					time.Sleep(time.Second)
				}
				// Each PING reads one reply, and the messages come first.
				replies, err := subscriber.Do(time.Second, []string{"PING"}, []string{"PING"}, []string{"PING"}, []string{"PING"})
				check(t, err)
				var got []string
				for _, reply := range replies {
					got = append(got, reply.Elements[len(reply.Elements)-1].Text)
				}
				if want := []string{"n1", "n2", "n3", ""}; !slices.Equal(got, want) {
					t.Errorf("after %s has switched, a subscriber of %s receives %q, want %q", switched.name(), n.name(), got, want)
				}
				check(t, subscriber.Close())
			}
		}
	})
}
