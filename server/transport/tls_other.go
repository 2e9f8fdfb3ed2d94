//go:build !linux

package transport

import "crypto/tls"

func attachTLSSocket(*Conn, *tls.Conn, *wire) bool { return false }
