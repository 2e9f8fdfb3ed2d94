package peer

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"strings"
	"testing"
)

// scriptedConn supplies the remote end's bytes and records the local end's output.
type scriptedConn struct {
	io.Reader
	written bytes.Buffer
}

func (t *scriptedConn) Write(b []byte) (int, error) { return t.written.Write(b) }

// FuzzAccept feeds arbitrary handshakes to an acceptor, with or without a valid MAC. The acceptor must send nothing
// to an unauthenticated peer, and evaluate only authenticated statements within the size limit.
func FuzzAccept(f *testing.F) {
	s := statement{minVersion: 1, maxVersion: 1, service: Service{Raft, 3}, cluster: "larder", node: "a"}
	f.Add([]byte("GET /"), []byte(nil), false)
	f.Add([]byte{0, 32}, make([]byte, 64), false)
	f.Add([]byte(nil), s.encode(dialerRole), true)
	f.Add([]byte(nil), append(s.encode(dialerRole), "what a later version adds"...), true)
	s.node = strings.Repeat("a", maxIDLength)
	f.Add([]byte(nil), s.encode(dialerRole), true)
	f.Fuzz(func(t *testing.T, opening, payload []byte, proven bool) {
		opening, payload = opening[:min(len(opening), 4096)], payload[:min(len(payload), 4096)]
		var input bytes.Buffer
		input.Write(opening)
		if proven {
			input.Reset()
			shadow := transcript{secret: "s"}
			_ = writeStatement(&input, payload, shadow.mac(dialerRole, payload))
		} else {
			input.Write(payload)
		}
		rw := &scriptedConn{Reader: &input}
		h := transcript{secret: "s"}
		judged := false
		peer, v, err := h.accept(rw, s, func(statement) verdict {
			judged = true
			return verdictOtherCluster
		})
		switch {
		case !judged && (err == nil || rw.written.Len() > 0):
			t.Fatalf("%d bytes sent to an unauthenticated peer, error %v", rw.written.Len(), err)
		case judged && (!proven || v != verdictOtherCluster || len(payload) > maxStatementSize):
			t.Fatal("an unauthenticated or oversized statement was evaluated")
		case judged:
			if !bytes.HasPrefix(payload, peer.encode(dialerRole)) {
				t.Fatalf("decoded %+v, which does not match the input %q", peer, payload)
			}
		}
	})
}

// FuzzDial feeds arbitrary responses to a dialer, which must accept only authenticated ones.
func FuzzDial(f *testing.F) {
	s := statement{minVersion: 1, maxVersion: 1, verdict: verdictOtherVersion, cluster: "larder", node: "a"}
	f.Add(s.encode(acceptorRole), true)
	f.Add(s.encode(acceptorRole), false)
	f.Fuzz(func(t *testing.T, payload []byte, proven bool) {
		payload = payload[:min(len(payload), 4096)]
		self := statement{minVersion: 1, maxVersion: 1, service: Service{Raft, 3}}
		h := transcript{secret: "s"}
		proof := make([]byte, sha256.Size)
		if proven {
			proof = h.mac(acceptorRole, self.encode(dialerRole), payload)
		}
		input := new(bytes.Buffer)
		_ = writeStatement(input, payload, proof)
		peer, err := h.dial(&scriptedConn{Reader: input}, self)
		if err == nil && (!proven || !bytes.HasPrefix(payload, peer.encode(acceptorRole))) {
			t.Fatalf("accepted %+v from the unauthenticated or different input %q", peer, payload)
		}
		if !proven && len(payload) <= maxStatementSize && !errors.Is(err, ErrSecret) {
			t.Fatal(err)
		}
	})
}
