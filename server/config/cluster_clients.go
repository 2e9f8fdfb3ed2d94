package config

//lint:file-ignore ST1005 the messages must match Valkey's exactly

import (
	"errors"
	"net/netip"
)

// Valkey's errors for the addresses of cluster-announce-client-ipv4 and cluster-announce-client-ipv6.
const (
	invalidIPv4 = "Invalid IPv4 address"
	invalidIPv6 = "Invalid IPv6 address"
)

// checkIPv4 accepts an IPv4 address, or the empty string.
func checkIPv4(s string) error {
	if a, _ := netip.ParseAddr(s); s != "" && !a.Is4() {
		return errors.New(invalidIPv4)
	}
	return nil
}

// checkIPv6 accepts an IPv6 address without a zone, or the empty string.
func checkIPv6(s string) error {
	if a, _ := netip.ParseAddr(s); s != "" && (!a.Is6() || a.Zone() != "") {
		return errors.New(invalidIPv6)
	}
	return nil
}
