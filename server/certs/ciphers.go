package certs

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/server/config"
)

// cipherSuites lists the TLS 1.2 suites that tls-ciphers accepts, by their OpenSSL names, best first. crypto/tls also
// implements suites with RC4 and 3DES, which are omitted because they are insecure.
var cipherSuites = []struct {
	name        string
	id          uint16
	recommended bool // included in DEFAULT and HIGH
}{
	{"ECDHE-ECDSA-AES128-GCM-SHA256", tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, true},
	{"ECDHE-RSA-AES128-GCM-SHA256", tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, true},
	{"ECDHE-ECDSA-AES256-GCM-SHA384", tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, true},
	{"ECDHE-RSA-AES256-GCM-SHA384", tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, true},
	{"ECDHE-ECDSA-CHACHA20-POLY1305", tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, true},
	{"ECDHE-RSA-CHACHA20-POLY1305", tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256, true},
	{"ECDHE-ECDSA-AES128-SHA", tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA, true},
	{"ECDHE-RSA-AES128-SHA", tls.TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA, true},
	{"ECDHE-ECDSA-AES256-SHA", tls.TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA, true},
	{"ECDHE-RSA-AES256-SHA", tls.TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA, true},
	{"ECDHE-ECDSA-AES128-SHA256", tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256, false},
	{"ECDHE-RSA-AES128-SHA256", tls.TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256, false},
	{"AES128-GCM-SHA256", tls.TLS_RSA_WITH_AES_128_GCM_SHA256, false},
	{"AES256-GCM-SHA384", tls.TLS_RSA_WITH_AES_256_GCM_SHA384, false},
	{"AES128-SHA256", tls.TLS_RSA_WITH_AES_128_CBC_SHA256, false},
	{"AES128-SHA", tls.TLS_RSA_WITH_AES_128_CBC_SHA, false},
	{"AES256-SHA", tls.TLS_RSA_WITH_AES_256_CBC_SHA, false},
}

// neverUsed lists the OpenSSL cipher families that contain none of the suites in DEFAULT and HIGH. Excluding one is
// accepted, and has no effect.
var neverUsed = strings.Fields("aNULL eNULL NULL COMPLEMENTOFDEFAULT COMPLEMENTOFALL EXP EXPORT LOW MEDIUM MD5 RC2 RC4 DES 3DES IDEA SEED CAMELLIA ARIA DSS aDSS PSK SRP ADH AECDH DH DHE EDH kRSA")

// ciphers parses tls-ciphers: a list of OpenSSL suite names, DEFAULT or HIGH, separated by colons, commas or spaces. A
// leading exclamation mark excludes the named suites. For an empty list it returns nil, which selects the defaults of
// crypto/tls.
func ciphers(list string) ([]uint16, error) {
	words := strings.FieldsFunc(list, func(r rune) bool { return r == ':' || r == ',' || r == ' ' })
	if len(words) == 0 {
		return nil, nil
	}
	var ids, excluded []uint16
	for _, word := range words {
		name, exclude := strings.CutPrefix(word, "!")
		suites := suitesNamed(name)
		switch {
		case exclude && (suites != nil || slices.Contains(neverUsed, name)):
			excluded = append(excluded, suites...)
		case !exclude && suites != nil:
			ids = append(ids, suites...)
		default:
			return nil, fmt.Errorf("tls-ciphers: unsupported cipher %q: use the OpenSSL names of TLS 1.2 ciphers with ECDHE or RSA and AES or CHACHA20, or DEFAULT or HIGH for the recommended ones", word)
		}
	}
	ids = slices.DeleteFunc(ids, func(id uint16) bool { return slices.Contains(excluded, id) })
	if len(ids) == 0 {
		return nil, fmt.Errorf("tls-ciphers: %q selects no cipher", list)
	}
	return ids, nil
}

// suitesNamed returns the suites that one word of tls-ciphers selects, or nil if it selects none.
func suitesNamed(name string) (ids []uint16) {
	for _, s := range cipherSuites {
		if s.name == name || s.recommended && (name == "DEFAULT" || name == "HIGH") {
			ids = append(ids, s.id)
		}
	}
	return ids
}

// checkCipherSuites returns an error unless tls-ciphersuites is empty or lists exactly the three TLS 1.3 suites,
// because crypto/tls always offers all three. The setting is ignored if newest, the maximum version, excludes TLS 1.3.
func checkCipherSuites(t config.TLS, newest uint16) error {
	words := strings.FieldsFunc(t.CipherSuites, func(r rune) bool { return r == ':' || r == ',' || r == ' ' })
	if len(words) == 0 || newest != 0 && newest < tls.VersionTLS13 {
		return nil
	}
	all := []string{"TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"}
	for _, word := range words {
		if !slices.Contains(all, word) {
			return fmt.Errorf("tls-ciphersuites: unsupported cipher suite %q: the supported ones are %s", word, strings.Join(all, ", "))
		}
	}
	for _, name := range all {
		if !slices.Contains(words, name) {
			return fmt.Errorf("tls-ciphersuites: %s is always offered with TLS 1.3 and cannot be disabled: list all three suites or none, or set tls-protocols TLSv1.2", name)
		}
	}
	return nil
}

// versions parses tls-protocols into the minimum and maximum TLS versions. If it is empty, oldest is TLS 1.2 and newest
// is 0, which selects the default of crypto/tls.
func versions(t config.TLS) (oldest, newest uint16, err error) {
	known := map[string]uint16{"TLSv1": tls.VersionTLS10, "TLSv1.1": tls.VersionTLS11, "TLSv1.2": tls.VersionTLS12, "TLSv1.3": tls.VersionTLS13}
	var named []uint16
	for _, name := range t.Versions() {
		named = append(named, known[name])
	}
	if len(named) == 0 {
		return tls.VersionTLS12, 0, nil
	}
	oldest, newest = slices.Min(named), slices.Max(named)
	for v := oldest; v <= newest; v++ {
		if !slices.Contains(named, v) {
			return 0, 0, errors.New("tls-protocols: the allowed versions must be a contiguous range")
		}
	}
	return oldest, newest, nil
}
