package client

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"sync/atomic"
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
		pem, err := os.ReadFile(f.ca)
		if err != nil {
			return nil, err
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s contains no certificate", f.ca)
		}
	}
	if f.cert != "" || f.key != "" {
		pair, err := tls.LoadX509KeyPair(f.cert, f.key)
		if err != nil {
			return nil, err
		}
		c.Certificates = []tls.Certificate{pair}
	}
	f.valid.Store(c)
	return c, nil
}

// current returns the configuration for a new connection. The files may have been renewed, so it reads them again.
// While they are unusable, it returns the last valid configuration.
func (f *tlsFiles) current() *tls.Config {
	if c, err := f.load(); err == nil {
		return c
	}
	return f.valid.Load()
}
