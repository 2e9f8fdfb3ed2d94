package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/larder-db/larder/cmd/internal/transfer"
)

// scan imports from a running server that does not allow replication.
func (c *importCmd) scan(from *origin, o *transfer.Follow, finish, abort context.Context) error {
	done, err := transfer.Scan{
		Import: o.Import, From: o.From, Source: o.Source, Share: c.SourceShare, Scanning: new(progress).printScan,
		Advise: func(text string) {
			printStatusLine(text)
			if term.IsTerminal(int(os.Stderr.Fd())) {
				fmt.Fprintln(os.Stderr) // keep the hint visible
			}
		},
	}.Run(finish, abort)
	if done != nil {
		if term.IsTerminal(int(os.Stderr.Fd())) {
			fmt.Fprintln(os.Stderr) // keep the progress line visible
		}
		fmt.Printf("%d keys copied, %d copied again after changes, and %d function libraries\n", done.Keys, done.Reread, done.Libraries)
	}
	switch {
	case errors.Is(err, transfer.ErrRefused):
		return exitError{err, exitRefused}
	case err != nil:
		return err
	}
	fmt.Printf("the final pass repaired %d keys that differed from the source\n", done.Mended)
	if done.Others > 0 {
		fmt.Printf("%d keys exist only on the target\n", done.Others)
	}
	if done.Secret != "" {
		fmt.Printf("functions were not imported, because the source denies access to them: %s\n", done.Secret)
	}
	c.copySettings(from, &o.Dialer, done.Databases, c.DB)
	if err := reportSkipped(&done.Imported); err != nil || done.Whole() {
		return err
	}
	return exitError{errors.New("not everything was imported"), exitPartly}
}

// printScan prints the progress of a scan: every second on a terminal, and otherwise every minute and when a step first
// begins.
func (p *progress) printScan(now transfer.Scanning) {
	took, isNew := time.Since(p.begun), !strings.Contains(p.step, now.Step)
	if !term.IsTerminal(int(os.Stderr.Fd())) && took < time.Minute && !isNew {
		return
	}
	rate := float64(now.Copied-p.commands) / took.Seconds()
	if isNew {
		p.step += now.Step
	}
	p.begun, p.commands = time.Now(), now.Copied
	line := now.Step + ":"
	if now.All > 0 {
		line += fmt.Sprintf(" %d of %d keys,", now.Done, max(now.All, now.Done))
	}
	line += fmt.Sprintf(" %.0f keys/s copied, %d changed keys pending", rate, now.Waiting)
	if now.Lost != nil {
		line += fmt.Sprintf("; stalled: %s", now.Lost)
	}
	printStatusLine(line)
}
