package main

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/larder-db/larder/cmd/internal/transfer"
	"github.com/larder-db/larder/engine/keyspace"
)

// finish ends an import from a running server that another process, or the target itself, is running.
func (c *importCmd) finish() error {
	dialer, err := c.dialer()
	if err != nil {
		return err
	}
	running, err := c.findImport(&dialer)
	if err != nil {
		return err
	}
	if running.Stage == nil {
		return exitError{errors.New("the import was partly cancelled: run larder import cancel again"), exitRefused}
	}
	url := os.Getenv("LARDER_FROM")
	if url == "" {
		url = running.Source()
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
	pause := c.PauseSource == nil || *c.PauseSource
	paused, err := transfer.Finish{
		To: c.To, Dialer: dialer, Import: running, From: from.address, Source: from.Dialer, Interrupted: ctx,
		Pause: pause, PausesOthers: c.PauseSource != nil,
	}.Run()
	if errors.Is(err, transfer.ErrRefused) {
		return exitError{err, exitRefused}
	}
	if err != nil && !errors.Is(err, transfer.ErrTakenOver) {
		return err
	}
	fmt.Printf("%s has taken over from %s\n", c.To, from)
	if paused {
		fmt.Printf("writes on %s are paused until it restarts or receives CLIENT UNPAUSE\n", from)
	} else if err == nil && pause {
		printWarning(from.String() + " is unreachable: do not let it accept writes again, and create its users and settings yourself")
		return nil
	}
	c.copySettings(from, &dialer, running.Databases, running.Map())
	for _, text := range transfer.CompareIndexes(&from.Dialer, from.address, &dialer, c.To) {
		printWarning(text)
	}
	return err
}

// copySettings copies the source's settings and users. The data is already imported, so a failure is only
// a warning.
func (c *importCmd) copySettings(from *origin, to *transfer.Dialer, claimed keyspace.DatabaseSet, m transfer.DatabaseMap) {
	scope := transfer.SettingsScope{Users: c.Users == "copy", Databases: claimed, Map: m}
	s, err := transfer.CopySettings(&from.Dialer, from.address, to, c.To, scope)
	if s != nil && len(s.Users) > 0 {
		fmt.Printf("users copied, with their passwords: %s\n", strings.Join(s.Users, ", "))
	}
	if s != nil && len(s.Copied) > 0 {
		fmt.Printf("settings copied: %s\n", strings.Join(s.Copied, ", "))
	}
	if s != nil {
		for _, w := range s.Warnings {
			fmt.Fprintln(os.Stderr, "warning:", w)
		}
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "warning: could not finish copying users and settings: %v; check ACL LIST and CONFIG GET on the source before switching applications over\n", err)
	}
}
