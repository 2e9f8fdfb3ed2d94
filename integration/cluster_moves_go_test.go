package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// goRedisApplication is the counterpart of the programs in testdata/moves.
type goRedisApplication struct {
	client, scanner *redis.ClusterClient

	mu    sync.Mutex
	state applicationState
}

// startGoRedisApplication returns the function that serves the requests of TestClusterClientsSurviveMoves.
func startGoRedisApplication(t *testing.T, addrs []string) func(words ...string) (string, error) {
	connect := func() *redis.ClusterClient {
		c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrs, ReadTimeout: waitTimeout, ClusterStateReloadInterval: time.Second})
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	a := &goRedisApplication{client: connect(), scanner: connect(), state: newApplicationState()}
	subscriber := connect()
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { a.work(t.Context()) })
	for i := range movingChannels {
		subscription := subscriber.SSubscribe(t.Context(), fmt.Sprint("channel:", i))
		t.Cleanup(func() { _ = subscription.Close() })
		running.Go(func() { a.listen(subscription) })
	}
	return func(words ...string) (string, error) { return a.serve(t.Context(), words[0]) }
}

func newApplicationState() applicationState {
	return applicationState{Errors: map[string]int{}, Messages: map[string]int{}}
}

func (a *goRedisApplication) work(ctx context.Context) {
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		_, err := a.client.Pipelined(ctx, func(p redis.Pipeliner) error {
			for i := range 12 {
				p.Incr(ctx, fmt.Sprint("go-redis:", i))
			}
			return nil
		})
		a.mu.Lock()
		a.state.Rounds++
		if err != nil {
			a.state.Rounds = 0
			a.state.Errors[err.Error()]++
		}
		a.mu.Unlock()
	}
}

func (a *goRedisApplication) listen(subscription *redis.PubSub) {
	for message := range subscription.Channel() {
		a.mu.Lock()
		a.state.Messages[message.Payload]++
		a.mu.Unlock()
	}
}

func (a *goRedisApplication) serve(ctx context.Context, request string) (string, error) {
	if request == "scan" {
		return a.scan(ctx)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	text, err := json.Marshal(a.state)
	if request == "reset" {
		a.state = newApplicationState()
	}
	return string(text), err
}

func (a *goRedisApplication) scan(ctx context.Context) (string, error) {
	var mu sync.Mutex
	var keys []string
	err := a.scanner.ForEachMaster(ctx, func(ctx context.Context, master *redis.Client) error {
		found := master.Scan(ctx, 0, "item:*", 100).Iterator()
		for key := range found.Vals(ctx) {
			mu.Lock()
			keys = append(keys, key)
			mu.Unlock()
		}
		return found.Err()
	})
	if err != nil {
		return "", err
	}
	text, err := json.Marshal(keys)
	return string(text), err
}
