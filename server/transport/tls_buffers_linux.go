package transport

import (
	"bytes"
	"crypto/tls"
	"reflect"
	"unsafe"
)

// A tls.Conn never shrinks its input buffers, so a connection that has once received a full record keeps up to 40 KB. Package
// tls has no way to release them. This file therefore accesses its private fields. If a release of Go renames them,
// connections work as before but keep their buffers, and TestTLSBuffersAreAccessible fails.

// tlsBuffers points to the input buffers of a tls.Conn. They may be changed only between calls of its methods.
type tlsBuffers struct {
	records   *bytes.Buffer // received bytes that have not been decrypted
	plaintext *bytes.Reader // refers to the memory of records
	handshake *bytes.Buffer // an incomplete handshake message
}

// buffersOf returns the buffers of c. If they are not accessible, it returns unrelated ones and false.
func buffersOf(c *tls.Conn) (b tlsBuffers, ok bool) {
	b = tlsBuffers{privateField[bytes.Buffer](c, "rawInput"), privateField[bytes.Reader](c, "input"), privateField[bytes.Buffer](c, "hand")}
	if b.records == nil || b.plaintext == nil || b.handshake == nil {
		return tlsBuffers{new(bytes.Buffer), new(bytes.Reader), new(bytes.Buffer)}, false
	}
	return b, true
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
