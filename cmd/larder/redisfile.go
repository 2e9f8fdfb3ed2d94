package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/larder-db/larder/cmd/internal/transfer"
)

type exportFileCmd struct {
	File            string               `arg:"" help:"The RDB file to write. An existing file is replaced once the new one is complete."`
	From            string               `help:"The server, or any node of a cluster." default:"127.0.0.1:6379" placeholder:"HOST:PORT"`
	DB              transfer.DatabaseMap `name:"db" help:"Export only these databases. 2:0 writes database 2 as database 0." placeholder:"DB[:NUMBER],…"`
	EncryptTo       []string             `name:"encrypt-to" help:"Encrypt the file for these age public keys, or for the keys in these files." placeholder:"KEY"`
	Format          string               `help:"The file's format: redis, or valkey for Valkey 9.0 or later, which needs it for TTLs of hash fields." enum:"redis,valkey" default:"redis"`
	SkipUnsupported bool                 `name:"skip-unsupported" help:"Omit the keys that the format cannot hold, instead of failing."`
	clientFlags
}

func (c *exportFileCmd) Run() error {
	dialer, err := c.dialer()
	if err != nil {
		return err
	}
	done, err := transfer.Export{
		Path: c.File, From: c.From, Dialer: dialer, Databases: c.DB, EncryptTo: c.EncryptTo, Progress: new(progress).printStep,
		ForValkey: c.Format == "valkey", SkipUnsupported: c.SkipUnsupported,
	}.Run()
	if err != nil {
		return err
	}
	fmt.Printf("%d keys exported in %s, %.1f MB\n", done.Keys, done.Took.Round(time.Millisecond), float64(done.Bytes)/1e6)
	fmt.Printf("the file loads in %s\n", &done.Requirements)
	if !done.Requirements.SuitsValkey() {
		fmt.Println("for Valkey, export with --format valkey")
	}
	for _, name := range done.ValkeyLibraries {
		fmt.Printf("for Redis, replace the Lua global server with redis in the library %.100q, and export again\n", name)
	}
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
	for _, reason := range slices.Sorted(maps.Keys(done.Skipped)) {
		fmt.Printf("%d keys were skipped: %s\n", done.Skipped[reason], reason)
	}
	if len(done.Skipped) > 0 {
		return exitError{errors.New("not everything was exported"), exitPartly}
	}
	return nil
}
