package collection

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/larder-db/larder/engine/value"
)

// TestMessagesAreKnown compares the messages that a stream knows with a model: none is forgotten before its time, unless its producer has sent
// too many since, and those of producers that have gone are forgotten in the end.
func TestMessagesAreKnown(t *testing.T) {
	type message struct{ producer, name string }
	r := rand.New(rand.NewPCG(5, 6))
	m := newMemory(t)
	var s Stream
	s.Open(m)
	s.Create()
	for _, rules := range []MessageRules{CommonMessageRules, {3, 10}, {50, 3}} {
		if rules != CommonMessageRules {
			s.SetMessageRules(rules)
		}
		if _, n := s.MessageCount(); n != 0 || s.MessageRules() != rules {
			t.Fatalf("%d messages are left, with %+v", n, s.MessageRules())
		}
		sent := map[string][]message{}
		ids := map[message]value.EntryID{}
		now := int64(1_000_000)
		for i := range 4000 {
			now += int64(r.IntN(100))
			x := message{fmt.Sprint("p", r.IntN(5)+i/500), fmt.Sprint("m", r.IntN(60))}
			list := sent[x.producer]
			at := 0
			for j, name := range list {
				if name == x {
					at = len(list) - j
				}
			}
			known := at > 0 && at <= int(rules.Most) && int64(ids[x].Ms) > now-rules.Seconds*1000
			id, ok := s.Message([]byte(x.producer), []byte(x.name), now)
			if ok != known || ok && id != ids[x] {
				t.Fatalf("%v is %v, %v, want %v, %v", x, id, ok, ids[x], known)
			}
			if !ok {
				ids[x] = value.EntryID{Ms: uint64(now), Seq: uint64(i)}
				s.AddMessage([]byte(x.producer), []byte(x.name), ids[x], now)
				sent[x.producer] = append(list, x)
			}
		}
		producers, messages := s.MessageCount()
		if messages > producers*int(rules.Most) || producers > 8 {
			t.Errorf("%d messages of %d producers are noted", messages, producers)
		}
		m.checkStream()
	}
}
