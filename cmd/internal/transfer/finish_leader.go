package transfer

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/internal/psync"
)

// An import started by REPLICAOF runs on the target's leader, and only that node accepts REPLICAOF NO ONE. The user may
// have given the address of a follower.

// leaderAddress returns the address of the node that can end the import. ROLE on an importing leader names the source;
// on a follower it names the leader.
func (o *Finish) leaderAddress(to *Target, stage *psync.Stage) (string, error) {
	if !strings.HasSuffix(stage.Source, WithinMark) {
		return o.To, nil
	}
	r, err := to.callNode(to.nodeAt(o.To), 0, []byte("ROLE"))
	if err != nil {
		return "", fmt.Errorf("cannot determine the target's leader: ROLE: %w", err)
	}
	if len(r.list) < 3 || string(r.list[0].text) != "slave" {
		return o.To, nil
	}
	host, port := string(r.list[1].text), strconv.FormatInt(r.list[2].n, 10)
	if source, err := url.Parse(stage.URL()); err == nil && source.Hostname() == host && source.Port() == port {
		return o.To, nil
	}
	if host == "" || host == "?" || port == "0" {
		return "", errNoLeader
	}
	return net.JoinHostPort(host, port), nil
}

var errNoLeader = errors.New("the target has no leader right now: try again")

// stopReplication ends an import started by REPLICAOF by sending REPLICAOF NO ONE to the leader. If leadership changes,
// it retries until the deadline.
func (o *Finish) stopReplication(to *Target, stage *psync.Stage, deadline time.Time) error {
	for {
		address, err := o.leaderAddress(to, stage)
		if err == nil {
			_, err = to.callNode(to.nodeAt(address), 0, []byte("REPLICAOF"), []byte("NO"), []byte("ONE"))
		}
		var refused ServerError
		follows := errors.Is(err, errNoLeader) || errors.As(err, &refused) && strings.Contains(string(refused), "ask the leader")
		switch {
		case !follows || time.Now().After(deadline):
			return err
		case o.isInterrupted():
			return errFinishInterrupted
		}
		time.Sleep(retryDelay)
	}
}
