package server

import (
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/larder-db/larder/internal/sys/cpus"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/node"
)

// raiseFileLimit is node.FileLimit, except that an embedded server leaves the limit of its process alone.
func (srv *Server) raiseFileLimit(wanted int64) (limit int64, err error) {
	if srv.embedded != nil {
		wanted = 0
	}
	return node.FileLimit(wanted)
}

// fitMaxClients lowers maxclients at startup to fit the open file limit. It fails if not even one client fits.
func (srv *Server) fitMaxClients() error {
	v := srv.host.Config.Load()
	reserved := func(limit int64) int64 {
		return node.LoneFiles + node.LeastTables + governor.LoopFiles(governor.EventLoops(v.IOThreads, cpus.Count(), v.MemoryBudget(), limit))
	}
	wanted := v.MaxClients
	limit, err := srv.raiseFileLimit(wanted + reserved(math.MaxInt64) + node.MostTables - node.LeastTables)
	srv.fileLimit.Store(limit)
	needed := wanted + reserved(limit)
	if limit >= needed {
		return nil
	}
	if minFiles := reserved(limit) + 1; limit < minFiles {
		//lint:ignore ST1005 Redis's words
		return fmt.Errorf("Your current 'ulimit -n' of %d is not enough for the server to start. Please increase your open file limit to at least %d. Exiting.", limit, minFiles)
	}
	fit := limit - reserved(limit)
	srv.host.Log.Warn(fmt.Sprintf("You requested maxclients of %d requiring at least %d max file descriptors.", wanted, needed))
	srv.host.Log.Warn(fmt.Sprintf("Server can't set maximum open files to %d because of OS error: %v.", needed, err))
	srv.host.Log.Warn(fmt.Sprintf("Current maximum open files is %d. maxclients has been reduced to %d to compensate for low ulimit. If you need higher maxclients increase 'ulimit -n'.", limit, fit))
	_, err = srv.host.Config.Fit("maxclients", fit)
	return err
}

// checkMaxClients tries to raise the open file limit for the wanted number of clients, and fails if it stays too low.
func (srv *Server) checkMaxClients(wanted int64) error {
	reserved := node.LoneFiles + governor.LoopFiles(srv.host.Node.Threads) + srv.host.Node.Tables
	limit, _ := srv.raiseFileLimit(wanted + reserved)
	srv.fileLimit.Store(limit)
	if wanted <= limit-reserved {
		return nil
	}
	//lint:ignore ST1005 Redis's words
	return fmt.Errorf("The operating system is not able to handle the specified number of clients, try with %d", max(limit-reserved, 1))
}

// fileUsage holds the open file limit and the node's consumers of file descriptors.
type fileUsage struct {
	limit   int64
	loops   int
	tables  int64
	stores  int64 // including the cluster metadata store
	peers   int64 // other nodes that replicate local shards
	sockets int64 // client connections, and those that carry forwarded clients
}

// available returns how many more sockets may be opened. It is negative if too many are open.
func (u fileUsage) available() int64 {
	return u.limit - node.NodeFiles - governor.LoopFiles(u.loops) - node.Refusals - node.WebFiles - u.tables - u.stores*(node.StoreFiles+node.PeerFiles*u.peers) - u.sockets
}

// availableFiles returns how many more sockets the open file limit allows. It is negative if too many are open.
func (srv *Server) availableFiles() int64 {
	n := srv.host.Node
	u := fileUsage{limit: srv.fileLimit.Load(), loops: n.Threads, tables: n.Tables, stores: int64(len(n.Local())) + 1, sockets: int64(srv.host.Net.Sockets())}
	if n.Replicated.Load() {
		u.peers = int64(n.Peers.Load())
	}
	return u.available()
}

// filesExhausted reports whether no file descriptor is left even to reject a client. New connections then wait in the backlog.
func (srv *Server) filesExhausted() bool { return srv.availableFiles() < -node.Refusals }

// clientIDBase returns the number after which this process's client IDs begin. A node that can have peers draws it at
// random, so that the ID of a client names no other client on another node or after a restart. IDs stay below 2^46, because
// Lua prints numbers of more than 14 digits with an exponent.
func (srv *Server) clientIDBase() uint64 {
	if srv.host.Node.Member.Endpoint == nil {
		return 0
	}
	return rand.Uint64N(1 << 45)
}
