package server

import (
	"fmt"
	"strconv"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// fitMaxClients lowers maxclients at startup to fit the open file limit. It fails if not even one client fits.
func (srv *Server) fitMaxClients() error {
	wanted := srv.host.Config.Load().MaxClients
	needed := wanted + node.LoneFiles + node.LeastTables
	limit, err := node.FileLimit(needed + node.MostTables - node.LeastTables)
	srv.fileLimit.Store(limit)
	if limit >= needed {
		return nil
	}
	const least = node.LoneFiles + node.LeastTables + 1
	if limit < least {
		//lint:ignore ST1005 Redis's words
		return fmt.Errorf("Your current 'ulimit -n' of %d is not enough for the server to start. Please increase your open file limit to at least %d. Exiting.", limit, least)
	}
	fit := limit - node.LoneFiles - node.LeastTables
	srv.host.Log.Warn(fmt.Sprintf("You requested maxclients of %d requiring at least %d max file descriptors.", wanted, needed))
	srv.host.Log.Warn(fmt.Sprintf("Server can't set maximum open files to %d because of OS error: %v.", needed, err))
	srv.host.Log.Warn(fmt.Sprintf("Current maximum open files is %d. maxclients has been reduced to %d to compensate for low ulimit. If you need higher maxclients increase 'ulimit -n'.", limit, fit))
	return srv.host.Config.Set([]config.Pair{{Name: "maxclients", Value: strconv.FormatInt(fit, 10)}}, true)
}

// checkMaxClients tries to raise the open file limit for the wanted number of clients, and fails if it stays too low.
func (srv *Server) checkMaxClients(wanted int64) error {
	others := node.LoneFiles + srv.host.Node.Tables
	limit, _ := node.FileLimit(wanted + others)
	srv.fileLimit.Store(limit)
	if wanted <= limit-others {
		return nil
	}
	//lint:ignore ST1005 Redis's words
	return fmt.Errorf("The operating system is not able to handle the specified number of clients, try with %d", max(limit-others, 1))
}

// fileUse holds the open file limit and the node's consumers of file descriptors.
type fileUse struct {
	limit     int64
	tables    int64
	stores    int64 // including the cluster metadata store
	peers     int64 // other nodes that replicate local shards
	sockets   int64 // client connections, including forwarded ones
	strangers int64 // subset of sockets that may need a forwarding connection
}

// room returns how many more sockets may be opened. It is negative if too many are open.
func (u fileUse) room() int64 {
	return u.limit - node.NodeFiles - node.Refusals - node.WebFiles - u.tables - u.stores*(node.StoreFiles+node.PeerFiles*u.peers) - u.sockets - u.strangers
}

func (srv *Server) fileRoom() int64 {
	n := srv.host.Node
	u := fileUse{limit: srv.fileLimit.Load(), tables: n.Tables, stores: int64(len(n.Local())) + 1, sockets: int64(srv.host.Net.Connections())}
	if n.Replicated.Load() {
		u.peers = int64(n.Peers.Load())
		if !n.Clustered {
			u.strangers = int64(srv.host.Net.Strangers())
		}
	}
	return u.room()
}

// full reports whether no file descriptor is left even to reject a client. New connections then wait in the backlog.
func (srv *Server) full() bool { return srv.fileRoom() < -node.Refusals }

const (
	roomyMachine = 1 << 30 // with at least this many bytes of memory, proto-max-bulk-len is not lowered
	argumentPart = 16      // otherwise an argument, which is briefly held in several copies, may use 1/16 of memory
)

// fitArguments lowers proto-max-bulk-len at startup if the machine has little memory.
func (srv *Server) fitArguments() error {
	machine, wanted := srv.host.Config.Memory(), srv.host.Config.Load().ProtoMaxBulkLen
	fit := max(machine/argumentPart, 1<<20)
	if machine <= 0 || machine >= roomyMachine || wanted <= fit {
		return nil
	}
	srv.host.Log.Warn("reduced proto-max-bulk-len because the memory limit is low", "memory", machine, "proto-max-bulk-len", fit)
	return srv.host.Config.Set([]config.Pair{{Name: "proto-max-bulk-len", Value: strconv.FormatInt(fit, 10)}}, true)
}
