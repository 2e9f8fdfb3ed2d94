package main

import (
	"errors"
	"fmt"

	"github.com/larder-db/larder/cmd/internal/transfer"
)

// status lists the unfinished imports from running servers.
func (c *importCmd) status() error {
	dialer, err := c.dialer()
	if err != nil {
		return err
	}
	all, err := transfer.ListImports(&dialer, c.To)
	if err != nil {
		return err
	}
	for _, r := range all {
		fmt.Printf("%s: %s\n", r, r.State())
	}
	if len(all) == 0 {
		fmt.Println(transfer.ErrNoImport)
	}
	return nil
}

// cancel abandons an import from a running server.
func (c *importCmd) cancel() error {
	dialer, err := c.dialer()
	if err != nil {
		return err
	}
	running, err := c.findImport(&dialer)
	if err != nil {
		return err
	}
	if err := running.Cancel(&dialer, c.To); err != nil {
		return err
	}
	fmt.Printf("cancelled the import %s; its keys remain, and may be incomplete\n", running)
	return nil
}

// findImport returns the import that --db names, or else the only one.
func (c *importCmd) findImport(target *transfer.Dialer) (*transfer.Running, error) {
	running, err := transfer.FindImport(target, c.To, c.DB)
	if errors.Is(err, transfer.ErrNoImport) || errors.Is(err, transfer.ErrAmbiguous) {
		return nil, exitError{err, exitRefused}
	}
	return running, err
}
