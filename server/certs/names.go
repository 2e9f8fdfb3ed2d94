package certs

import (
	"crypto/x509"
	"encoding/asn1"

	"github.com/larder-db/larder/server/config"
)

var (
	oidCommonName     = asn1.ObjectIdentifier{2, 5, 4, 3}
	oidSubjectAltName = asn1.ObjectIdentifier{2, 5, 29, 17}
)

// uriTag is the tag of a URI among the subject alternative names (RFC 5280, section 4.2.1.6).
const uriTag = 6

// UserNames returns the names in a client's certificate that may select its user, in the order in which to try them.
func UserNames(cert *x509.Certificate, field config.TLSUserField) []string {
	switch field {
	case config.TLSUserCN:
		return firstCommonName(cert)
	case config.TLSUserURI:
		return uris(cert)
	}
	return nil
}

// firstCommonName returns the subject's first common name, as Redis does. Subject.CommonName has the last.
func firstCommonName(cert *x509.Certificate) []string {
	for _, attribute := range cert.Subject.Names {
		if attribute.Type.Equal(oidCommonName) {
			name, _ := attribute.Value.(string)
			return []string{name}
		}
	}
	return nil
}

// uris returns the URIs among the alternative names, byte for byte. Certificate.URIs has them normalized.
func uris(cert *x509.Certificate) (list []string) {
	for _, extension := range cert.Extensions {
		var names []asn1.RawValue
		if !extension.Id.Equal(oidSubjectAltName) || decodeAll(extension.Value, &names) != nil {
			continue
		}
		for _, name := range names {
			if name.Class == asn1.ClassContextSpecific && name.Tag == uriTag && !name.IsCompound {
				list = append(list, string(name.Bytes))
			}
		}
	}
	return list
}
