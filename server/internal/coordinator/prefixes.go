package coordinator

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/node"
)

// Prefixes returns the sizes of the keys of the caller's database by prefix, in all shards.
func (s *Service) Prefixes(c Caller, q keyspace.PrefixQuery) (sum keyspace.Prefixes, err error) {
	list, err := s.inspectUntil(c.Arrived.Add(MaxTimeout), request{Op: opPrefixes, DB: c.DB, Prefixes: &q})
	for _, p := range list {
		sum.Add(p.Prefixes)
	}
	return sum, err
}

func (s *Service) measurePrefixes(sh *node.Shard, req *request) (*response, error) {
	n := s.host.Node
	pace := n.NewReadTask(command.Lookup([]byte("SCAN"))).Step // it is as urgent as a scan
	p, err := sh.Engine.Keys().MeasurePrefixes(req.DB, *req.Prefixes, n.Random, pace)
	return &response{Prefixes: p}, err
}
