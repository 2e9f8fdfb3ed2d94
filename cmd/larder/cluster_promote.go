package main

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
)

type clusterPromoteCmd struct {
	adminTarget
	Force bool `help:"Do not wait until all shards are at the same mark. Some may then have later writes than others."`
}

func (c *clusterPromoteCmd) Run() error {
	var p cluster.Promotion
	if err := c.call(http.MethodPost, "/v1/promote", cluster.PromoteRequest{Force: c.Force}, &p); err != nil {
		return err
	}
	later := "nothing later"
	if p.Force {
		later = "perhaps some later writes"
	}
	_, err := fmt.Fprintf(os.Stdout, "the cluster takes writes. It has all that its source had at %s, and %s\n", backup.Moment(p.Moment), later)
	return err
}

// standbyLine is how far a standby cluster is behind its source, in a line; "": it is none.
func standbyLine(r *cluster.Report, now time.Time) string {
	var oldest cluster.StandbyShard
	failed := ""
	for _, s := range r.Standby {
		if failed = cmp.Or(failed, s.Error); !s.Ended && (oldest.Source == "" || s.Moment < oldest.Moment) {
			oldest = s
		}
	}
	if oldest.Source == "" {
		return ""
	}
	return fmt.Sprintf("standby of cluster %.8s, with all its writes up to %s, %s ago%s", oldest.Source, backup.Moment(oldest.Moment),
		now.Sub(time.UnixMilli(oldest.Moment)).Round(time.Second), because(failed))
}
