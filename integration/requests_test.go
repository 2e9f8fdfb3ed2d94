package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
)

// newClient returns a go-redis client that does not retry, and closes it when the test ends.
func newClient(t testing.TB, n *nodes.Server) *redis.Client {
	t.Helper()
	c := redis.NewClient(&redis.Options{Addr: n.Addr(), MaxRetries: -1, ReadTimeout: waitTimeout})
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// mustSet sets a key through a node. It retries, because leaders can change on a busy machine.
func mustSet(t testing.TB, n *nodes.Server, key, value string) {
	t.Helper()
	eventually(t, "a write is accepted", func() bool { return newClient(t, n).Set(context.Background(), key, value, 0).Err() == nil })
}

// wantValue checks a key's value through a node. It retries errors, but not wrong values.
func wantValue(t testing.TB, n *nodes.Server, key, value string) {
	t.Helper()
	var got string
	eventually(t, "a read succeeds", func() (answered bool) {
		var err error
		got, err = newClient(t, n).Get(context.Background(), key).Result()
		return err == nil || errors.Is(err, redis.Nil)
	})
	if got != value {
		t.Errorf("%s is %q, want %q", key, got, value)
	}
}

// replyText runs a command on a node, and returns the reply as text. Array elements are joined by spaces.
func replyText(t testing.TB, n *nodes.Server, args ...any) string {
	t.Helper()
	v, err := newClient(t, n).Do(context.Background(), args...).Result()
	if err != nil {
		return "-" + err.Error()
	}
	return flattenReply(v)
}

func flattenReply(v any) string {
	list, ok := v.([]any)
	if !ok {
		return fmt.Sprint(v)
	}
	var words []string
	for _, e := range list {
		words = append(words, flattenReply(e))
	}
	return strings.Join(words, " ")
}
