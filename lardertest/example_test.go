package lardertest_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/lardertest"
)

// In a test, lardertest.Start(t) replaces New and Close.
func Example() {
	s, err := lardertest.New("maxmemory 8mb")
	if err != nil {
		log.Fatal(err)
	}
	defer s.Close()
	ctx, rdb := context.Background(), redis.NewClient(&redis.Options{Addr: s.Addr()})
	defer rdb.Close()

	rdb.Set(ctx, "session", "ada", time.Hour)
	s.Restart()
	fmt.Println(s.Do("GET", "session"))
	s.Advance(2 * time.Hour)
	fmt.Println(s.Do("GET", "session"))
	// Output:
	// ada
	// <nil>
}

func ExampleCluster_Leader() {
	c, err := lardertest.NewCluster(3)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	c.Do("SET", "session", "ada")
	old := c.Leader("session")
	old.Kill()
	fmt.Println(c.Leader("session") != old, c.Do("GET", "session"))
	// Output: true ada
}

// depositScript adds an amount to a balance once for each deposit ID, so a retry is harmless.
var depositScript = redis.NewScript(`
	if redis.call('SET', KEYS[2], 1, 'NX', 'EX', 3600) then
		redis.call('INCRBY', KEYS[1], ARGV[1])
	end
	return redis.call('GET', KEYS[1])`)

// deposit tries the nodes in turn until the outcome is known. After INDETERMINATE or a broken connection, the write may
// have been applied, or may still be. A plain INCRBY could therefore be neither repeated nor given up.
func deposit(ctx context.Context, nodes []*redis.Client, id string, amount int) (balance int, err error) {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		balance, err = depositScript.Run(ctx, nodes[attempt%len(nodes)], []string{"{ada}:balance", "{ada}:deposit:" + id}, amount).Int()
		_, isReply := errors.AsType[redis.Error](err)
		if err == nil || isReply && !strings.HasPrefix(err.Error(), "INDETERMINATE") && !strings.HasPrefix(err.Error(), "CLUSTERDOWN") {
			break
		}
		time.Sleep(50 * time.Millisecond)
	}
	return balance, err
}

// A leader that is cut off from its followers cannot know whether they have received a write, and replies with
// INDETERMINATE. The application repeats the write with the same ID, and each deposit counts once.
func Example_indeterminate() {
	c, err := lardertest.NewCluster(3)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	leader := c.Leader("{ada}:balance")
	var nodes []*redis.Client
	addrs := c.Addrs()
	first := slices.Index(addrs, leader.Addr())
	for _, addr := range slices.Concat(addrs[first:], addrs[:first]) {
		rdb := redis.NewClient(&redis.Options{Addr: addr, MaxRetries: -1}) // the application decides about retries
		defer rdb.Close()
		nodes = append(nodes, rdb)
	}

	fmt.Println(deposit(ctx, nodes, "first", 10))
	leader.Isolate()
	fmt.Println(deposit(ctx, nodes, "second", 5))
	c.Heal()
	fmt.Println(deposit(ctx, nodes[1:], "second", 5))
	// Output:
	// 10 <nil>
	// 15 <nil>
	// 15 <nil>
}
