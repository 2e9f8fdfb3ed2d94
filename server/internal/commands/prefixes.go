package commands

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/internal/coordinator"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// prefixDescriptors describes DB.PREFIXES. Any node of a cluster runs it for all shards.
func (p *Process) prefixDescriptors() []session.Descriptor {
	return []session.Descriptor{{
		Name: "DB.PREFIXES", Arity: -1, Flags: command.ReadOnly | command.NoScript, Extra: "keyspace", Group: "server", Since: "0.15.0",
		Summary: "Estimates the keys and the size of each prefix in the selected database.", Complexity: "O(N)",
		Syntax: "[SEPARATOR separator] [DEPTH depth:integer] [SAMPLES count:integer]", Alone: true,
		Run: func(c session.Client, args [][]byte, _ *resp.Writer) {
			caller := coordinator.Caller{DB: c.DB(), Arrived: time.Now()}
			c.Coordinate(args, func(args [][]byte, w *resp.Writer) { p.coordinator.Run(dbPrefixes, caller, args, w) })
		},
	}}
}

func dbPrefixes(s *coordinator.Service, c coordinator.Caller, args [][]byte, w *resp.Writer) error {
	q, err := parsePrefixQuery(args[1:])
	if err != nil {
		return err
	}
	p, err := s.Prefixes(c, q)
	if err != nil {
		return err
	}
	number := func(n float64) { w.Int(int64(math.Round(n))) }
	w.Map(3)
	w.BulkString("estimated")
	w.Int(int64(boolInt(p.Estimated)))
	w.BulkString("unattributed")
	number(p.Unattributed)
	w.BulkString("prefixes")
	w.Array(len(p.List))
	for _, u := range p.List {
		w.Array(4)
		w.BulkString(u.Prefix)
		number(u.Keys)
		number(u.Bytes)
		number(u.WithoutTTL)
	}
	return nil
}

func parsePrefixQuery(options [][]byte) (keyspace.PrefixQuery, error) {
	const maxDepth = 100
	q := keyspace.PrefixQuery{Separator: ":", Depth: 1}
	for ; len(options) >= 2; options = options[2:] {
		n, isNumber := value.ParseInt(options[1])
		switch strings.ToUpper(string(options[0])) {
		case "SEPARATOR":
			if len(options[1]) == 0 {
				return q, errors.New("SEPARATOR must not be empty")
			}
			q.Separator = string(options[1])
		case "DEPTH":
			if !isNumber || n < 1 || n > maxDepth {
				return q, fmt.Errorf("DEPTH must be between 1 and %d", maxDepth)
			}
			q.Depth = int(n)
		case "SAMPLES":
			if !isNumber || n < 1 || n > keyspace.MaxPrefixSamples {
				return q, fmt.Errorf("SAMPLES must be between 1 and %d", keyspace.MaxPrefixSamples)
			}
			q.Samples = int(n)
		default:
			return q, errors.New("syntax error")
		}
	}
	if len(options) > 0 {
		return q, errors.New("syntax error")
	}
	return q, nil
}
