package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// A Go program cannot fork, because the child would lack its threads. With daemonize yes, the program therefore starts
// a copy of itself in a new session, and waits until the copy reports over a pipe that it is ready. Until then both
// share standard error.

// readyPipeEnv is the environment variable that passes the pipe's descriptor to the background process.
const readyPipeEnv = "LARDER_READY_PIPE"

// startInBackground starts the server with the same arguments and standard input, and waits until it is ready.
func startInBackground(stdin []byte) error {
	cmd, err := selfCommand(os.Args[1:]...)
	if err != nil {
		return err
	}
	cmd.Args[0] = os.Args[0]
	if len(stdin) > 0 {
		cmd.Stdin = bytes.NewReader(stdin)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return startUntilReady(cmd)
}

// selfCommand returns a command that runs this program with the same environment and standard error.
func selfCommand(args ...string) (*exec.Cmd, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("cannot start a background server: %w", err)
	}
	cmd := exec.Command(program, args...)
	cmd.Env, cmd.Stderr = os.Environ(), os.Stderr
	return cmd, nil
}

// startUntilReady starts a server, and waits until it is ready or has exited.
func startUntilReady(cmd *exec.Cmd) error {
	readEnd, writeEnd, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("cannot start a background server: %w", err)
	}
	defer readEnd.Close()
	cmd.ExtraFiles = []*os.File{writeEnd} // descriptor 3
	cmd.Env = append(cmd.Env, readyPipeEnv+"=3")
	err = withOriginalSlack(cmd.Start)
	_ = writeEnd.Close() // the child has its own copy
	if err != nil {
		return fmt.Errorf("cannot start a background server: %w", err)
	}
	if n, _ := readEnd.Read(make([]byte, 1)); n == 1 {
		return nil
	}
	_ = cmd.Wait() // ProcessState has the result
	return fmt.Errorf("the background server exited before it was ready: %s", cmd.ProcessState)
}

// launcher is the parent process that waits for this daemon to become ready. A nil launcher means that there is none.
type launcher struct{ pipe *os.File }

// findLauncher returns the launcher named by the environment, or nil. It must be called only once.
func findLauncher() *launcher {
	text, ok := os.LookupEnv(readyPipeEnv)
	if !ok {
		return nil
	}
	_ = os.Unsetenv(readyPipeEnv) // cannot fail for a valid name
	fd, err := strconv.Atoi(text)
	if err != nil || fd <= int(os.Stderr.Fd()) {
		return nil
	}
	return &launcher{os.NewFile(uintptr(fd), "ready")}
}

// detach redirects the standard streams to /dev/null, and notifies the launcher that the server is ready.
func (l *launcher) detach() error {
	if l == nil {
		return nil
	}
	nothing, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	for fd := range 3 {
		err = errors.Join(err, unix.Dup2(int(nothing.Fd()), fd))
	}
	_ = nothing.Close()
	_, _ = l.pipe.Write([]byte{1}) // the launcher may have exited
	return errors.Join(err, l.pipe.Close())
}
