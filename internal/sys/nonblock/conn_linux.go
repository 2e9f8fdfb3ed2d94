//go:build !race

package nonblock

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
)

// maxCallBytes limits one system call, during which the goroutine cannot be preempted.
const maxCallBytes = 256 << 10

// Wrap returns a connection that behaves like c. If c is a TCP connection, it uses this package's system calls.
func Wrap(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return c
	}
	return &conn{tcp, raw}
}

type conn struct {
	*net.TCPConn
	raw syscall.RawConn
}

// operation is the state of a Read or Write. It is pooled together with its callbacks, which would otherwise be allocated.
type operation struct {
	read, write func(fd uintptr) (done bool)
	rest        []byte // the part of the buffer that has not been transferred
	errno       syscall.Errno
}

var operations = sync.Pool{New: func() any {
	o := new(operation)
	o.read = func(fd uintptr) bool {
		o.call(Read, fd)
		return o.errno != syscall.EAGAIN
	}
	o.write = func(fd uintptr) bool {
		for o.errno = 0; o.errno == 0 && len(o.rest) > 0; {
			o.call(Write, fd)
		}
		return o.errno != syscall.EAGAIN
	}
	return o
}}

func (o *operation) call(transfer func(int, []byte) (int, syscall.Errno), fd uintptr) {
	n := 0
	for o.errno = syscall.EINTR; o.errno == syscall.EINTR; {
		n, o.errno = transfer(int(fd), o.rest[:min(len(o.rest), maxCallBytes)])
	}
	o.rest = o.rest[n:]
}

func (c *conn) Read(b []byte) (int, error) {
	o := operations.Get().(*operation)
	o.rest = b
	n, err := c.finish("read", o, len(b), c.raw.Read(o.read))
	if n == 0 && err == nil && len(b) > 0 {
		err = io.EOF
	}
	return n, err
}

func (c *conn) Write(b []byte) (int, error) {
	o := operations.Get().(*operation)
	o.rest = b
	return c.finish("write", o, len(b), c.raw.Write(o.write))
}

// finish releases o, whose buffer had size bytes, and returns the results that package net would. err is that of the wait.
func (c *conn) finish(name string, o *operation, size int, err error) (int, error) {
	n, errno := size-len(o.rest), o.errno
	o.rest = nil
	operations.Put(o)
	if err == nil && errno == 0 {
		return n, nil
	}
	if err == nil {
		err = os.NewSyscallError(name, errno)
	} else if op, ok := errors.AsType[*net.OpError](err); ok {
		err = op.Err
	}
	return n, &net.OpError{Op: name, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}
