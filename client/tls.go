package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"sync/atomic"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// tlsFiles holds the paths of the certificate files that a URL names. Each may be empty.
type tlsFiles struct {
	ca, cert, key string
	valid         atomic.Pointer[tls.Config] // the last successful result of load
}

// load builds a configuration from the files.
func (f *tlsFiles) load() (*tls.Config, error) {
	c := &tls.Config{}
	if f.ca != "" {
		pem, err := readText(f.ca)
		if err != nil {
			return nil, err
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s contains no certificate", f.ca)
		}
	}
	if f.cert != "" || f.key != "" {
		pair, err := f.loadKeyPair()
		if err != nil {
			return nil, err
		}
		c.Certificates = []tls.Certificate{pair}
	}
	f.valid.Store(c)
	return c, nil
}

func (f *tlsFiles) loadKeyPair() (tls.Certificate, error) {
	cert, certErr := readText(f.cert)
	key, keyErr := readText(f.key)
	if err := errors.Join(certErr, keyErr); err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// readText reads a file in UTF-8, or in UTF-16 with a byte-order mark, as the server does. This module cannot import its decoder.
func readText(path string) ([]byte, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), raw)
	return text, err
}

// current returns the configuration for a new connection. The files may have been renewed, so it reads them again.
// While they are unusable, it returns the last valid configuration.
func (f *tlsFiles) current() *tls.Config {
	if c, err := f.load(); err == nil {
		return c
	}
	return f.valid.Load()
}
