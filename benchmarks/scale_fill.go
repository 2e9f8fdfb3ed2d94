package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

const (
	fillSteps = 5
	// overwriteDivisor gives the part of the keys that are overwritten after the fill, so that the upper levels are in use.
	overwriteDivisor = 10
	// fillIdleTimeout limits the wait for the compactions that follow a fill.
	fillIdleTimeout = 10 * time.Minute
)

// filledDir returns the directory that has the data of a server after its fill.
func (s *scaleSession) filledDir(server string) string {
	o := &s.scaleOptions
	return filepath.Join(cmp.Or(o.keep, s.dir), fmt.Sprintf("%s-%dx%d", server, o.keys, o.valueSize))
}

// fillAll fills the servers that have no directory from an earlier run.
func (s *scaleSession) fillAll() error {
	var rows []*diskRow
	for _, e := range s.engines {
		if _, err := os.Stat(s.filledDir(e.name)); err == nil {
			s.report.note("The fill of %s is skipped: %s has its data.", e.name, s.filledDir(e.name))
			continue
		}
		for step := len(rows) + 1; step <= fillSteps+1; step++ {
			name := fmt.Sprintf("fill, up to %s keys, once", number(float64(s.scaleOptions.keys*step/fillSteps)))
			if step > fillSteps {
				name = "overwrites of a tenth of the keys, once"
			}
			rows = append(rows, s.Requests.addRow(name))
		}
		if err := s.fillServer(e, rows); err != nil {
			return fmt.Errorf("fill %s: %w", e.name, err)
		}
	}
	return nil
}

// fillServer fills a server in steps, overwrites some keys, kills it, and keeps its directory. Each step has a row.
func (s *scaleSession) fillServer(e diskEngine, rows []*diskRow) (err error) {
	d := &diskServer{bench: s.bench, name: e.name, set: s.scaleOptions.usualDataSet()}
	defer func() { err = errors.Join(err, d.close()) }()
	if err := d.start(e); err != nil {
		return err
	}
	for step, row := range rows {
		w := workload{keys: d.set.keys, valueSize: d.set.valueSize, writeShare: 1, expiring: true, scattered: true,
			connections: fillers, pipeline: min(max(loadBatchBytes/d.set.valueSize, 1), fillDepth), requests: d.set.keys / overwriteDivisor}
		if step < fillSteps {
			w.sequential, w.firstKey = true, d.set.keys*step/fillSteps
			w.requests = d.set.keys*(step+1)/fillSteps - w.firstKey
		}
		sample, err := d.measure(w)
		if err != nil {
			return err
		}
		row.add(e.name, sample)
	}
	if err := s.awaitAllIdleFor(fillIdleTimeout, d.server); err != nil {
		return err
	}
	d.server.kill()
	return moveDir(d.server.dir, s.filledDir(e.name))
}

// moveDir makes a directory appear whole under another path, which may be on another file system. It may leave the original.
func moveDir(from, to string) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil || os.Rename(from, to) == nil {
		return err
	}
	partial := to + ".partial"
	if err := errors.Join(os.RemoveAll(partial), os.CopyFS(partial, os.DirFS(from))); err != nil {
		return err
	}
	return os.Rename(partial, to)
}
