package main

import (
	"fmt"
	"time"

	"github.com/larder-db/larder/cmd/transfer"
)

type exportFileCmd struct {
	File      string   `arg:"" help:"The RDB file to write. An existing file is replaced once the new one is complete."`
	From      string   `help:"The server, or any node of a cluster." default:"127.0.0.1:6379" placeholder:"HOST:PORT"`
	EncryptTo []string `name:"encrypt-to" help:"Encrypt the file for these age public keys, or for the keys in these files." placeholder:"KEY"`
	clientFlags
}

func (c *exportFileCmd) Run() error {
	dialer, err := c.dialer()
	if err != nil {
		return err
	}
	done, err := transfer.Export{Path: c.File, From: c.From, Dialer: dialer, EncryptTo: c.EncryptTo, Progress: new(progress).printStep}.Run()
	if err != nil {
		return err
	}
	fmt.Printf("%d keys exported in %s, %.1f MB\n", done.Keys, done.Took.Round(time.Millisecond), float64(done.Bytes)/1e6)
	if done.Nodes > 1 {
		fmt.Printf("the file combines snapshots of %d nodes, each from a different point in time\n", done.Nodes)
	}
	if len(done.IndexCommands) > 0 {
		fmt.Println("Redis and Valkey do not load the search indexes from this file; create them there with these commands:")
		for _, command := range done.IndexCommands {
			fmt.Println("  " + command)
		}
	}
	for _, name := range done.OmittedIndexes {
		fmt.Printf("search index %.100q was not exported: run its FT.CREATE command again\n", name)
	}
	return nil
}
