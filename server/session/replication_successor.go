package session

import "errors"

// ErrFollowed is returned by Successor.Follow if the server already replicates from the given address.
var ErrFollowed = errors.New("already replicating from that server")

// Successor lets this server replace a running Redis server: it copies that server's data and applies its writes until
// the takeover. It implements REPLICAOF.
type Successor interface {
	// Follow starts replicating from host and port. It returns once the transfer has started or failed to start.
	Follow(host string, port int) error
	// TakeOver stops replicating, after all received commands have been applied.
	TakeOver() error
}
