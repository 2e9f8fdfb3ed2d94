package peer

import (
	"strings"
	"testing"
)

// TestHandshakeEncodesIDsOfEveryLength round-trips cluster and node IDs of every length that the one-byte prefix
// allows.
func TestHandshakeEncodesIDsOfEveryLength(t *testing.T) {
	for n := range maxIDLength + 1 {
		want := statement{minVersion: 1, maxVersion: 2, service: Service{Raft, 7}, cluster: strings.Repeat("c", n), node: strings.Repeat("n", maxIDLength-n)}
		for _, got := range []func() (statement, error){
			func() (statement, error) { return decodeStatement(want.encode(dialerRole), dialerRole) },
			func() (statement, error) { return decodeStatement(want.encode(acceptorRole), acceptorRole) },
		} {
			s, err := got()
			if err != nil || s.cluster != want.cluster || s.node != want.node {
				t.Fatalf("%d bytes: %+v, %v", n, s, err)
			}
		}
	}
}
