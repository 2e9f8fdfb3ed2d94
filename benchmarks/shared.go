package main

import (
	"bytes"
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The shared benchmark runs an application that sends all its requests over one connection, in the network of the zones benchmark.
// It is in a follower's zone, and uses that follower, or Valkey's primary. Every round starts each server afresh, and alone.

//go:embed shared.js
var sharedScript string

const (
	sharedConcurrency = 64
	sharedWarmUp      = 200 * time.Millisecond
	// sharedDepth is the number of requests in a pipeline whose round trips are counted.
	sharedDepth = 20
	// sharedSamples is how often such a pipeline is timed in a round.
	sharedSamples = 3
)

// sharedWorkloads describes the workloads of sharedScript. minRatio is the target for Larder's rate over Valkey's.
var sharedWorkloads = []struct {
	name, title string
	minRatio    float64
}{
	{"cache", "GET, and 5 % SET", 0.5},
	{"session", "HGETALL and EXPIRE of a session", 0.5},
	{"leaderboard", "ZINCRBY, and the top ten", 0.5},
	{"timeline", "LRANGE 0 9, and 20 % pushes", 0.5},
	{"mix", "a mix of those four", 0.6},
	{"chat", "MULTI, XADD, PUBLISH, EXEC", 0.5},
}

// sharedRequests alternate with SETs in the pipelines whose round trips are counted. They use the keys of sharedScript.
var sharedRequests = []string{
	"GET page:1",
	"INCR views",
	"HGETALL session:1",
	"LRANGE timeline:1 0 9",
	"XREVRANGE room:1 + - COUNT 10",
	"DUMP page:1",
	"WAIT 1 1000",
	"MULTI, INCR views, PUBLISH news new, EXEC",
}

// maxSharedRoundTrips is the target for each of sharedRequests.
const maxSharedRoundTrips = 3

// sharedOptions are the flags of the shared benchmark.
type sharedOptions struct {
	nodeModules, baseline string
	duration              time.Duration
}

func (o *sharedOptions) register() {
	flag.StringVar(&o.nodeModules, "shared-node", cmp.Or(os.Getenv("LARDER_IOREDIS"), "bin/node"), "shared: directory with the node_modules that contain ioredis")
	flag.StringVar(&o.baseline, "shared-baseline", "", "shared: another Larder binary to compare with, such as the last release")
	flag.DurationVar(&o.duration, "shared-duration", 0, "shared: length of each measurement; default 1.2s, or 500ms with -quick")
}

// complete fills in the defaults and validates the options.
func (o *sharedOptions) complete(quick bool) error {
	if quick {
		o.duration = cmp.Or(o.duration, 500*time.Millisecond)
	}
	if o.duration = cmp.Or(o.duration, 1200*time.Millisecond); o.duration < time.Millisecond {
		return errors.New("-shared-duration must be at least 1ms")
	}
	return nil
}

// shared runs the shared benchmark.
func (b *bench) shared() (err error) {
	o := &b.sharedOptions
	if _, err := os.Stat(filepath.Join(o.nodeModules, "node_modules", "ioredis")); err != nil {
		return fmt.Errorf("ioredis is missing; make tools installs it, or name its directory with -shared-node: %w", err)
	}
	r := &zonesRun{bench: b, baseline: o.baseline}
	if r.valkey, err = b.findValkey(); err != nil {
		return fmt.Errorf("set -valkey: %w", err)
	}
	defer r.network.close()
	if err := r.network.start(); err != nil {
		return err
	}
	servers := []string{zoneValkey, zoneDefault}
	if o.baseline != "" {
		servers = append(servers, zoneBaseline)
	}
	b.report.Shared = sharedReport{}
	for round := range b.rounds {
		for turn := range servers {
			name := servers[(round+turn)%len(servers)]
			if err := r.measureShared(name); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return nil
}

// measureShared starts a deployment, and runs one round.
func (r *zonesRun) measureShared(name string) error {
	d := &zoneDeployment{zonesRun: r, name: name}
	defer d.destroy()
	if err := r.network.setRoundTrip(zoneRoundTrip); err != nil {
		return err
	}
	if err := d.start(false); err != nil {
		return err
	}
	if err := d.runSharedWorkloads(); err != nil {
		return err
	}
	if err := r.network.setRoundTrip(distantRoundTrip); err != nil {
		return err
	}
	return d.countSharedRoundTrips()
}

func (d *zoneDeployment) runSharedWorkloads() error {
	o, home := &d.sharedOptions, d.follower()
	args := []string{"-e", sharedScript, d.nodeFor(home).zone.ip(), d.clientPort(), strconv.Itoa(sharedConcurrency),
		fmt.Sprint(sharedWarmUp.Milliseconds()), fmt.Sprint(o.duration.Milliseconds())}
	for _, w := range sharedWorkloads {
		args = append(args, w.name)
	}
	ctx, cancel := context.WithTimeout(d.ctx, time.Duration(1+len(sharedWorkloads))*(sharedWarmUp+o.duration)+clusterTimeout)
	defer cancel()
	var output bytes.Buffer
	cmd := exec.CommandContext(ctx, "node", args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = o.nodeModules, &output, os.Stderr
	killOnParentExit(cmd)
	err := home.zone.within(cmd.Start)
	if err == nil {
		err = cmd.Wait()
	}
	var results map[string]zoneSample
	if err == nil {
		err = json.Unmarshal(output.Bytes(), &results)
	}
	if err != nil {
		return fmt.Errorf("the application: %w", err)
	}
	for _, w := range sharedWorkloads {
		fmt.Fprintf(os.Stderr, "%s, %s: %s requests/s\n", w.name, d.name, number(results[w.name][sharedRate]))
		zonesReport(d.report.Shared).add(w.name, d.name, results[w.name])
	}
	return nil
}

// countSharedRoundTrips times the pipelines of sharedRequests, from a follower's zone and from the leader's.
func (d *zoneDeployment) countSharedRoundTrips() error {
	for _, request := range sharedRequests {
		commands := pipelineOf(append([]string{"SET written value"}, strings.Split(request, ", ")...)...)
		step, sample := zoneStep{pipelines: commands.times(sharedDepth)}, zoneSample{}
		for metric, home := range map[string]*zoneNode{sharedFromFollower: d.follower(), sharedFromLeader: d.leader} {
			conn, err := d.dial(home, d.nodeFor(home))
			if err != nil {
				return err
			}
			times := make([]time.Duration, sharedSamples)
			for i := 0; i < len(times) && err == nil; i++ {
				times[i], err = step.measure(conn, nil)
			}
			if err := errors.Join(err, conn.Close()); err != nil {
				return fmt.Errorf("%s: %w", request, err)
			}
			slices.Sort(times)
			sample[metric] = float64(times[sharedSamples/2]) / float64(distantRoundTrip)
		}
		zonesReport(d.report.Shared).add(request, d.name, sample)
	}
	return nil
}
