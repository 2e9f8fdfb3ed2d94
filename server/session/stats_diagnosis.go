package session

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/larder-db/larder/internal/replyio"
	"github.com/larder-db/larder/internal/sys/cgroup"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/resp"
)

// slowWait is the reason for which a request belongs in the slow log.
type slowWait struct {
	wait waits.Wait
	took time.Duration // the response time; 0 if there is no such reason
}

// diagnose is called when a request of the response r has finished late, or has run for long. It reports both.
func (s *session) diagnose(r *waits.Response, c *call, o *outcome, limits waits.Thresholds) slowWait {
	accessesData := c.entry.class != waits.Other || c.isExec()
	if !accessesData || r.Class == waits.Other || c.status == queued {
		return slowWait{}
	}
	now, recorder := s.loop.now(), s.host.Node.Waits()
	summarize := func() waits.Command {
		return c.summarize(o.arguments(), timedClient{s}.Identify(), s.host.Config.Load())
	}
	// The execution time of a blocked command can include its wait, which the response does not.
	if o.batch == nil && o.took >= waits.MinLongCommand && o.took <= now-r.Arrived {
		recorder.NoteCommand(waits.LongCommand{Command: summarize(), Took: o.took, Ended: now})
	}
	if !r.NeedsReport(now, limits) || s.isConsoleScan(c.entry) {
		return slowWait{}
	}
	s.timing.ChargeWaiting(r, now)
	for w, d := range r.Times() {
		if waits.Wait(w) != waits.Execution { // Redis's events cover that
			s.host.Node.Delayed(waits.Wait(w).String(), d)
		}
	}
	longest, log := recorder.NoteSlow(r, limits, summarize)
	if !log {
		return slowWait{}
	}
	return slowWait{longest, r.Charged - r.Arrived}
}

// Diagnosis returns a function that produces the text of LATENCY DOCTOR for the client. The function must not run on a loop.
func (c Client) Diagnosis() func() string {
	h, private, isDirect := c.s.host, c.MayUseSlowLog("GET"), c.s.duties.Routes
	return func() string { return h.diagnosis(private, isDirect) }
}

// Diagnosis returns the text of LATENCY DOCTOR without keys and clients. It waits for no loop and no shard, but briefly for other nodes.
func (h *Host) Diagnosis() string { return h.diagnosis(false, true) }

// MayUseSlowLog reports whether the client may run a subcommand of SLOWLOG.
func (c Client) MayUseSlowLog(subcommand string) bool {
	s := c.s
	args := [][]byte{[]byte("SLOWLOG"), []byte(subcommand)}
	container := s.host.Table.FindOld(args[0])
	if container == nil || container.renamed { // a new name may be a secret
		return false
	}
	return s.host.Forbids(Client{s}.User(), args) == ""
}

// ThrottledTime has the time for which a CPU quota has stopped the process. Reading it takes several files.
var ThrottledTime = background.Recent[time.Duration]{MaxAge: 100 * time.Millisecond, Read: func() time.Duration {
	return cgroup.ThrottledTime(os.DirFS("/"))
}}

func (h *Host) diagnosis(private, askLeaders bool) string {
	n := h.Node
	report := waits.Report{
		Now: time.Now(), Stats: n.Waits().Stats(), Periods: n.Waits().Periods(process.Uptime()), Running: n.RunningCommands(),
		Scheduling: waits.SchedulingLatency(), Throttled: ThrottledTime.Get(), Private: private,
	}
	if askLeaders && h.Forwarding != nil && slices.ContainsFunc(report.Periods, waits.Period.NeedsLeader) {
		report.Leaders = h.periodsOfLeaders()
	}
	return report.String()
}

const (
	// periodsCommand asks another node for its periods of slow requests.
	periodsCommand = "LARDER.PERIODS"
	periodsTimeout = 500 * time.Millisecond
	maxPeriodBytes = 1 << 20
)

// servePeriods runs periodsCommand.
func (h *Host) servePeriods(w *resp.Writer) {
	n := h.Node
	running := n.RunningCommands() // first, so that a command that ends now is in one of the lists
	periods := n.Waits().Periods(process.Uptime())
	for _, c := range running {
		periods = append(periods, c.Period())
	}
	encoded, err := json.Marshal(periods)
	if err != nil {
		w.Error("ERR " + err.Error())
		return
	}
	w.Bulk(encoded)
}

// periodsOfLeaders asks the other nodes that lead a shard, concurrently.
func (h *Host) periodsOfLeaders() []waits.LeaderPeriods {
	ctx, cancel := context.WithTimeout(h.Forwarding.uplinks.Context(), periodsTimeout)
	defer cancel()
	m := h.Topology.Map()
	leaders := slices.DeleteFunc(slices.Clone(m.Nodes), func(n membership.ClusterNode) bool {
		leads := slices.ContainsFunc(m.Shards, func(sh membership.ClusterShard) bool { return sh.Led && sh.Leader == n.ID })
		return !leads || n.ID == h.Forwarding.self
	})
	results := make([]waits.LeaderPeriods, len(leaders))
	var calls sync.WaitGroup
	for i, n := range leaders {
		results[i].Addr = net.JoinHostPort(n.Host, strconv.Itoa(cmp.Or(n.Port, n.TLSPort)))
		calls.Go(func() { results[i].Periods, results[i].Err = h.fetchPeriods(ctx, n.ID) })
	}
	calls.Wait()
	return results
}

func (h *Host) fetchPeriods(ctx context.Context, nodeID string) (periods []waits.Period, err error) {
	conn, err := h.Forwarding.Dial(ctx, nodeID)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() }) // the caller cancels ctx in any case
	if _, err := conn.Write(replyio.AppendCommand(nil, periodsCommand)); err != nil {
		return nil, err
	}
	in := bufio.NewReader(conn)
	kind, header, err := replyio.ReadHeader(in, 0)
	if err != nil {
		return nil, errors.New("it has not answered")
	}
	size, err := strconv.Atoi(string(header))
	if kind != '$' || err != nil || size < 0 || size > maxPeriodBytes {
		return nil, replyio.ErrMalformed
	}
	body, err := replyio.ReadBulk(in, size)
	if err == nil {
		err = json.Unmarshal(body, &periods)
	}
	return periods, err
}
