package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/larder-db/larder/internal/diagnostics"
)

type debugCmd struct {
	Bundle debugBundleCmd `cmd:"" help:"Save a node's profiles, INFO, cluster status and configuration in one archive."`
}

type debugBundleCmd struct {
	adminTarget
	Output  string        `short:"o" help:"Archive to create (default: larder-debug-TIME.tar.gz)." placeholder:"FILE"`
	Seconds int           `help:"Duration of the CPU profile; 0 omits it." default:"10"`
	Timeout time.Duration `help:"How long to wait for each file, not counting the CPU profile's duration." default:"15s"`
}

// Help returns the detailed help text.
func (*debugBundleCmd) Help() string {
	return "The archive contains no keys, values, passwords or tokens. It does contain addresses, file paths and the names of users. " +
		"If the node does not answer on its client port, pass the address of its admin API with --admin."
}

// Run writes the archive. It succeeds with warnings if the node supplies only some of the files.
func (c *debugBundleCmd) Run() error {
	if c.Seconds < 0 || c.Seconds > diagnostics.MaxProfileSeconds {
		return fmt.Errorf("--seconds must be from 0 to %d", diagnostics.MaxProfileSeconds)
	}
	if c.Timeout <= 0 {
		return errors.New("--timeout must be positive")
	}
	client, err := c.client()
	if err != nil {
		return err
	}
	name := "larder-debug-" + time.Now().UTC().Format("20060102T150405Z")
	output := cmp.Or(c.Output, name+".tar.gz")

	// After an interrupt, the remaining requests fail and the archive is completed with the files collected so far.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	file, err := os.OpenFile(output, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "collecting diagnostics from %s\n", client.Address)
	missing, err := diagnostics.Bundle{Get: client.Get, CPUSeconds: c.Seconds, Timeout: c.Timeout}.Write(ctx, file, name)
	if err = errors.Join(err, file.Close()); err != nil {
		return errors.Join(err, os.Remove(output))
	}
	for _, err := range missing {
		fmt.Fprintln(os.Stderr, "warning: the archive lacks", err)
	}
	fmt.Println(output)
	return nil
}
