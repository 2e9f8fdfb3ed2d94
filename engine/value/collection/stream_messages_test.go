package collection

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/larder-db/larder/engine/value"
)

// Compares a stream's record of idempotent messages with a model. A message is remembered until it expires or its producer has sent too
// many newer ones. The messages of inactive producers are eventually dropped.
func TestIdempotentMessagesMatchModel(t *testing.T) {
	type message struct{ producer, name string }
	r := rand.New(rand.NewPCG(5, 6))
	m := newMemHome(t)
	var s Stream
	s.Open(m)
	s.Create()
	for _, rules := range []MessageRules{CommonMessageRules, {3, 10}, {50, 3}} {
		if rules != CommonMessageRules {
			s.SetMessageRules(rules)
		}
		if _, n := s.MessageCount(); n != 0 || s.MessageRules() != rules {
			t.Fatalf("%d messages with rules %+v, want 0 with %+v", n, s.MessageRules(), rules)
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
				t.Fatalf("Message(%v) = %v, %v, want %v, %v", x, id, ok, ids[x], known)
			}
			if !ok {
				ids[x] = value.EntryID{Ms: uint64(now), Seq: uint64(i)}
				s.AddMessage([]byte(x.producer), []byte(x.name), ids[x], now)
				sent[x.producer] = append(list, x)
			}
		}
		producers, messages := s.MessageCount()
		if messages > producers*int(rules.Most) || producers > 8 {
			t.Errorf("the stream tracks %d messages of %d producers, want at most %d each and 8 producers", messages, producers, rules.Most)
		}
		m.checkStream()
	}
}
