package main

import (
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"runtime"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/tidwall/redcon"
)

// pebbleServer is the argument that makes this program run as a minimal server with SET and GET directly on Pebble. It is the baseline
// for cold reads, with a block cache as large as Larder's maxmemory.
const pebbleServer = "pebble-server"

// startPebble starts a bare Pebble server on an empty directory.
func (b *bench) startPebble(cache int64) (*server, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return b.start("pebble", []string{self, pebbleServer, "--cache", strconv.FormatInt(cache, 10)})
}

// servePebble runs the bare Pebble server until it is killed.
func servePebble(args []string) error {
	flags := flag.NewFlagSet(pebbleServer, flag.ContinueOnError)
	dir, bind, port := flags.String("dir", "", ""), flags.String("bind", "", ""), flags.String("port", "", "")
	cache := flags.Int64("cache", 0, "")
	flags.String("loglevel", "", "ignored; all servers are started with this flag")
	if err := flags.Parse(args); err != nil {
		return err
	}
	options := &pebble.Options{CacheSize: *cache, CompactionConcurrencyRange: func() (int, int) { return 1, runtime.NumCPU() }}
	for i := range options.Levels {
		options.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
	}
	db, err := pebble.Open(*dir, options)
	if err != nil {
		return err
	}
	return errors.Join(redcon.ListenAndServe(net.JoinHostPort(*bind, *port), func(conn redcon.Conn, cmd redcon.Command) {
		handlePebbleCommand(db, conn, cmd.Args)
	}, nil, nil), db.Close())
}

func handlePebbleCommand(db *pebble.DB, conn redcon.Conn, args [][]byte) {
	switch name := strings.ToUpper(string(args[0])); {
	case name == "PING":
		conn.WriteString("PONG")
	case name == "GET" && len(args) == 2:
		value, closer, err := db.Get(args[1])
		switch {
		case errors.Is(err, pebble.ErrNotFound):
			conn.WriteNull()
		case err != nil:
			conn.WriteError("ERR " + err.Error())
		default:
			conn.WriteBulk(value)
			_ = closer.Close() // releases the cached block
		}
	case name == "SET" && len(args) == 3:
		if err := db.Set(args[1], args[2], pebble.NoSync); err != nil {
			conn.WriteError("ERR " + err.Error())
			return
		}
		conn.WriteString("OK")
	default:
		conn.WriteError(fmt.Sprintf("ERR unknown command '%s'", name))
	}
}
