package events

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
)

func TestOnlyMarkedRecordsAreEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		l := New()
		log := l.Logger(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelWarn})))
		log.With("shard", 1).Info("transferring", "event", "transfer", "reason", "stopping")
		log.Warn("ordinary")
		log.Debug("verbose", "event", "transfer")
		l.Connect(Peers{Self: "a"})
		want := []control.Event{{Time: time.Now().UnixMilli(), Node: "a", Kind: "transfer", Message: "transferring", Details: "shard=1, reason=stopping"}}
		if got := l.Collect(t.Context()); !slices.Equal(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
		if got := out.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "ordinary") {
			t.Errorf("the log has %q, want only the warning", got)
		}
	})
}

func TestLogIsBounded(t *testing.T) {
	l := New()
	for i := range 2 * maxEvents {
		l.Merge([]control.Event{{Time: int64(i), Details: "x" + strings.Repeat("é", maxTextBytes)}})
	}
	text, _ := json.Marshal(l.Merge(nil))
	var copies []control.Event
	if err := json.Unmarshal(text, &copies); err != nil {
		t.Fatal(err)
	}
	if got := l.Merge(copies); len(got) != maxEvents || got[0].Time != maxEvents || len(got[0].Details) != maxTextBytes-1 {
		t.Errorf("got %d events from %+v, want the newest %d, truncated", len(got), got[0], maxEvents)
	}
}

// Each node logs an event just before it stops, while one voter never answers.
func TestEventsOutliveARollingRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := metadata.Cluster{Voters: []metadata.NodeID{"a", "b", "c", "hung"}}
		for _, id := range d.Voters {
			d.Nodes = append(d.Nodes, metadata.Node{ID: id, Peer: string(id)})
		}
		view, logs := metadata.NewView(&d), map[metadata.NodeID]*Log{}
		exchange := func(ctx context.Context, address string, own []control.Event) ([]control.Event, error) {
			if l := logs[metadata.NodeID(address)]; l != nil {
				return l.Merge(own), nil
			}
			<-ctx.Done()
			return nil, ctx.Err()
		}
		start := func(id metadata.NodeID) {
			logs[id] = New()
			logs[id].Connect(Peers{Self: id, View: func() *metadata.View { return view }, Exchange: exchange})
		}
		nodes := d.Voters[:3]
		for _, id := range nodes {
			start(id)
		}
		for _, id := range nodes {
			ctx, stop := context.WithCancel(t.Context())
			logs[id].Logger(slog.New(slog.DiscardHandler)).Info("stopping", "event", "transfer")
			stop()
			logs[id].Spread(ctx)
			start(id)
		}
		var got []metadata.NodeID
		for _, e := range logs["c"].Collect(t.Context()) {
			got = append(got, e.Node)
		}
		if !slices.Equal(got, nodes) {
			t.Errorf("got events of %v, want one each of %v", got, nodes)
		}
	})
}
