package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/larder-db/larder/cmd/transfer"
	"github.com/larder-db/larder/internal/textfile"
)

// login says how to connect to a server as its clients do. The flags are redis-cli's.
type login struct {
	User string `help:"Name to log in with, if the server has names." placeholder:"NAME"`
	Pass string `help:"Password. Better put it into the environment, where others do not see it." env:"REDISCLI_AUTH" placeholder:"PASSWORD"`
	encryption
}

// encryption says how to connect with TLS.
type encryption struct {
	TLS      bool   `name:"tls" help:"Connect with TLS."`
	CACert   string `name:"cacert" help:"Certificates to trust, instead of the system's." placeholder:"FILE"`
	Cert     string `help:"Certificate to show to the server." and:"cert" placeholder:"FILE"`
	Key      string `help:"The certificate's key." and:"cert" placeholder:"FILE"`
	SNI      string `name:"sni" help:"Name that the server's certificate has, if it is not the host's." placeholder:"NAME"`
	Insecure bool   `help:"Trust any certificate: whoever is in between can read and change everything."`
}

func (l *login) dialer() (d transfer.Dialer, err error) {
	d = transfer.Dialer{User: l.User, Password: l.Pass}
	d.TLS, err = l.settings()
	return d, err
}

// settings are those of TLS; nil: there is none.
func (l *encryption) settings() (*tls.Config, error) {
	if l.TLS {
		return l.certificates()
	}
	if l.CACert != "" || l.Cert != "" || l.SNI != "" || l.Insecure {
		return nil, errors.New("--cacert, --cert, --sni and --insecure are for --tls")
	}
	return nil, nil
}

// certificates are those to trust and to show.
func (l *encryption) certificates() (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: l.SNI, InsecureSkipVerify: l.Insecure}
	if l.CACert != "" {
		pem, err := textfile.ReadKeys(l.CACert)
		if err != nil {
			return nil, err
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s has no certificate", l.CACert)
		}
	}
	if l.Cert != "" {
		if _, err := loadKeyPair(l.Cert, l.Key); err != nil {
			return nil, fmt.Errorf("the certificate to show: %w", err)
		}
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { // it may be renewed while an import follows its source
			own, err := loadKeyPair(l.Cert, l.Key)
			return &own, err
		}
	}
	return c, nil
}

// loadKeyPair is tls.LoadX509KeyPair for files in any of the encodings that the server accepts.
func loadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := textfile.ReadKeys(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := textfile.ReadKeys(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}
