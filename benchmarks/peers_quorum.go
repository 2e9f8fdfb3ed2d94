package main

import (
	"bufio"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/internal/test/workloads"
)

// waitForQuorum returns once the primary and one replica have synced the connection's writes.
//
// WAITAOF gives the guarantee, and WAIT makes it fast. Each of them asks the replicas for one acknowledgement. A replica that
// receives the request together with a write composes its answer before the sync, and sends it afterwards. That answer satisfies
// WAIT, but has the previous synced offset, so WAITAOF needs a second request.
const waitForQuorum = "WAIT 1 0; WAITAOF 1 1 0"

// checkQuorum consumes the replies to waitForQuorum. It fails unless they confirm both syncs.
func checkQuorum(in *bufio.Reader) error {
	if err := discardReply(in); err != nil {
		return fmt.Errorf("WAIT: %w", err)
	}
	if err := checkSyncCounts(in); err != nil {
		return fmt.Errorf("WAITAOF: %w", err)
	}
	return nil
}

// checkSyncCounts consumes the reply to WAITAOF.
func checkSyncCounts(in *bufio.Reader) error {
	h, err := readHeader(in)
	if err != nil {
		return err
	}
	if h.kind != '*' || h.length != 2 {
		return h.unexpected()
	}
	for _, role := range []string{"primary", "replica"} {
		if h, err = readHeader(in); err != nil {
			return err
		}
		count, err := strconv.Atoi(string(h.text))
		if err != nil || h.kind != ':' {
			return h.unexpected()
		}
		if count < 1 {
			return fmt.Errorf("no %s has synced the writes", role)
		}
	}
	return nil
}

// readOnlyCommands store nothing. Any other command counts as a write.
var readOnlyCommands = []string{
	"EXISTS", "GEOSEARCH", "GET", "HGET", "HMGET", "LRANGE", "MGET", "PUBLISH", "SINTER", "SISMEMBER", "ZREVRANGE", "ZREVRANK",
}

// mayWrite reports whether a step of the workload can change data, so that its client must wait for a quorum.
func mayWrite(w workloads.Workload) bool {
	for command := range strings.SplitSeq(w.Step, ";") {
		if !slices.Contains(readOnlyCommands, strings.Fields(command)[0]) {
			return true
		}
	}
	return false
}
