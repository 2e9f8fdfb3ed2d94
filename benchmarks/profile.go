package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/internal/test/workloads"
)

// profile records a CPU profile of each node under each tuned workload of the peers benchmark, with -peers-nodes nodes.
// scripts/profile.sh merges them into the profile of release builds.
func (b *bench) profile() error {
	if err := os.MkdirAll(b.profileDir, 0o755); err != nil {
		return err
	}
	return b.profileWorkloads(b.peerOptions.nodes, 2*time.Second)
}

// profileWorkloads profiles a new deployment. The admin port accepts only whole seconds as the duration.
func (b *bench) profileWorkloads(nodes int, duration time.Duration) error {
	o := b.peerOptions
	larder := contender{name: "Larder", program: b.larder, isLarder: true}
	d, err := b.deploy(larder, nodes, nil, "--appendfsync", o.appendfsync(), "--admin-trust-loopback", "yes")
	defer d.destroy()
	if err != nil {
		return err
	}
	for _, w := range o.workloads() {
		if w.Group != workloads.Tuned && w.Group != workloads.Ordinary {
			continue
		}
		fmt.Fprintf(os.Stderr, "%s; nodes: %d\n", w.Name, nodes)
		if err := b.profileWorkload(d, w, duration); err != nil {
			return fmt.Errorf("%s: %w", w.Name, err)
		}
	}
	return nil
}

// nonWordPattern matches the parts of a workload's name that are awkward in a file name.
var nonWordPattern = regexp.MustCompile(`\W+`)

func (b *bench) profileWorkload(d *deployment, w workloads.Workload, duration time.Duration) error {
	l, err := b.prepareLoad(d, w)
	if err != nil {
		return err
	}
	defer l.conns.close()
	errs := make([]error, len(d.nodes))
	var group sync.WaitGroup
	for i, s := range d.nodes {
		name := fmt.Sprintf("%s-%d-of-%d.pprof", nonWordPattern.ReplaceAllString(w.Name, "-"), i+1, len(d.nodes))
		group.Go(func() { errs[i] = b.saveProfile(s, duration, filepath.Join(b.profileDir, name)) })
	}
	_, err = l.run(b.ctx, duration)
	group.Wait()
	return errors.Join(append(errs, err)...)
}

// saveProfile writes a node's CPU profile of the coming seconds to a file.
func (b *bench) saveProfile(s *server, duration time.Duration, file string) error {
	port := s.args[slices.Index(s.args, "--admin-port")+1]
	url := fmt.Sprintf("http://127.0.0.1:%s/debug/pprof/profile?seconds=%.0f", port, duration.Seconds())
	request, err := http.NewRequestWithContext(b.ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", url, response.Status, body)
	}
	return os.WriteFile(file, body, 0o644)
}
