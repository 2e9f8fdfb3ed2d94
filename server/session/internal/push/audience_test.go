package push

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/internal/pubsub"
)

// audienceChannels is a SubscriberCounts with subscriptions to channels only.
type audienceChannels struct {
	list      []pubsub.Tally
	hasCensus bool
}

func (c audienceChannels) Count(kind pubsub.Kind) int {
	if kind != pubsub.Channel {
		return 0
	}
	return len(c.list)
}

func (c audienceChannels) Census(kind pubsub.Kind) []pubsub.Tally {
	if kind != pubsub.Channel || !c.hasCensus {
		return nil
	}
	return c.list
}

func (c audienceChannels) Subscribers(kind pubsub.Kind, name []byte) int {
	if i := slices.IndexFunc(c.list, func(t pubsub.Tally) bool { return t.Name == string(name) }); i >= 0 && kind == pubsub.Channel {
		return c.list[i].Clients
	}
	return 0
}

func TestNamesAreListedOnlyIfNeeded(t *testing.T) {
	hub, args := audienceChannels{[]pubsub.Tally{{Name: "news", Clients: 2}}, true}, [][]byte{[]byte("other")}
	totals := command.NewAudience(1, 0, 0)
	if got := AudienceOf(hub, args, func() bool { return false }); !bytes.Equal(got, totals) {
		t.Errorf("without PUBLISH, the audience is %q, want %q", got, totals)
	}
	want, _ := totals.With(command.ToChannel, "news", 2)
	if got := AudienceOf(hub, args, func() bool { return true }); !bytes.Equal(got, want) {
		t.Errorf("with PUBLISH, the audience is %q, want %q", got, want)
	}
}

func TestArgumentsStandInForManyChannels(t *testing.T) {
	var hub audienceChannels
	for i := range 5000 {
		hub.list = append(hub.list, pubsub.Tally{Name: fmt.Sprint("channel:", i), Clients: i + 1})
	}
	want, _ := command.NewAudience(5000, 0, 0).With(command.ToChannel, "channel:4999", 5000)
	for _, hub.hasCensus = range []bool{false, true} {
		if got := AudienceOf(hub, bytes.Fields([]byte("channel:4999 channel:4999")), func() bool { return true }); !bytes.Equal(got, want) {
			t.Errorf("with a census = %v, the audience is %q, want %q", hub.hasCensus, got, want)
		}
	}
}

func TestMentions(t *testing.T) {
	generic, publisher := script.ProgramOf([]byte("return redis.call(ARGV[1])")), script.ProgramOf([]byte("redis.call('PUBLISH', 'a', 'b')"))
	if !MentionsPubSub(publisher, nil) || !MentionsPubSub(generic, [][]byte{[]byte("spublish")}) || MentionsPubSub(generic, [][]byte{[]byte("get")}) || MentionsPubSub(nil, nil) {
		t.Error("MentionsPubSub does not follow the source and the arguments")
	}
}
