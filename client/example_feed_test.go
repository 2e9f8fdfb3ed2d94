package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/larder-db/larder/client"
)

// Cleaning up after expired sessions, with their last contents.
func ExampleFeed() {
	db := client.OpenLarder() // client.Open("larder://cache-0") in a program
	defer db.Close()
	client.Send("FEED.CREATE", "expired-sessions", "PREFIX", "session:", "EVENTS", "x", "VALUES", "OLD", "RETAIN", "86400000")
	client.Send("HSET", "session:42", "user", "ada")
	client.Send("PEXPIRE", "session:42", "20")
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	logOut := func(user string) error {
		fmt.Println("logged out", user)
		stop()
		return nil
	}

	feed := db.Feed("expired-sessions", "cleanup")
	feed.OnGap = func(ctx context.Context, gap client.Gap) error {
		log.Print(gap)
		return nil // continue after the gap
	}
	err := feed.Consume(ctx, func(ctx context.Context, changes []client.Change) error {
		for _, c := range changes {
			if c.Event != "expired" {
				continue // a flush
			}
			if err := logOut(c.OldElements()["user"]); err != nil {
				return err // the next Consume gets the batch again
			}
		}
		return nil
	})

	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
	// Output: logged out ada
}
