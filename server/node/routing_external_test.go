package node

import (
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
)

func TestExternalAddressOfARedirection(t *testing.T) {
	both := metadata.ExternalAddress{IPv4: "192.0.2.1", IPv6: "2001:db8::1", Port: 7000, SecurePort: 7443}
	for _, c := range []struct {
		external     metadata.ExternalAddress
		secure, ipv6 bool
		want         string
	}{
		{metadata.ExternalAddress{}, true, true, "10.0.0.1:6380"},
		{both, false, false, "192.0.2.1:7000"},
		{both, true, false, "192.0.2.1:7443"},
		{both, false, true, "2001:db8::1:7000"},
		{metadata.ExternalAddress{IPv4: "192.0.2.1"}, false, true, "10.0.0.1:6379"},
		{metadata.ExternalAddress{Port: 7000}, true, false, "10.0.0.1:6380"},
	} {
		n := metadata.Node{Client: "10.0.0.1:6379", Secure: "10.0.0.1:6380", External: c.external}
		if got := reachOf(&n).External(c.secure, c.ipv6); got != c.want {
			t.Errorf("External(%t, %t) with %+v = %s, want %s", c.secure, c.ipv6, c.external, got, c.want)
		}
	}
}
