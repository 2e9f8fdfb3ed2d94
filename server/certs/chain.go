package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"time"
)

// maxChainDepth limits the number of intermediate certificates that are followed from a leaf.
const maxChainDepth = 8

// signedBy reports whether issuer, a different certificate, has signed c.
func signedBy(c, issuer *x509.Certificate) bool {
	return bytes.Equal(c.RawIssuer, issuer.RawSubject) && !issuer.Equal(c) && c.CheckSignatureFrom(issuer) == nil
}

// intermediatesOf returns the certificates that are presented after the leaf.
func intermediatesOf(cert *tls.Certificate) (list []*x509.Certificate) {
	for _, der := range cert.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			list = append(list, c)
		}
	}
	return list
}

// completeChain appends the intermediate certificates that cert lacks and cas has, as OpenSSL does, so that a client
// needs only the root. Of several certificates for one CA, it takes the currently valid one that expires last.
func completeChain(cert *tls.Certificate, cas []*x509.Certificate, now time.Time) {
	presented := intermediatesOf(cert)
	for c, depth := cert.Leaf, 0; depth < maxChainDepth; depth++ {
		if i := slices.IndexFunc(presented, func(p *x509.Certificate) bool { return signedBy(c, p) }); i >= 0 {
			c = presented[i]
			continue
		}
		var best *x509.Certificate
		for _, ca := range cas {
			isRoot := bytes.Equal(ca.RawSubject, ca.RawIssuer)
			isValid := !now.Before(ca.NotBefore) && !now.After(ca.NotAfter)
			if !isRoot && isValid && signedBy(c, ca) && (best == nil || ca.NotAfter.After(best.NotAfter)) {
				best = ca
			}
		}
		if best == nil {
			return
		}
		cert.Certificate, presented, c = append(cert.Certificate, best.Raw), append(presented, best), best
	}
}

// validity is the validity period of a certificate.
type validity struct{ notBefore, notAfter time.Time }

func validityOf(cert *tls.Certificate, roots []*x509.Certificate) *validity {
	return &validity{cert.Leaf.NotBefore, chainExpiry(cert.Leaf, intermediatesOf(cert), roots, maxChainDepth)}
}

// chainExpiry returns the time at which the last valid chain from c to a root expires. If no root is known, it
// considers only c and the intermediates.
func chainExpiry(c *x509.Certificate, intermediates, roots []*x509.Certificate, maxDepth int) time.Time {
	var latest time.Time
	for _, a := range roots {
		if signedBy(c, a) && a.NotAfter.After(latest) {
			latest = a.NotAfter
		}
	}
	for _, a := range intermediates {
		if maxDepth > 0 && signedBy(c, a) {
			if end := chainExpiry(a, intermediates, roots, maxDepth-1); end.After(latest) {
				latest = end
			}
		}
	}
	if latest.IsZero() || c.NotAfter.Before(latest) {
		return c.NotAfter
	}
	return latest
}
