package waits

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/internal/plural"
)

// Report holds the facts of LATENCY DOCTOR.
type Report struct {
	Now     time.Time
	Stats   Stats
	Periods []Period      // the worst first
	Running []LongCommand // hold a shard now
	Leaders []LeaderPeriods

	Scheduling Histogram     // of the time for which runnable goroutines have waited for a CPU
	Throttled  time.Duration // for which a CPU limit has stopped the process

	// Private allows keys, scripts and clients in the text.
	Private bool
}

// LeaderPeriods are the periods of another node, which can explain this node's waits for it.
type LeaderPeriods struct {
	Addr    string
	Periods []Period
	Err     error // the node has not answered
}

const (
	maxShownPeriods = 10
	// maxLeaderSkew allows for the delay of another node's answer.
	maxLeaderSkew = 250 * time.Millisecond
)

var remedies = [Count]string{
	CPU:            "Requests waited for an event loop, a worker or a CPU. Check the machine's load and the CPU limit, slow down the busiest client, or add CPUs.",
	DiskRead:       "Requests waited for data that was not in memory. Raise maxmemory, or use a disk with faster reads.",
	LogSync:        "Writes waited until the log was on disk. Check for other writers on that disk and for a limit on its throughput, or use a faster one.",
	Quorum:         "The leader waited for its followers. larder cluster status shows failed nodes, slow disks and bad links.",
	Leader:         "Requests waited for another node that leads their shard, for an election, or for a migrating slot. Check the links and recent failovers with larder cluster status and the console.",
	WriteAdmission: "Writes were held back. Unless the cause is a pause, slow subscribers or a heavy connection's own share, background work could not keep up: slow down the busiest client, or add memory, disk bandwidth or shards.",
	OtherCommand:   "A shard applies one command at a time. Split large commands and long scripts, or move their database to another shard.",
	ClientOutput:   "The client did not read its replies. Make it read while it sends, request less at once, or raise maxmemory-clients.",
	Execution:      "The request's own commands took that long. Read and change large values in parts, and send shorter pipelines. SLOWLOG GET has the arguments.",
}

// NeedsLeader reports whether the cause of the period may be known only to a shard's leader.
func (p Period) NeedsLeader() bool {
	return p.Wait == Leader || p.Wait == OtherCommand && p.Command.Took == 0
}

// String returns the report as paragraphs, each with a heading and indented lines.
func (r *Report) String() string {
	t := reportText{Report: r}
	for _, c := range r.Running {
		t.line("Running now, for %s:\n  %s\n", formatDuration(c.Took), t.command(c.Command))
	}
	shown := t.writePeriods()
	if shown == 0 {
		t.line("No slow requests were recorded in the last day, or since LATENCY RESET.\n")
	} else {
		t.writeRemedies()
	}
	t.writeTotals()
	return t.text.String()
}

// reportText builds the text of a Report.
type reportText struct {
	*Report
	text  strings.Builder
	named []Wait // in the periods so far
}

func (t *reportText) line(format string, args ...any) { fmt.Fprintf(&t.text, format+"\n", args...) }

// finding returns a text that is equal for periods with the same cause.
func (p *Period) finding() string {
	switch {
	case p.Command.Took > 0:
		return p.Command.Name
	case p.Busiest.Commands > 0:
		return p.Busiest.Addr
	}
	return p.Wait.String()
}

// choosePeriods returns the indexes of the periods to show, in order. Each repetition of a cause ranks lower, so that the many periods of one
// bulk load do not hide a shorter stall.
func choosePeriods(periods []Period) (chosen []int) {
	seen := map[string]int{}
	const (
		repetitionPenalty = 2 // like a quarter of the time
		commandBonus      = 5 // for the first period of a long command, which is the most specific finding
	)
	ranks := make([]float64, len(periods))
	for i := range periods {
		finding := periods[i].finding()
		ranks[i] = periods[i].rank(0) - float64(repetitionPenalty*seen[finding])
		if seen[finding] == 0 && periods[i].Command.Took > 0 {
			ranks[i] += commandBonus
		}
		seen[finding]++
		chosen = append(chosen, i)
	}
	slices.SortStableFunc(chosen, func(a, b int) int { return cmp.Compare(ranks[b], ranks[a]) })
	chosen = chosen[:min(len(chosen), maxShownPeriods)]
	slices.Sort(chosen)
	return chosen
}

func (t *reportText) writePeriods() (shown int) {
	for _, i := range choosePeriods(t.Periods) {
		p := &t.Periods[i]
		shown++
		began := t.Now.Add(p.Began).UTC().Format(time.DateTime)
		t.line("%d. %s: %s of up to %s, at %s UTC for %s", shown, p.heading(), plural.Of(int64(p.Responses), "slow request"),
			formatDuration(p.Times.Total()), began, formatDuration(p.Ended-p.Began))
		t.writeDetails(p, "  ")
		explained := p.NeedsLeader() && t.writeLeaders(p)
		if p.Wait == Leader && !explained && !p.isThrottled() {
			t.advise(Leader)
		}
		t.line("")
	}
	return shown
}

// heading names the wait of a period.
func (p *Period) heading() string {
	if p.isThrottled() && p.Wait != CPU {
		return fmt.Sprintf("%s (measured as %s)", CPU, p.Wait)
	}
	return p.Wait.String()
}

// advise adds the remedy for a wait to the report.
func (t *reportText) advise(w Wait) {
	if !slices.Contains(t.named, w) {
		t.named = append(t.named, w)
	}
}

func (t *reportText) writeDetails(p *Period, indent string) {
	if p.Wait != Leader && (!p.isThrottled() || p.hasLongCommand()) {
		t.advise(p.Wait)
	}
	var seconds Seconds
	seconds.add(&p.Times)
	t.line("%sSlowest: %s (%s)", indent, t.command(p.Example), formatShares(&seconds))
	if p.mayBeThrottled() {
		t.advise(CPU)
		t.line("%sCPU limit: stopped the process for up to %s out of %s", indent, formatDuration(p.Throttling.Stopped), formatDuration(p.Throttling.Of))
	}
	if p.Wait == WriteAdmission && p.Cause != "" {
		t.line("%sHeld for: %s", indent, p.Cause)
	}
	if c := &p.Command; p.hasLongCommand() {
		t.line("%sLong command: %s ran for %s", indent, t.command(c.Command), formatDuration(c.Took))
	}
	if c := &p.Busiest; c.Commands > 0 {
		t.line("%sBusiest client: %s sent %s with %.1f MB, %.0f%% of the load", indent, t.client(c.Client), plural.Of(c.Commands, "command"), float64(c.Bytes)/1e6, 100*p.Share)
	}
	if active := p.Tasks.Names(); len(active) > 0 {
		t.line("%sBackground work: %s", indent, strings.Join(active, ", "))
	}
}

// writeLeaders adds the periods of other nodes that coincide with p, and are slow enough to explain it. It reports whether
// there are any.
func (t *reportText) writeLeaders(p *Period) (explained bool) {
	during := span{p.Began - maxLeaderSkew, p.Ended + maxLeaderSkew}
	for _, leader := range t.Leaders {
		if leader.Err != nil {
			t.line("  On %s: unknown (%v)", leader.Addr, leader.Err)
		}
		var shown [Count]bool
		for i := range leader.Periods {
			q := &leader.Periods[i]
			if q.Wait >= Count || q.Wait == Leader || shown[q.Wait] { // a later release may have more waits
				continue
			}
			if during.overlap(span{q.Began, q.Ended}) > 0 && q.Times.Total() >= p.Times.Total()/3 {
				shown[q.Wait], explained = true, true
				t.line("  On %s: %s, up to %s", leader.Addr, q.heading(), formatDuration(q.Times.Total()))
				t.writeDetails(q, "    ")
			}
		}
	}
	return explained
}

func (t *reportText) writeRemedies() {
	t.line("Remedies")
	for _, w := range t.named {
		t.line("  %s: %s", w, remedies[w])
	}
	if !t.Private {
		t.line("  Keys and clients are shown only by LATENCY DOCTOR, to users who may run SLOWLOG GET.")
	}
	t.line("")
}

func (t *reportText) writeTotals() {
	t.line("Totals")
	t.writePercentiles("read", &t.Stats.Responses[Read])
	t.writePercentiles("write", &t.Stats.Responses[Write])
	t.writePercentiles("bulk write", &t.Stats.Bulk)
	if shares := formatShares(&t.Stats.Waited); shares != "" {
		t.line("  Time of this node's clients: %s", shares)
	}
	if shares := formatShares(&t.Stats.Forwarded); shares != "" {
		t.line("  Time of forwarded clients: %s", shares)
	}
	t.line("  Scheduling latency: p99 %s", formatDuration(t.Scheduling.Percentile(99)))
	if t.Throttled > 0 {
		t.line("  Throttled by the CPU limit: %s", formatDuration(t.Throttled))
	}
}

func (t *reportText) writePercentiles(kind string, h *Histogram) {
	if n := h.Count(); n > 0 {
		t.line("  Response time of %s: p50 %s, p99 %s", plural.Of(int64(n), kind), formatDuration(h.Percentile(50)), formatDuration(h.Percentile(99)))
	}
}

// command describes a command. It quotes all text that a client has chosen.
func (t *reportText) command(c Command) string {
	text := c.Name
	if !t.Private {
		return text
	}
	if c.Script != "" {
		text += fmt.Sprintf(" of %+q", c.Script)
	}
	if c.Key != nil {
		text += fmt.Sprintf(" on %+q", c.Key)
	}
	if c.DB != 0 {
		text += fmt.Sprintf(" in database %d", c.DB)
	}
	if c.Client.Addr != "" {
		text += " from " + t.client(c.Client)
	}
	return text
}

func (t *reportText) client(c Client) string {
	switch {
	case !t.Private:
		return "one client"
	case c.Name == "":
		return c.Addr
	}
	return fmt.Sprintf("%s %+q", c.Addr, c.Name)
}

// formatShares lists the waits that have at least a twentieth of the time, the longest first.
func formatShares(s *Seconds) string {
	var total float64
	var order []Wait
	for w := range Count {
		total += s[w]
		order = append(order, w)
	}
	slices.SortStableFunc(order, func(a, b Wait) int { return cmp.Compare(s[b], s[a]) })
	var parts []string
	for _, w := range order {
		if s[w] > total/20 {
			parts = append(parts, fmt.Sprintf("%s %.0f%%", w, 100*s[w]/total))
		}
	}
	return strings.Join(parts, ", ")
}

func formatDuration(d time.Duration) string {
	switch {
	case d < 10*time.Millisecond:
		return fmt.Sprintf("%.2f ms", 1000*d.Seconds())
	case d < 2*time.Second:
		return fmt.Sprintf("%d ms", d.Milliseconds())
	}
	return fmt.Sprintf("%.1f s", d.Seconds())
}
