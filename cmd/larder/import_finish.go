package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/larder-db/larder/cmd/transfer"
)

// finish ends an import from a running server that another process, or the target itself, is running.
func (c *importCmd) finish() error {
	dialer, err := c.dialer()
	if err != nil {
		return err
	}
	stage, err := transfer.Underway(&dialer, c.To)
	if err != nil {
		return err
	}
	if stage == nil {
		return exitError{errors.New("no import from a running server is in progress at " + c.To), exitRefused}
	}
	url := os.Getenv("LARDER_FROM")
	if url == "" {
		url = stage.URL()
	}
	from, err := c.parseSource(url)
	if err != nil {
		return err
	}
	if dialer, err = c.targetDialer(from); err != nil {
		return err
	}
	ctx, cancel := interruptible()
	defer cancel()
	until, err := transfer.Finish{
		To: c.To, Dialer: dialer, Pause: c.PauseSource, From: from.address, Source: from.Dialer, Interrupted: ctx,
	}.Run()
	if err != nil {
		return err
	}
	fmt.Printf("%s has taken over from %s\n", c.To, from)
	if !until.IsZero() {
		what := "shut it down before then, or make it a replica with REPLICAOF"
		if transfer.FromCluster(stage) {
			what = "shut down all of its nodes before then"
		}
		fmt.Printf("writes on %s are paused until %s: %s\n", from, until.Format(time.TimeOnly), what)
	}
	c.copySettings(from, &dialer)
	for _, text := range transfer.CompareIndexes(&from.Dialer, from.address, &dialer, c.To) {
		printWarning(text)
	}
	return nil
}

// copySettings copies the source's users, and warns of settings that differ. The data is already imported, so a failure
// is only a warning.
func (c *importCmd) copySettings(from *origin, to *transfer.Dialer) {
	if c.Users == "leave" {
		return
	}
	s, err := transfer.CopySettings(&from.Dialer, from.address, to, c.To)
	if s != nil && len(s.Users) > 0 {
		fmt.Printf("users copied, with their passwords: %s\n", strings.Join(s.Users, ", "))
	}
	if s != nil {
		for _, w := range s.Warnings {
			fmt.Fprintln(os.Stderr, "warning:", w)
		}
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "warning: could not finish copying users and comparing settings: %v; check ACL LIST on the source before switching applications over\n", err)
	}
}
