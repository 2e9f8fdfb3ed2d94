// Command testreport reports the results of test suites, including the skipped tests, which go test shows only with -v.
//
//	go test -json PACKAGES | testreport record FILE
//	testreport summary FILE...
//	go test -exec 'testreport measure' -json PACKAGES | testreport record FILE
//
// record prints what go test prints without -json, and adds the result of each test to the file. summary lists the skipped
// tests of such files by their reasons, and the slowest tests. measure runs a test binary, and adds its CPU time to its output.
package main

import (
	"errors"
	"fmt"
	"os"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "testreport:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	switch {
	case len(args) == 2 && args[0] == "record":
		earlier, err := readResults(args[1:])
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		results, err := record(os.Stdin, os.Stdout)
		return errors.Join(err, writeResults(args[1], append(earlier, results...)))
	case len(args) > 1 && args[0] == "measure":
		return measure(args[1:], os.Stdout)
	case len(args) > 0 && args[0] == "summary":
		results, err := readResults(args[1:])
		if err != nil {
			return err
		}
		summarize(os.Stdout, results)
		return nil
	default:
		return errors.New("usage: testreport record FILE, testreport summary FILE, or testreport measure PROGRAM")
	}
}
