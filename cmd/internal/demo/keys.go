package demo

import (
	"bytes"
	"io"
	"os"

	"golang.org/x/term"
)

// Control characters that a terminal in raw mode passes on.
const (
	controlC = 3
	controlD = 4
)

// IsTerminal reports whether f is a terminal.
func IsTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

// UseTerminal makes o follow the key presses of the terminal in, until restore is called. quit is called for q, Ctrl-C and the end
// of the input. Keys that are pressed during a step are dropped.
//
// A read of a terminal cannot be cancelled, so the reading goroutine may remain until the process exits.
func (o *Options) UseTerminal(in *os.File, quit func()) (restore func() error, err error) {
	state, err := term.MakeRaw(int(in.Fd()))
	if err != nil {
		return nil, err
	}
	steps := make(chan Step)
	o.Keys, o.Out = steps, rawWriter{o.Out}
	go func() {
		defer quit()
		readKeys(in, steps)
	}()
	return func() error { return term.Restore(int(in.Fd()), state) }, nil
}

func readKeys(in io.Reader, steps chan<- Step) {
	for key := make([]byte, 1); ; {
		if _, err := io.ReadFull(in, key); err != nil {
			return
		}
		var step Step
		switch key[0] {
		case 'q', 'Q', controlC, controlD:
			return
		case 'k', 'K':
			step = Kill
		case 'a', 'A':
			step = Add
		default:
			continue
		}
		select {
		case steps <- step:
		default:
		}
	}
}

// rawWriter ends lines as a terminal in raw mode needs it.
type rawWriter struct{ io.Writer }

func (w rawWriter) Write(b []byte) (int, error) {
	_, err := w.Writer.Write(bytes.ReplaceAll(b, []byte("\n"), []byte("\r\n")))
	return len(b), err
}
