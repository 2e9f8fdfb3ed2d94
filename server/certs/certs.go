// Package certs makes the settings of TLS connections from the tls-* directives and the files that they name.
//
//	certs.go    one configuration for clients, and one for other nodes
//	renewal.go  both are made again when a file has changed; the end of the certificate
//	key.go      the certificate, and its private key
//	ciphers.go  tls-ciphers and tls-protocols
package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/larder-db/larder/internal/textfile"
	"github.com/larder-db/larder/server/config"
)

// Listening is the configuration for a listener of clients: each handshake takes the current settings.
func (s *Settings) Listening() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS12, // the settings decide
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return s.clients.Load(), nil },
	}
}

// Peers is the current configuration for a connection with another node, in either direction; nil without tls-cluster.
func (s *Settings) Peers() *tls.Config { return s.peers.Load() }

// forClients is how a server talks to clients, by Redis's directives.
func forClients(t config.TLS) (*tls.Config, error) {
	if t.CertFile == "" || t.KeyFile == "" {
		return nil, errors.New("tls-port needs tls-cert-file and tls-key-file")
	}
	cert, err := Own(t)
	if err != nil {
		return nil, err
	}
	c := &tls.Config{Certificates: []tls.Certificate{cert}, SessionTicketsDisabled: !t.SessionCaching}
	if c.MinVersion, c.MaxVersion, err = versions(t); err != nil {
		return nil, err
	}
	if c.CipherSuites, err = ciphers(t.Ciphers); err != nil {
		return nil, err
	}
	if err := checkCipherSuites(t, c.MaxVersion); err != nil {
		return nil, err
	}
	if t.AuthClients == config.TLSAuthNo {
		return c, nil
	}
	if c.ClientCAs, err = clientCAs(t); err != nil {
		return nil, err
	}
	c.ClientAuth = tls.RequireAndVerifyClientCert
	if t.AuthClients == config.TLSAuthOptional {
		c.ClientAuth = tls.VerifyClientCertIfGiven
	}
	return c, nil
}

// forPeers is how nodes talk to each other with tls-cluster. Both sides show the certificate, which an authority of
// tls-ca-cert-file or tls-ca-cert-dir has to have signed.
func forPeers(t config.TLS) (*tls.Config, error) {
	if t.CertFile == "" || t.KeyFile == "" || t.CACertFile == "" && t.CACertDir == "" {
		return nil, errors.New("tls-cluster needs tls-cert-file, tls-key-file and tls-ca-cert-file or tls-ca-cert-dir")
	}
	cert, err := Own(t)
	if err != nil {
		return nil, err
	}
	authorities, err := clientCAs(t)
	if err != nil {
		return nil, err
	}
	return &tls.Config{
		Certificates: []tls.Certificate{cert}, RootCAs: authorities, ClientCAs: authorities,
		ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS12,
	}, nil
}

// authorityFiles are the files with the authorities that client certificates must come from.
func authorityFiles(t config.TLS) (files []string, err error) {
	if t.CACertDir != "" {
		if files, err = filesIn(t.CACertDir); err != nil {
			return nil, fmt.Errorf("tls-ca-cert-dir cannot be read: %w", err)
		}
	}
	if t.CACertFile != "" {
		files = append(files, t.CACertFile)
	}
	return files, nil
}

// clientCAs reads the authorities that client certificates must come from.
func clientCAs(t config.TLS) (*x509.CertPool, error) {
	if t.CACertFile == "" && t.CACertDir == "" {
		return nil, errors.New("tls-auth-clients needs tls-ca-cert-file or tls-ca-cert-dir; or set tls-auth-clients no")
	}
	files, err := authorityFiles(t)
	if err != nil {
		return nil, err
	}
	pool, found := x509.NewCertPool(), false
	for _, f := range files {
		pem, err := textfile.ReadKeys(f)
		if err != nil {
			return nil, fmt.Errorf("a CA certificate cannot be read: %w", err)
		}
		found = pool.AppendCertsFromPEM(pem) || found
	}
	if !found {
		return nil, fmt.Errorf("no certificate found in tls-ca-cert-file or tls-ca-cert-dir: %q, %q", t.CACertFile, t.CACertDir)
	}
	return pool, nil
}

// filesIn lists a folder's regular files, and the links to such. Kubernetes mounts Secrets with links to folders beside the files. A folder
// that does not exist has no files.
func filesIn(dir string) (files []string, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if about, err := os.Stat(path); err == nil && about.Mode().IsRegular() { // a link may lead nowhere
			files = append(files, path)
		}
	}
	return files, nil
}
