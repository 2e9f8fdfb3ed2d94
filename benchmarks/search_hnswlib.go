package main

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/internal/test/vectors"
)

//go:embed search_hnswlib.py
var hnswlibScript string

const (
	hnswlibM     = 16
	maxHnswlibEF = 640

	// Larger sets are indexed with half the ef_construction, to limit the build time.
	hnswlibEFConstruction = 200
	hnswlibLargeSet       = 500_000
)

// hnswlib is a Python process that holds an index of a data set.
type hnswlib struct {
	cmd     *exec.Cmd
	input   io.Writer
	output  *json.Decoder
	truth   [][]int
	recalls map[int]float64 // by ef
}

// A baseline is hnswlib with one value of ef.
type baseline struct {
	name        string
	goal        target // for Larder's rate over the baseline's
	measureRate func() (float64, error)
}

// hnswlibBaselines starts hnswlib and tunes it twice: to Larder's recall, and to the target recall. If hnswlib is not installed, there are
// no baselines. The caller calls stop unless there is an error.
func (r *vectorRun) hnswlibBaselines(launcher []string, larderRecall float64) (baselines []baseline, stop func(), err error) {
	python := r.searchOptions.python
	if python == "none" {
		return nil, func() {}, nil
	}
	if err := exec.CommandContext(r.ctx, python, "-c", "import hnswlib, numpy").Run(); err != nil {
		r.report.note("hnswlib is skipped: %s cannot import it (%v). Install hnswlib and numpy, or set -search-python.", python, err)
		return nil, func() {}, nil
	}
	h, err := r.startHnswlib(launcher)
	if err != nil {
		return nil, nil, err
	}
	for _, tuning := range []struct {
		name   string
		recall float64
		goal   target
	}{
		{"Larder's recall", larderRecall, target{AtLeast: minHnswlibRatio}},
		{fmt.Sprint("recall ", minRecall), minRecall, target{}},
	} {
		ef, err := smallestEF(tuning.recall, h.recall)
		if err != nil {
			h.stop()
			return nil, nil, err
		}
		name := fmt.Sprintf("hnswlib at %s (ef %d)", tuning.name, ef)
		if h.recalls[ef] < tuning.recall {
			name = fmt.Sprintf("hnswlib below %s (ef %d, the highest tried)", tuning.name, ef)
		}
		r.table.addRecall(name, h.recalls[ef], target{})
		baselines = append(baselines, baseline{name, tuning.goal, func() (float64, error) {
			rate, _, err := h.query(ef, r.searchOptions.duration)
			return rate, err
		}})
	}
	return baselines, h.stop, nil
}

// startHnswlib starts the script, which builds the index unless the cache directory has it.
func (r *vectorRun) startHnswlib(launcher []string) (*hnswlib, error) {
	efConstruction := hnswlibEFConstruction
	if r.set.Len() >= hnswlibLargeSet {
		efConstruction /= 2
	}
	indexPath := filepath.Join(r.searchOptions.cacheDir, fmt.Sprintf("hnswlib-%s-m%d-ef%d.bin", r.setID, hnswlibM, efConstruction))
	basePath, queriesPath := filepath.Join(r.dir, r.setID+".base"), filepath.Join(r.dir, r.setID+".queries")
	if _, err := os.Stat(indexPath); err != nil {
		if err := os.WriteFile(basePath, vectorBytes(r.set.Base), 0o644); err != nil {
			return nil, err
		}
	}
	if err := os.WriteFile(queriesPath, vectorBytes(r.set.Queries), 0o644); err != nil {
		return nil, err
	}
	args := slices.Concat(launcher, []string{r.searchOptions.python, "-c", hnswlibScript, strings.ToLower(string(r.set.Metric)), indexPath, basePath, queriesPath,
		strconv.Itoa(r.set.Dim), strconv.Itoa(neighborCount), strconv.Itoa(hnswlibM), strconv.Itoa(efConstruction)})
	cmd := exec.CommandContext(r.ctx, args[0], args[1:]...)
	cmd.Stderr = os.Stderr
	killOnParentExit(cmd)
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	r.report.note("%s: hnswlib has M=%d and ef_construction=%d. It runs all queries as one batch on one thread, without a network.", r.table.Title, hnswlibM, efConstruction)
	return &hnswlib{cmd: cmd, input: input, output: json.NewDecoder(output), truth: r.truth, recalls: map[int]float64{}}, cmd.Start()
}

func (h *hnswlib) stop() {
	_ = h.cmd.Process.Kill() // fails only if the process has ended
	_ = h.cmd.Wait()         // reports the kill
}

// query runs the batch of queries at least once, and repeats it for the given time.
func (h *hnswlib) query(ef int, duration time.Duration) (rate float64, found [][]int, err error) {
	var result struct {
		Rate  float64 `json:"rate"`
		Found [][]int `json:"found"`
	}
	_, err = fmt.Fprintln(h.input, ef, duration.Seconds())
	if err == nil {
		err = h.output.Decode(&result)
	}
	if err != nil {
		return 0, nil, fmt.Errorf("hnswlib: %w", err)
	}
	return result.Rate, result.Found, nil
}

func (h *hnswlib) recall(ef int) (float64, error) {
	if recall, ok := h.recalls[ef]; ok {
		return recall, nil
	}
	rate, found, err := h.query(ef, 0)
	if err != nil {
		return 0, err
	}
	h.recalls[ef] = vectors.Recall(h.truth, found)
	fmt.Fprintf(os.Stderr, "hnswlib, ef %d: recall %.4f, %s queries/s\n", ef, h.recalls[ef], number(rate))
	return h.recalls[ef], nil
}

// smallestEF returns the smallest ef whose recall reaches wanted, or maxHnswlibEF if there is none. It assumes that recall grows with ef.
// Values below neighborCount are not tried, because hnswlib treats them as neighborCount.
func smallestEF(wanted float64, recallAt func(ef int) (float64, error)) (int, error) {
	tooLow, enough := neighborCount-1, maxHnswlibEF+1
	for tooLow+1 < enough {
		// Doubling before bisecting avoids the slow runs with a high ef.
		ef := min(2*tooLow, (tooLow+enough)/2)
		if tooLow < neighborCount {
			ef = neighborCount
		}
		recall, err := recallAt(ef)
		if err != nil {
			return 0, err
		}
		if recall >= wanted {
			enough = ef
		} else {
			tooLow = ef
		}
	}
	return min(enough, maxHnswlibEF), nil
}
