package peer

import (
	"errors"
	"fmt"
	"syscall"
)

// Errors from Dial, in addition to network errors. All except ErrSecret and ErrClosed are based on the statement of an
// authenticated peer.
var (
	// ErrSecret means that the two ends have different secrets, or that the other end is not a Larder node.
	ErrSecret = errors.New("the peer failed authentication: cluster-secret must be the same on all nodes")
	// ErrOtherCluster means that the peer is a member of another cluster.
	ErrOtherCluster = errors.New("the peer belongs to another cluster")
	// ErrVersion means that the two ends have no protocol version in common.
	ErrVersion = errors.New("the peer has no protocol version in common with this release")
	// ErrUnknownService means that the peer does not currently offer the service.
	ErrUnknownService = errors.New("the peer does not have the service")
	// ErrNotMember means that the service is for cluster members, and one of the two ends has not joined a cluster yet.
	ErrNotMember = errors.New("the service is for members of the cluster only")
	// ErrOtherNode means that a different node than the requested one is at the address.
	ErrOtherNode = errors.New("another node answers at the address")
	// ErrClosed means that the local endpoint is closed.
	ErrClosed = errors.New("the endpoint is closed")
)

// errNotAdmitted means that Options.Admit has refused the dialer.
var errNotAdmitted = errors.New("the dialer runs on a copy of another member's data directory")

// otherClusterError is an ErrOtherCluster with the IDs of both clusters.
type otherClusterError struct{ theirs, own string }

func (e otherClusterError) Error() string {
	return fmt.Sprintf("%v: it is in %q, this node in %q", ErrOtherCluster, e.theirs, e.own)
}

func (otherClusterError) Unwrap() error { return ErrOtherCluster }

// OtherCluster returns the ID of the peer's cluster if a dial has failed with ErrOtherCluster, and otherwise "".
func OtherCluster(err error) string {
	e, _ := errors.AsType[otherClusterError](err)
	return e.theirs
}

// verdictError converts peer.verdict to an error, or to nil for verdictAccepted.
func verdictError(self, peer statement) error {
	switch peer.verdict {
	case verdictAccepted:
		return nil
	case verdictOtherCluster:
		return otherClusterError{peer.cluster, self.cluster}
	case verdictOtherVersion:
		return fmt.Errorf("%w: it supports versions %d to %d, and this node %d to %d; upgrade the older node", ErrVersion,
			peer.minVersion, peer.maxVersion, self.minVersion, self.maxVersion)
	case verdictUnknownService:
		return fmt.Errorf("%w: %v", ErrUnknownService, self.service)
	case verdictNotMember:
		return fmt.Errorf("%w: its cluster is %q, this node's %q", ErrNotMember, peer.cluster, self.cluster)
	case verdictNotAdmitted:
		return errNotAdmitted
	default:
		return fmt.Errorf("the peer refuses the connection, for a reason that this release does not know (%d)", peer.verdict)
	}
}

func isReset(err error) bool {
	return errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}
