package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"time"
)

// runCommand sends one command, and checks that the reply has the given RESP type byte.
func (b *bench) runCommand(s *server, kind byte, command ...string) error {
	args := make([][]byte, len(command))
	for i, word := range command {
		args[i] = []byte(word)
	}
	return b.runPipelined(s, 1, func(out []byte, _ *rand.Rand, _ []byte, _ int) []byte { return appendCommand(out, args...) }, 0,
		func(reply []byte) bool { return reply[0] == kind })
}

// timeProcess runs a program with the file stdin as its standard input, and returns its duration.
func timeProcess(cmd *exec.Cmd, stdin string) (time.Duration, error) {
	in, err := os.Open(stdin)
	if err != nil {
		return 0, err
	}
	defer in.Close()
	cmd.Stdin = in
	begin := time.Now()
	if output, err := cmd.CombinedOutput(); err != nil {
		return 0, fmt.Errorf("%s: %w: %s", cmd, err, output)
	}
	return time.Since(begin), nil
}

// runLarder runs a larder subcommand and returns its duration.
func (b *bench) runLarder(args ...string) (time.Duration, error) {
	return timeProcess(exec.CommandContext(b.ctx, b.larder, args...), os.DevNull)
}
