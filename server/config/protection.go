package config

import (
	"net"
	"net/netip"
	"slices"
	"strings"
)

// Protection is the value of protected-mode: the addresses from which clients may connect while there is no password.
type Protection uint8

// The values of protected-mode.
const (
	AdmitLoopback Protection = iota // yes
	AdmitPrivate                    // private
	AdmitAll                        // no
)

// protectionKind is yesNo, whose error it keeps, with the additional value "private".
type protectionKind struct{}

func (protectionKind) parse(_ Protection, in input) (Protection, error) {
	if strings.EqualFold(in.args[0], "private") {
		return AdmitPrivate, nil
	}
	isProtected, err := yesNo{}.parse(true, in)
	if isProtected {
		return AdmitLoopback, err
	}
	return AdmitAll, err
}

func (protectionKind) show(p Protection) string {
	if p == AdmitPrivate {
		return "private"
	}
	return yesNo{}.show(p == AdmitLoopback)
}

// sharedAddressSpace is the range of RFC 6598, which overlay networks use for containers.
var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

// Admits reports whether a client may connect from an address while there is no password.
func (p Protection) Admits(from net.Addr) bool {
	tcp, ok := from.(*net.TCPAddr)
	if !ok || p == AdmitAll {
		return true
	}
	ip := tcp.AddrPort().Addr().Unmap()
	isPrivate := ip.IsPrivate() || ip.IsLinkLocalUnicast() || sharedAddressSpace.Contains(ip)
	return ip.IsLoopback() || p == AdmitPrivate && isPrivate
}

// AdmitsLocalUsers reports whether every user of this machine can connect as a client. That is false if the server has only a Unix
// socket, or requires certificates.
func (v *Values) AdmitsLocalUsers() bool {
	hasOpenPort := v.Port != 0 || v.TLS.Port != 0 && v.TLS.AuthClients != TLSAuthYes
	return hasOpenPort && slices.ContainsFunc(v.Bind, func(address string) bool {
		host := strings.TrimPrefix(address, "-")
		ip := net.ParseIP(host)
		isWildcard := host == "*" || host == "::*" || ip.IsUnspecified()
		return isWildcard || host == "localhost" || host != "" && v.ProtectedMode.Admits(&net.TCPAddr{IP: ip})
	})
}

// isReachable reports whether other machines can connect to an address in the syntax of bind.
func isReachable(address string) bool {
	host := strings.TrimPrefix(address, "-")
	return host != "" && host != "localhost" && !net.ParseIP(host).IsLoopback()
}

// HasOtherLogins reports whether clients are meant to log in with a token, a certificate, or as a user of an ACL file.
func (v *Values) HasOtherLogins() bool {
	return v.ACLFile != "" || v.TLS.AuthClientsUser != TLSUserOff || v.JWT.Enabled()
}
