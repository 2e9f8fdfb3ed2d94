package metadata

import (
	"errors"
	"strings"
	"testing"
)

func TestJoinChecksTheExternalAddress(t *testing.T) {
	for _, c := range []struct {
		external ExternalAddress
		accepted bool
	}{
		{ExternalAddress{IPv4: "192.0.2.1", IPv6: "2001:db8::1", Port: 7000}, true},
		{ExternalAddress{IPv4: "::1"}, false},
		{ExternalAddress{IPv6: "fe80::1%a b"}, false},
		{ExternalAddress{SecurePort: 65536}, false},
	} {
		n := Node{ID: NodeID(strings.Repeat("1", 40)), Client: "10.0.0.1:6379", Peer: "10.0.0.1:16379", FeatureLevel: MinLevel}
		d, err := Found(strings.Repeat("c", 40), 1, n, 1, 3)
		if err != nil {
			t.Fatal(err)
		}
		n.External = c.external
		_, err = Join{ClusterID: d.ClusterID, Node: n}.Apply(d)
		if c.accepted && err != nil || !c.accepted && !errors.Is(err, ErrRefused) {
			t.Errorf("Join with %+v returned %v, want accepted = %t", c.external, err, c.accepted)
		}
	}
}
