package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
)

// event is a line of go test -json. See go doc test2json.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64
}

// result is the outcome of a test or subtest, or the CPU time of a package's test binary.
type result struct {
	Package, Test string
	Action        string // pass, fail, skip or cpu
	Seconds       float64
	Reason        string `json:",omitempty"` // of a skip
}

// recorder holds back the output of each test until its outcome is known.
type recorder struct {
	out     io.Writer
	pending map[string]map[string][]string // lines by package and test; the test "" is the package itself
	results []result
}

// record reads events until the end of in. It prints the output of failed tests and builds, and a line for each package.
func record(in io.Reader, out io.Writer) ([]result, error) {
	r := recorder{out: out, pending: map[string]map[string][]string{}}
	for lines := bufio.NewReader(in); ; {
		line, err := lines.ReadBytes('\n')
		var e event
		if json.Unmarshal(line, &e) == nil {
			r.handle(e)
		} else {
			r.print(string(line))
		}
		if err == nil {
			continue
		}
		for name := range r.pending { // go test was interrupted
			r.flushPackage(name)
		}
		if errors.Is(err, io.EOF) {
			err = nil
		}
		return r.results, err
	}
}

// progressLine matches the lines with which go test -v announces that a test starts, pauses or continues.
var progressLine = regexp.MustCompile(`^=== (RUN|PAUSE|CONT|NAME) `)

func (r *recorder) handle(e event) {
	switch e.Action {
	case "build-output":
		r.print(e.Output)
	case "output":
		if seconds, ok := parseCPULine(e.Output); ok {
			r.results = append(r.results, result{Package: e.Package, Action: "cpu", Seconds: seconds})
			return
		}
		if r.pending[e.Package] == nil {
			r.pending[e.Package] = map[string][]string{}
		}
		if !progressLine.MatchString(e.Output) {
			r.pending[e.Package][e.Test] = append(r.pending[e.Package][e.Test], e.Output)
		}
	case "pass", "fail", "skip":
		if e.Test == "" {
			r.finishPackage(e)
		} else {
			r.finishTest(e)
		}
	}
}

func (r *recorder) finishTest(e event) {
	lines := r.pending[e.Package][e.Test]
	delete(r.pending[e.Package], e.Test)
	outcome := result{Package: e.Package, Test: e.Test, Action: e.Action, Seconds: e.Elapsed}
	switch e.Action {
	case "fail":
		r.print(lines...)
	case "skip":
		outcome.Reason = skipReason(lines)
	}
	r.results = append(r.results, outcome)
}

func (r *recorder) finishPackage(e event) {
	own := r.pending[e.Package][""]
	switch {
	case e.Action == "fail":
		r.flushPackage(e.Package)
	case e.Action == "pass" && len(own) > 0:
		r.print(own[len(own)-1])
	}
	delete(r.pending, e.Package)
}

// flushPackage prints the output of the tests that a panic or a timeout has left unfinished, and then the package's own.
func (r *recorder) flushPackage(name string) {
	for _, test := range slices.Backward(slices.Sorted(maps.Keys(r.pending[name]))) {
		r.print(r.pending[name][test]...)
	}
}

func (r *recorder) print(lines ...string) { fmt.Fprint(r.out, strings.Join(lines, "")) }

// logLine matches the first line of a message of t.Log or t.Skip.
var logLine = regexp.MustCompile(`^\s+\S+\.go:\d+: (.+)`)

// skipReason returns the last message in the output of a skipped test.
func skipReason(lines []string) string {
	for _, line := range slices.Backward(lines) {
		if match := logLine.FindStringSubmatch(line); match != nil {
			return match[1]
		}
	}
	return "no reason is given"
}

func writeResults(path string, results []result) error {
	text, err := json.MarshalIndent(results, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o644)
}

func readResults(paths []string) (all []result, err error) {
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		var results []result
		if err := json.Unmarshal(text, &results); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		all = append(all, results...)
	}
	return all, nil
}
