package config

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
)

// Fault is an error in the loaded configuration.
type Fault struct {
	Source string // "" for the configuration file itself, else the included file, "standard input", "command line" or "environment"
	Line   int    // from 1; 0 for the command line and the environment
	Text   string // the line, with secrets redacted
	Reason string
}

// location returns the fault's location for use in messages.
func (f Fault) location() string {
	if f.Source == commandLine || f.Source == environmentSource {
		return f.Source
	}
	return fmt.Sprintf("%s, line %d", cmp.Or(f.Source, "the configuration file"), f.Line)
}

// LoadError holds the faults that Load found. Its message follows the format of redis-server.
type LoadError struct {
	Version string
	Faults  []Fault
	Dropped int // faults beyond those listed
}

const commandLine, standardInput, environmentSource = "command line", "standard input", "environment"

func (e *LoadError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "*** FATAL CONFIG FILE ERROR (Larder %s) ***\n", e.Version)
	for _, f := range e.Faults {
		switch f.Source {
		case "":
			fmt.Fprintf(&b, "Reading the configuration file, at line %d\n", f.Line)
		case commandLine:
			b.WriteString("Reading the command line\n")
		case environmentSource:
			b.WriteString("Reading the environment\n")
		case standardInput:
			fmt.Fprintf(&b, "Reading standard input, at line %d\n", f.Line)
		default:
			fmt.Fprintf(&b, "Reading the configuration file %s, at line %d\n", f.Source, f.Line)
		}
		fmt.Fprintf(&b, ">>> '%s'\n%s\n", f.Text, f.Reason)
	}
	if e.Dropped > 0 {
		fmt.Fprintf(&b, "... and %d more\n", e.Dropped)
	}
	return b.String()
}

// Warning describes a directive that was accepted but may not have the intended effect.
type Warning struct {
	Source string // as in Fault
	Line   int
	Name   string
	Reason string
}

func (w Warning) String() string {
	where := w.Source
	if where == "" {
		where = "configuration file"
	}
	if w.Line > 0 {
		where = fmt.Sprintf("%s, line %d", where, w.Line)
	}
	return fmt.Sprintf("%s: %s: %s", where, w.Name, w.Reason)
}

// Limits of a load, which guard against recursive includes and oversized input.
const (
	maxIncludeDepth = 16
	maxFiles        = 256
	maxLoadBytes    = 8 << 20
	maxFaults       = 50
	maxWarnings     = 1000
	maxFaultText    = 512
)

var errTooLarge = errors.New("configuration too large")
