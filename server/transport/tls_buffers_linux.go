package transport

import (
	"bytes"
	"crypto/tls"
	"go/version"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"unsafe"
)

// A tls.Conn never shrinks its input buffers, so a connection that has once received a full record keeps up to 40 KB. Package
// tls has no way to release them. This file therefore accesses its private fields. Another release of Go could use
// them differently, and one client could then get the input of another. With an untested release, connections keep their buffers.

// testedGoReleases are the releases whose use of the buffers has been reviewed, and with which this package's tests pass.
var testedGoReleases = []string{"go1.27"}

// goRelease is the release that has built this program, without its patch level and experiments.
var goRelease = version.Lang(strings.Fields(runtime.Version())[0])

// tlsBuffers points to the input buffers of a tls.Conn. They may be changed only between calls of its methods.
type tlsBuffers struct {
	records   *bytes.Buffer // received bytes that have not been decrypted
	plaintext *bytes.Reader // refers to the memory of records
	handshake *bytes.Buffer // an incomplete handshake message
}

// usableBuffers returns the buffers of c. If they must not be used with a release of Go, it returns unrelated ones and false.
func usableBuffers(c *tls.Conn, release string) (tlsBuffers, bool) {
	if b, ok := buffersOf(c); ok && slices.Contains(testedGoReleases, release) {
		return b, true
	}
	return tlsBuffers{new(bytes.Buffer), new(bytes.Reader), new(bytes.Buffer)}, false
}

// buffersOf returns the buffers of c. ok is false if one is missing.
func buffersOf(c *tls.Conn) (b tlsBuffers, ok bool) {
	b = tlsBuffers{privateField[bytes.Buffer](c, "rawInput"), privateField[bytes.Reader](c, "input"), privateField[bytes.Buffer](c, "hand")}
	return b, b.records != nil && b.plaintext != nil && b.handshake != nil
}

// privateField returns the field of c with that name and type, or nil.
func privateField[T any](c *tls.Conn, name string) *T {
	f := reflect.ValueOf(c).Elem().FieldByName(name)
	if !f.IsValid() || f.Type() != reflect.TypeFor[T]() {
		return nil
	}
	return (*T)(unsafe.Pointer(f.UnsafeAddr()))
}

// borrow makes the connection read records into shared, until giveBack. It returns the connection's own buffer.
func (b tlsBuffers) borrow(shared []byte) (own bytes.Buffer) {
	own = *b.records
	*b.records = *bytes.NewBuffer(append(shared[:0], own.Bytes()...))
	return own
}

// giveBack ends borrow. The connection keeps memory only for input that has not been read.
func (b tlsBuffers) giveBack(own bytes.Buffer) {
	if own.Reset(); b.records.Len() == 0 {
		own = bytes.Buffer{}
	}
	own.Write(b.records.Bytes())
	*b.records = own
	var unread []byte
	if n := b.plaintext.Len(); n > 0 {
		unread = make([]byte, n)
		_, _ = b.plaintext.Read(unread) // reads all of it
	}
	b.plaintext.Reset(unread)
	if b.handshake.Len() == 0 {
		*b.handshake = bytes.Buffer{}
	}
}
