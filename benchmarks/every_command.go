package main

import (
	"bufio"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The commands benchmark measures the CPU time of every command on one node with its data in memory, beside Valkey. One connection
// sends pipelines of commandPipeline steps. The servers take turns in short bursts, and a result is the median of their rounds.

// commandSizes are the numbers of elements in the data. The first and the last give a row's small and large result, and the last two
// its growth.
var commandSizes = [...]int{10, 1000, 10_000}

const (
	commandPipeline = 16
	// commandBurst is the length of a burst on the slower server, unless maxBurstSteps take less.
	commandBurst  = 10 * time.Millisecond
	maxBurstSteps = 1000 // the table's data has room for that many
	// commandRounds is enough for the median to omit the bursts that a garbage collection or another process has disturbed.
	commandRounds = 9
	// The kernel adds to the CPU time of a thread when that stops running, or at a tick.
	settleTime = 300 * time.Microsecond

	maxCostRatio = 3
	// maxExtraGrowth limits the growth of a cost at ten times the size, over that of Valkey's cost or the expected one. It leaves
	// room for CPU caches and for noise, and is far below the 10 of a wrong complexity.
	maxExtraGrowth = 3
)

// commandOptions are the flags of the commands benchmark.
type commandOptions struct{ match string }

func (o *commandOptions) register() {
	flag.StringVar(&o.match, "commands-match", "", "commands: run only the rows that send this command, such as GET or XINFO STREAM; separate several by |")
}

// selects reports whether a row runs.
func (o *commandOptions) selects(r *commandRow) bool {
	return o.match == "" || slices.ContainsFunc(strings.Split(strings.ToUpper(o.match), "|"), r.step.sends)
}

// commandResult has the CPU time of a row's step in microseconds, by the index in commandSizes. It is 0 where it was not measured.
type commandResult struct {
	Name   string                     `json:"name"`
	Larder [len(commandSizes)]float64 `json:"larder"`
	Valkey [len(commandSizes)]float64 `json:"valkey"`

	isLinear bool
}

// ratio returns Larder's cost over Valkey's, or 0.
func (r *commandResult) ratio(size int) float64 {
	if r.Valkey[size] == 0 {
		return 0
	}
	return r.Larder[size] / r.Valkey[size]
}

// extraGrowth returns by how much more than expected the cost grows between the last two sizes, or 0. A cost that stays below
// Valkey's may grow.
func (r *commandResult) extraGrowth() float64 {
	switch {
	case r.Larder[2] == 0:
		return 0
	case r.Valkey[2] != 0:
		return r.ratio(2) / max(r.ratio(1), 1)
	case r.isLinear:
		return r.Larder[2] / r.Larder[1] / 10
	}
	return r.Larder[2] / r.Larder[1]
}

// missesTarget reports whether the result of a size is too high.
func (r *commandResult) missesTarget(size int) bool {
	return size != 1 && r.ratio(size) > maxCostRatio || size == 2 && r.extraGrowth() > maxExtraGrowth
}

type commandReport []*commandResult

// print writes all results, the dearest first, and a summary.
func (report commandReport) print(w io.Writer) {
	worst := func(r *commandResult) float64 { return max(r.ratio(0), r.ratio(2)) }
	cell := func(f float64) string {
		if f == 0 {
			return ""
		}
		return number(f)
	}
	fmt.Fprint(w, "| step | small, µs | over Valkey's | large, µs | over Valkey's | growth over the expected | |\n|---|---|---|---|---|---|---|\n")
	var compared, withinTwo, withinLimit, growing int
	for _, r := range slices.SortedStableFunc(slices.Values(report), func(a, b *commandResult) int { return cmp.Compare(worst(b), worst(a)) }) {
		fmt.Fprintf(w, "| `%.90s` | %s | %s | %s | %s | %s | %s |\n", r.Name, cell(r.Larder[0]), cell(r.ratio(0)), cell(r.Larder[2]), cell(r.ratio(2)),
			cell(r.extraGrowth()), verdict(!r.missesTarget(0) && !r.missesTarget(2)))
		for _, ratio := range []float64{r.ratio(0), r.ratio(2)} {
			if ratio > 0 {
				compared++
			}
			if ratio > 0 && ratio <= 2 {
				withinTwo++
			}
			if ratio > 0 && ratio <= maxCostRatio {
				withinLimit++
			}
		}
		if r.extraGrowth() > maxExtraGrowth {
			growing++
		}
	}
	percent := func(n int) float64 { return 100 * float64(n) / float64(max(compared, 1)) }
	fmt.Fprintf(w, "\nOf %d results beside Valkey, %.1f %% are within %d times its CPU time, and %.1f %% within twice. Of %d steps, %d grow too fast.\n",
		compared, percent(withinLimit), maxCostRatio, percent(withinTwo), len(report), growing)
}

// everyCommand runs the commands benchmark. A row that fails does not stop the others.
func (b *bench) everyCommand() error {
	table, err := parseCommandTable(commandRowsText)
	if err != nil {
		return err
	}
	contenders, err := b.contenders(&b.peerOptions)
	if err != nil {
		return err
	}
	return errors.Join(b.measureSections(table, contenders[:2], false), b.measureSections(table, contenders[:2], true))
}

// measureSections runs the sections of one mode on new servers.
func (b *bench) measureSections(table *commandTable, contenders []contender, cluster bool) (err error) {
	var servers []*server
	for _, c := range contenders {
		s, err := b.startForCommands(c, cluster)
		defer s.destroy()
		if err != nil {
			return err
		}
		servers = append(servers, s)
	}
	for _, section := range table.sections {
		rows := slices.DeleteFunc(slices.Clone(section.rows), func(r *commandRow) bool { return !b.commandOptions.selects(r) })
		if section.cluster != cluster || len(rows) == 0 {
			continue
		}
		results := make([]*commandResult, len(rows))
		for i, r := range rows {
			results[i] = &commandResult{Name: r.name, isLinear: r.isLinear}
		}
		for size := range commandSizes {
			if size == 0 || slices.ContainsFunc(rows, func(r *commandRow) bool { return r.isSized }) {
				err = errors.Join(err, b.measureSection(servers, section, rows, results, size))
			}
		}
		b.report.Commands = append(b.report.Commands, results...)
		fmt.Fprintf(os.Stderr, "%d rows\n", len(b.report.Commands))
	}
	return err
}

func (b *bench) startForCommands(c contender, cluster bool) (*server, error) {
	args := []string{c.program, "--appendonly", "yes", "--save", "", "--auto-aof-rewrite-percentage", "0"}
	if c.isLarder { // polling would count as CPU time
		args = []string{c.program, "server", "--busy-poll", "0", "--maxmemory", "2gb"}
	}
	args = append(args, "--appendfsync", "everysec")
	if !cluster {
		return b.start(c.name, args)
	}
	ports, err := nonEphemeralPorts(1)
	if err != nil {
		return nil, err
	}
	args = append(args, "--cluster-enabled", "yes")
	if !c.isLarder {
		args = append(args, "--cluster-port", strconv.Itoa(ports[0]))
	}
	s, err := b.start(c.name, args)
	if err == nil && !c.isLarder {
		err = s.probe("CLUSTER ADDSLOTSRANGE 0 16383\r\n", "+OK")
	}
	if err != nil {
		return s, err
	}
	return s, s.await(b.ctx, "SET ready 1\r\n", "+OK")
}

// measureSection loads a section's data at one size, and adds the results of its rows.
func (b *bench) measureSection(servers []*server, section *commandSection, rows []*commandRow, results []*commandResult, size int) (err error) {
	if section.larderOnly {
		servers = servers[:1]
	}
	var clients []*commandClient
	for _, s := range servers {
		count := 1
		if section.idleClients {
			count += commandSizes[size] / 10
		}
		conns, err := b.connect(s, count)
		defer conns.close()
		if err != nil {
			return err
		}
		c := &commandClient{server: s, conn: conns.list[count-1], values: placeholders{size: commandSizes[size]}}
		c.conn.in = bufio.NewReaderSize(c.conn, 256<<10)
		if err := c.load(section.setup); err != nil {
			return fmt.Errorf("%s: %.60v: %w", s.name, section.setup, err)
		}
		clients = append(clients, c)
	}
	err = awaitIdle(servers...)
	for i, r := range rows {
		if size > 0 && !r.isSized {
			continue
		}
		if rowErr := measureRow(clients, r, results[i], size); rowErr != nil {
			err = errors.Join(err, fmt.Errorf("%s, size %d: %w", r.name, commandSizes[size], rowErr))
		}
	}
	return err
}

// measureRow sets the result of a row for one size.
func measureRow(clients []*commandClient, r *commandRow, result *commandResult, size int) error {
	if r.larderOnly {
		clients = clients[:1]
	}
	steps, err := chooseSteps(clients, r)
	if err != nil {
		return err
	}
	var samples [2][]float64
	for range commandRounds {
		for i, c := range clients {
			micros, err := c.measure(r, steps)
			if err != nil {
				return err
			}
			samples[i] = append(samples[i], micros)
		}
	}
	result.Larder[size] = median(samples[0])
	if len(clients) > 1 {
		result.Valkey[size] = median(samples[1])
	}
	return nil
}

// chooseSteps warms the servers up, and returns the number of steps that take the slower one about commandBurst.
func chooseSteps(clients []*commandClient, r *commandRow) (steps int, err error) {
	for _, trial := range []int{1, 2, commandPipeline, 4 * commandPipeline} {
		if trial > max(steps, 2) {
			break
		}
		var slowest time.Duration
		for _, c := range clients {
			begun := time.Now()
			if err := errors.Join(c.run(r.prepare, trial), c.run(r.step, trial)); err != nil {
				return 0, err
			}
			slowest = max(slowest, time.Since(begun))
		}
		steps = int(commandBurst * time.Duration(trial) / slowest)
	}
	return min(max(steps, 2), maxBurstSteps), nil
}

// commandClient sends the rows of a section to one server.
type commandClient struct {
	server *server
	conn   *respConn
	values placeholders
}

// load replaces the server's data.
func (c *commandClient) load(setup commandSequence) error {
	requests := c.values.encode(nil, append(commandSequence{{"FLUSHALL", "SYNC"}, {"FUNCTION", "FLUSH"}}, setup...))
	last := len(requests) - 1
	if err := c.exchange(requests[:last], 1000); err != nil {
		return err
	}
	reply, err := c.conn.roundTrip(requests[last])
	c.values.captured, _ = reply.(string)
	return err
}

// measure runs a burst, and returns the server's CPU time per step in microseconds.
func (c *commandClient) measure(r *commandRow, steps int) (float64, error) {
	if r.prepare != nil {
		if err := c.run(r.prepare, steps); err != nil {
			return 0, err
		}
		time.Sleep(settleTime)
	}
	requests := c.encode(r.step, steps)
	before, errBefore := processCPUTime(c.server.cmd.Process.Pid)
	err := c.exchange(requests, len(requests)/steps*commandPipeline)
	time.Sleep(settleTime)
	after, errAfter := processCPUTime(c.server.cmd.Process.Pid)
	return float64(after-before) / float64(time.Microsecond) / float64(steps), errors.Join(errBefore, err, errAfter)
}

func (c *commandClient) run(sequence commandSequence, steps int) error {
	return c.exchange(c.encode(sequence, steps), 16*commandPipeline)
}

func (c *commandClient) encode(sequence commandSequence, steps int) (requests [][]byte) {
	random := rand.New(rand.NewPCG(uint64(c.values.unique), 0))
	for i := range steps {
		c.values.advance(i+1, random)
		requests = c.values.encode(requests, sequence)
	}
	return requests
}

// exchange sends requests in pipelines of the given depth. It returns the first error, after it has read the pipeline's other replies.
func (c *commandClient) exchange(requests [][]byte, depth int) error {
	for pipeline := range slices.Chunk(requests, depth) {
		if _, err := c.conn.Write(slices.Concat(pipeline...)); err != nil {
			return err
		}
		var first error
		for range pipeline {
			first = cmp.Or(first, skipReply(c.conn.in))
		}
		if first != nil {
			return fmt.Errorf("%s: %w", c.server.name, first)
		}
	}
	return nil
}
