package transfer

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/larder-db/larder/internal/psync"
)

const (
	// finalPause is how long the source stays paused once the target has taken over. In practice it never ends.
	finalPause = 10 * 365 * 24 * time.Hour
	// quietPeriod is how long an import must have been idle for its unreachable source to count as stopped.
	quietPeriod = 2 * time.Second
	// maxReplicaChain limits the replicas between the source and the master that accepts its writes.
	maxReplicaChain = 8
)

// pauseMasters pauses writes on all masters for the given duration.
func pauseMasters(all []pausedMaster, duration time.Duration, deadline time.Time) error {
	return callMasters(all, deadline, "CLIENT", "PAUSE", strconv.FormatInt(duration.Milliseconds(), 10), "WRITE")
}

// isDown reports whether err means that a server accepts no TCP connection.
func isDown(err error) bool {
	failed, ok := errors.AsType[*net.OpError](err)
	return ok && failed.Op == "dial"
}

// checkQuiet fails if the import still advances, which shows that the importer reaches a source that this process
// cannot.
func checkQuiet(to *Target, before *psync.Stage) error {
	time.Sleep(quietPeriod)
	now, err := to.stage()
	if err == nil && now != nil && now.Offset != before.Offset {
		return errors.New("its writes are still arriving: set LARDER_FROM to a URL under which it is reachable from here")
	}
	return err
}

// dialWriter returns a connection to the server that accepts the writes of the source at address. If that is not the
// source itself, it also returns a connection to the source, which is a replica and has the same offsets.
func (o *Finish) dialWriter(address string) (writer, replica *conn, err error) {
	source, err := o.Source.dial(address)
	if err != nil {
		return nil, nil, err
	}
	r, err := source.callStrings("INFO", "replication")
	if err == nil && infoField(string(r.text), "role") != "slave" {
		return source, nil, nil
	}
	if err == nil {
		writer, err = o.dialMasterOf(string(r.text))
	}
	if err != nil {
		_ = source.Close()
		return nil, nil, err
	}
	return writer, source, nil
}

// dialMasterOf connects to the master of the replica whose INFO replication is info. The master's address may name
// another server on this host, so its replication ID must match.
func (o *Finish) dialMasterOf(info string) (*conn, error) {
	history := infoField(info, "master_replid")
	for range maxReplicaChain {
		address := net.JoinHostPort(infoField(info, "master_host"), infoField(info, "master_port"))
		c, err := o.Source.dial(address)
		if err != nil { // not wrapped, because the source itself is not down
			return nil, errors.New("it is a replica, and its master cannot be paused: " + err.Error())
		}
		r, err := c.callStrings("INFO", "replication")
		info = string(r.text)
		if err == nil && (history == "" || infoField(info, "master_replid") != history) {
			err = fmt.Errorf("it is a replica, but the server at %s is not its master", address)
		}
		if err == nil && infoField(info, "role") != "slave" {
			return c, nil
		}
		_ = c.Close()
		if err != nil {
			return nil, err
		}
	}
	return nil, errors.New("it is a replica, and its chain of masters does not end")
}
