package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

type clusterPromoteCmd struct {
	adminTarget
	Force      bool          `help:"Promote immediately, without catching up. Writes that are stored in follow-from may be lost, and shards may end at different points in time."`
	KeepSource bool          `help:"Let the source continue to accept writes, as in a drill. By default, it refuses them within a minute."`
	Timeout    time.Duration `help:"Maximum time to wait for the standby to catch up." default:"30m"`
}

// promoteProgressInterval is how often promote prints how far the standby has caught up.
const promoteProgressInterval = 3 * time.Second

func (c *clusterPromoteCmd) Run() error {
	if !c.KeepSource {
		fmt.Fprintln(os.Stderr, "after the promotion, the source will refuse writes within a minute; a drill needs --keep-source")
	}
	stop := c.printProgress(os.Stderr)
	p, err := c.promote()
	stop()
	if err != nil {
		return err
	}
	later := "no later writes"
	if p.Force {
		later = "possibly some later writes"
	}
	for _, warning := range p.Warnings {
		fmt.Fprintln(os.Stderr, "warning:", warning)
	}
	_, err = fmt.Fprintf(os.Stdout, "the cluster accepts writes. It has all of its source's writes up to %s, and %s\n", backup.Moment(p.Moment), later)
	return err
}

// promote repeats the request for as long as the standby is catching up.
func (c *clusterPromoteCmd) promote() (p admin.PromoteResult, err error) {
	for deadline := time.Now().Add(c.Timeout); ; {
		err = c.call(http.MethodPost, "/v1/promote", admin.PromoteRequest{Force: c.Force, KeepSource: c.KeepSource}, &p)
		if !status.IsCatchingUp(err) || time.Now().After(deadline) {
			return p, err
		}
	}
}

// printProgress prints the standby's position periodically, until stop is called.
func (c *clusterPromoteCmd) printProgress(w io.Writer) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var printer sync.WaitGroup
	printer.Go(func() {
		for {
			select {
			case <-time.After(promoteProgressInterval):
			case <-ctx.Done():
				return
			}
			client, err := c.client()
			if err != nil {
				continue // the promotion reports it
			}
			if r, err := client.Status(ctx); err == nil && r.Promoted == nil && len(r.Standby) > 0 {
				_, _ = fmt.Fprintln(w, "catching up:", standbyLine(&r, time.Now()))
			}
		}
	})
	return func() {
		cancel()
		printer.Wait()
	}
}

// standbyLine summarizes the lag of a standby cluster in one line. It returns "" for other clusters.
func standbyLine(r *status.Report, now time.Time) string {
	var oldest metadata.StandbyShard
	failed := ""
	for _, s := range r.Standby {
		if failed = cmp.Or(failed, s.Error, s.UsersError); !s.Ended && (oldest.Source == "" || s.Moment < oldest.Moment) {
			oldest = s
		}
	}
	if oldest.Source == "" {
		return ""
	}
	return fmt.Sprintf("standby of cluster %.8s, with all its writes up to %s, %s ago%s", oldest.Source, backup.Moment(oldest.Moment),
		now.Sub(time.UnixMilli(oldest.Moment)).Round(time.Second), errorSuffix(failed))
}
