package main

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"syscall"

	"github.com/larder-db/larder/cmd/internal/demo"
)

type demoCmd struct {
	Steps []demo.Step `help:"Run these steps and exit, instead of waiting for key presses: ${enum}. Without a terminal, the default is both." enum:"kill,add" placeholder:"STEP"`
}

func (c *demoCmd) Run() (err error) {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	signaled, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()
	ctx, quit := context.WithCancel(signaled) // further signals must not interrupt the cleanup
	defer quit()
	o := demo.Options{Program: program, Out: os.Stdout, Schedule: c.Steps}
	switch {
	case len(c.Steps) > 0:
	case demo.IsTerminal(os.Stdin) && demo.IsTerminal(os.Stdout):
		restore, terminalErr := o.UseTerminal(os.Stdin, quit)
		if terminalErr != nil {
			return terminalErr
		}
		defer func() { err = errors.Join(err, restore()) }()
	default:
		o.Schedule = []demo.Step{demo.Kill, demo.Add}
	}
	return demo.Run(ctx, o)
}
