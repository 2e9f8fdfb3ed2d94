package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"sync/atomic"
	"time"
)

// The application of the beside benchmark sends requests on a fixed schedule, and counts their latency from the scheduled time.
// It is a process of its own with real-time priority, so that it behaves like clients on another machine.

const (
	// applicationVariable makes the program run as the application. Its value is an applicationConfig in JSON.
	applicationVariable = "LARDER_BENCHMARK_APPLICATION"

	applicationConns   = 75
	applicationHotKeys = 1000
	applicationWarmUp  = time.Second
)

type requestKind int

const (
	hotGet requestKind = iota
	anyGet
	anySet
	requestKinds
)

// applicationMix assigns kinds to connections. Each sends only one kind, so no read waits behind a write or a cold read.
var applicationMix = [...]requestKind{hotGet, anyGet, hotGet, anySet, hotGet}

type applicationConfig struct {
	Ports       []int // on the loopback interface
	Rate        int   // requests per second
	Keys        int
	Certificate string // the file of the servers' authority, or "" without TLS
}

// latencySummary is in milliseconds.
type latencySummary struct {
	P50 float64 `json:"p50"`
	P99 float64 `json:"p99"`
	Max float64 `json:"max"`
}

func (h *histogram) summary() latencySummary {
	return latencySummary{h.percentile(50), h.percentile(99), h.percentile(100)}
}

type applicationResult struct {
	HotGet latencySummary `json:"hot_get"`
	AnyGet latencySummary `json:"any_get"`
	Set    latencySummary `json:"set"`
	// Late is the time from the schedule until a request was sent. The latencies include it.
	Late       latencySummary `json:"late"`
	Failed     int            `json:"failed"`
	FirstError string         `json:"first_error,omitempty"`
}

// startApplication returns once the application records its requests. The caller must call stop.
func (r *besideRun) startApplication() (stop func() (applicationResult, error), err error) {
	config := applicationConfig{Ports: r.ports, Rate: r.rate, Keys: r.keys}
	if r.tls {
		config.Certificate = r.certificateFile()
	}
	encoded, errConfig := json.Marshal(config)
	self, errSelf := os.Executable()
	args := append(slices.Clone(r.launcher), self)
	cmd := exec.CommandContext(r.ctx, args[0], args[1:]...)
	cmd.Env, cmd.Stderr = append(os.Environ(), applicationVariable+"="+string(encoded)), os.Stderr
	killOnParentExit(cmd)
	input, errInput := cmd.StdinPipe()
	output, errOutput := cmd.StdoutPipe()
	if err := errors.Join(errConfig, errSelf, errInput, errOutput); err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	if _, err := io.ReadFull(output, make([]byte, 1)); err != nil {
		return nil, fmt.Errorf("start the application: %w", errors.Join(err, cmd.Wait()))
	}
	return func() (result applicationResult, err error) {
		err = errors.Join(input.Close(), json.NewDecoder(output).Decode(&result), cmd.Wait())
		return result, err
	}, nil
}

// runApplication is the main function of the application. It prints a newline after its warm-up, and the result at the end of its input.
func runApplication(encodedConfig string) error {
	a := application{generator: generator{ctx: context.Background()}}
	if err := json.Unmarshal([]byte(encodedConfig), &a.applicationConfig); err != nil {
		return err
	}
	defer a.close()
	if err := a.open(); err != nil {
		return err
	}
	if _, err := a.record(lasting(applicationWarmUp)); err != nil {
		return err
	}
	var stopped atomic.Bool
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // an error ends the input too
		stopped.Store(true)
	}()
	fmt.Println()
	result, err := a.record(func(time.Duration) bool { return stopped.Load() })
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(result)
}

type application struct {
	applicationConfig
	generator
	kinds map[*loadConn]requestKind
}

func (a *application) open() error {
	if a.Certificate != "" {
		pem, err := os.ReadFile(a.Certificate)
		if err != nil {
			return err
		}
		a.trust = &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "127.0.0.1"}
		a.trust.RootCAs.AppendCertsFromPEM(pem)
	}
	a.kinds = map[*loadConn]requestKind{}
	for i := range applicationConns {
		if err := a.addConn(a.Ports[i%len(a.Ports)]); err != nil {
			return err
		}
		a.kinds[a.conns[i]] = applicationMix[i%len(applicationMix)]
	}
	return nil
}

// record sends requests until finished returns true.
func (a *application) record(finished func(elapsed time.Duration) bool) (applicationResult, error) {
	var (
		latencies [requestKinds]histogram
		late      histogram
		begun     time.Time
		hotReads  int
	)
	rng := rand.New(rand.NewPCG(rand.Uint64(), 0)) // the keys of earlier events would be in memory
	get, set := newTemplate("GET key:#", 0, rng), newTemplate("SET key:# VALUE", besideValueSize, rng)
	load := phase{rate: float64(a.Rate), finished: finished}
	load.next = func(c *loadConn, due time.Time) {
		if begun.IsZero() {
			begun = due
		}
		late.add(time.Since(due))
		command, key := get, applicationHotKeys+rng.IntN(a.Keys-applicationHotKeys)
		switch a.kinds[c] {
		case hotGet:
			key = hotReads % min(applicationHotKeys, a.Rate/2) // in turn, so that the warm-up loads all
			hotReads++
		case anySet:
			command = set
		}
		c.out = command.appendRequest(c.out, rng, func() int { return key })
		c.expect(command == set, key)
	}
	load.answered = func(r sentRequest, _ replyStatus) { latencies[r.kind()].add(time.Since(begun) - r.scheduled) }
	r, err := a.run(load)
	if err != nil {
		return applicationResult{}, err
	}
	return applicationResult{latencies[hotGet].summary(), latencies[anyGet].summary(), latencies[anySet].summary(), late.summary(), r.failed, r.firstError}, nil
}

func (r sentRequest) kind() requestKind {
	switch {
	case r.write:
		return anySet
	case r.key < applicationHotKeys:
		return hotGet
	}
	return anyGet
}
