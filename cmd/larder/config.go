package main

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

type configCmd struct {
	Check configCheckCmd `cmd:"" passthrough:"" help:"Check a configuration without starting a server: larder config check larder.conf [--directive value …]"`
}

type configCheckCmd struct {
	Args []string `arg:"" optional:"" passthrough:"" help:"Configuration file, then --directive value …"`
}

const configCheckUsage = `Usage: larder config check [larder.conf | -] [--directive value ...]

Reads the configuration as "larder server" would, with its environment variables, included files, ACL users and TLS
certificates. It opens no port and does not touch the data, so it is safe beside a running server.

It prints warnings and errors. The exit status is 1 if there is an error.
`

func (c *configCheckCmd) Run() error {
	if len(c.Args) == 1 && (c.Args[0] == "--help" || c.Args[0] == "-h") {
		fmt.Print(configCheckUsage)
		return nil
	}
	return checkConfig(config.Options{Version: node.Version, Args: c.Args, Stdin: os.Stdin, Environ: os.Environ()}, os.Stdout)
}

// checkConfig loads and checks a configuration, and prints the warnings and the verdict to out.
func checkConfig(o config.Options, out io.Writer) error {
	c, warnings, err := config.Load(o)
	if faults, ok := errors.AsType[*config.LoadError](err); ok {
		_, _ = fmt.Fprint(out, faults) // the exit status carries the verdict
		return errors.New("the configuration is invalid")
	}
	if err != nil {
		return err
	}
	for _, w := range warnings {
		_, _ = fmt.Fprintln(out, "warning:", w)
	}
	if err := server.CheckConfig(c); err != nil {
		return fmt.Errorf("the configuration is invalid: %w", err)
	}
	_, err = fmt.Fprintln(out, "The configuration is valid.")
	return err
}
