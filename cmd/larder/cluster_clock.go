package main

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/larder-db/larder/cluster/admin"
)

type clusterResetClockCmd struct {
	adminTarget
}

// Help is shown below the options.
func (*clusterResetClockCmd) Help() string {
	return "Shards correct their clocks automatically. This command does it at once, or reports what prevents it. " +
		"See docs/failures.md#wrong-clocks."
}

func (c *clusterResetClockCmd) Run() error {
	client, err := c.client()
	if err != nil {
		return err
	}
	ctx, cancel := interruptible()
	defer cancel()
	var done admin.ClocksReset
	if err := client.Call(ctx, http.MethodPost, "/v1/clock/reset", nil, &done); err != nil {
		return fmt.Errorf("%w; larder cluster status lists the clocks that are still off", err)
	}
	for _, s := range done.Shards {
		if s.Error != "" {
			err = errors.Join(err, fmt.Errorf("the clock of shard %d is %s: %s", s.Shard, s.Describe(), s.Error))
		} else {
			fmt.Printf("the clock of shard %d was %s, and has been reset\n", s.Shard, s.Describe())
		}
	}
	for _, id := range done.Skipped {
		err = errors.Join(err, fmt.Errorf("node %s has not answered: larder cluster status lists the clocks that are still off", shortID(id)))
	}
	if len(done.Shards) == 0 && err == nil {
		fmt.Println("no shard that has a leader needs a reset")
	}
	return err
}
