package integration

import (
	"context"
	"fmt"
	"testing"
)

// The leader is killed, the others serve its writes and accept new ones, and it rejoins.
func TestFailoverKeepsAcknowledgedWrites(t *testing.T) {
	t.Parallel()
	const keys = 200
	members := startMembers(t, 3, failover)
	client := sentinelClientOf(t, members)
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	set := func(i int) {
		t.Helper()
		if err := retryUntilSuccess(ctx, func() error { return client.Set(ctx, fmt.Sprint("key:", i), i, 0).Err() }); err != nil {
			t.Fatal(err)
		}
	}

	for i := range keys / 2 {
		set(i)
	}
	leader, _ := awaitLeader(t, members)
	leader.Kill()
	for i := keys / 2; i < keys; i++ {
		set(i)
	}
	leader.Start()
	awaitSettled(t, leader, 3)

	for i := range keys {
		var values []any // MGET, because a missing key must not count as an error to retry
		err := retryUntilSuccess(ctx, func() (err error) {
			values, err = client.MGet(ctx, fmt.Sprint("key:", i)).Result()
			return err
		})
		if err != nil || values[0] != fmt.Sprint(i) {
			t.Fatalf("key %d: got %v (%v), want %d", i, values, err, i)
		}
	}
}
