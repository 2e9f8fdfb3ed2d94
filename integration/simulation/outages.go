package simulation

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// maxSilentOutage is how long clients may fail before the status and an alert must show a problem.
	maxSilentOutage = 15 * time.Second
	// silentChecks is the number of consecutive checks that must miss the problem. A single one may race with its end.
	silentChecks = 2
)

// alertingFields matches the fields of INFO that make a rule of deploy/alerts.yml fire when they last.
var alertingFields = regexp.MustCompile(`(?m)^larder_(bad_links|stuck_replicas|failed_nodes|cpu_starved|disk_slow|disk_stalled|disk_full|writes_held|damaged_replicas):[1-9]|,silent_replicas=[1-9]`)

var shardLines = regexp.MustCompile(`(?m)^shard\d+:state=`)

// watchOutages writes through each node until stop is closed. It records a failure if the writes through a node have failed
// for maxSilentOutage, whatever the cause, while its status is reassuring or no alert would fire.
func (c *Cluster) watchOutages(stop <-chan struct{}) {
	if len(c.Members) == 1 { // its status never reassures
		return
	}
	var watchers sync.WaitGroup
	for _, n := range c.Members {
		watchers.Go(func() {
			lastSuccess, missed := time.Now(), 0
			var silence error
			every(time.Second, stop, func() {
				err := n.tryWrites()
				switch {
				case err == nil:
					lastSuccess, missed = time.Now(), 0
				case missed == silentChecks:
					c.fail(fmt.Errorf("writes through %s have failed for %v with %q, but %w", n.name(), time.Since(lastSuccess), err, silence))
					missed++
				case time.Since(lastSuccess) > maxSilentOutage && missed < silentChecks:
					if silence = n.checkOutageIsReported(); silence != nil {
						missed++
					} else {
						missed = 0
					}
				}
			})
		})
	}
	watchers.Wait()
}

// tryWrites deletes keys that do not exist, in both halves of the slots. It returns an error if the node answers, but cannot
// get a write done.
func (n *Node) tryWrites() error {
	c := n.cluster.newClient(0)
	defer c.close()
	for _, key := range []string{"{a}absent", "{b}absent"} {
		c.node = n.index
		if _, errs := c.pipeline([]string{"PING"}); errs[0] != nil {
			return nil
		}
		_, err := c.do("DEL", key)
		if _, isReply := errors.AsType[replyError](err); err != nil && !isReply && c.node == (n.index+1)%len(c.Members) || hasCode(err, "CLUSTERDOWN", "INDETERMINATE") {
			return err
		}
	}
	return nil
}

// checkOutageIsReported returns an error if the node's status mentions no problem, or if no alert would fire.
func (n *Node) checkOutageIsReported() error {
	if status, err := n.status(); err == nil && strings.HasPrefix(status.Outlook(), "Any ") {
		return fmt.Errorf("the status reports %q", status.Outlook())
	}
	var info string
	for _, other := range n.cluster.Members {
		reply, err := other.Command("INFO", "everything")
		if err != nil { // LarderIsDown
			return nil
		}
		info += reply.Text
	}
	leaderless := slices.ContainsFunc(shardLines.FindAllString(info, -1), func(prefix string) bool {
		return !strings.Contains(info, prefix+"leader")
	})
	if !leaderless && !alertingFields.MatchString(info) {
		return errors.New("no alert would fire")
	}
	return nil
}
