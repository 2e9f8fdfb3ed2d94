package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	watchedMoving = 16                    // watched keys in the migrating slots
	watchPeriod   = 10 * time.Millisecond // between the requests for one key
)

// keyWatcher alternately sets and gets one key, and checks that each read returns a value that it may have.
type keyWatcher struct {
	ctx    context.Context
	client redis.UniversalClient
	key    string
	acked  int // the latest acknowledged value, or -1
	sent   int // the latest value sent, or -1
	wrong  []string
}

func watchedKey(i int) []byte { return fmt.Appendf(nil, "watched:%d", i) }

func (w *keyWatcher) send(n int) error {
	if n%2 == 0 {
		w.sent = n
		err := w.client.Set(w.ctx, w.key, n, 0).Err()
		if err == nil {
			w.acked = n
		}
		return err
	}
	text, err := w.client.Get(w.ctx, w.key).Result()
	if errors.Is(err, redis.Nil) {
		text, err = "-1", nil
	}
	if err != nil {
		return err
	}
	got, err := strconv.Atoi(text)
	if err != nil || got < w.acked || got > w.sent {
		w.wrong = append(w.wrong, fmt.Sprintf("%s is %q, want %d to %d", w.key, text, w.acked, w.sent))
		return nil
	}
	w.acked = got // a value that was read must not be lost either
	return nil
}

// watch starts a keyWatcher for each key, on a shared cluster client.
func (c *cluster) watch(keys [][]byte) ([]*keyWatcher, *closedLoop, func()) {
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: c.addrs()})
	all, clients := make([]*keyWatcher, len(keys)), make([]*loopClient, len(keys))
	for i, key := range keys {
		all[i] = &keyWatcher{ctx: c.b.ctx, client: client, key: string(key), acked: -1, sent: -1}
		clients[i] = &loopClient{period: watchPeriod, send: all[i].send}
	}
	load := startLoop(c.b.ctx, clients)
	return all, load, func() {
		load.stop()
		_ = client.Close() // no request is in flight
	}
}

// reportWatchers reports the errors between from and to, and all wrong reads.
func (b *bench) reportWatchers(all []*keyWatcher, load *closedLoop, from, to time.Time) {
	_, failed := latencies(load.events(), from, to)
	var wrong []string
	for _, w := range all {
		wrong = append(wrong, w.wrong...)
	}
	b.report.wantZero("errors returned by go-redis", failed)
	b.report.wantZero("wrong values read", len(wrong))
	if failed > 0 {
		b.report.note("The first error: %v", load.firstError())
	}
	if len(wrong) > 0 {
		b.report.note("Wrong: %v", wrong[:min(len(wrong), 20)])
	}
}
