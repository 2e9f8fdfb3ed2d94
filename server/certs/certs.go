// Package certs builds TLS configurations from the tls-* directives and the files that they name.
//
//	certs.go    one configuration for clients, and one for other nodes
//	renewal.go  reloading of changed files, and expiry warnings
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

// Listening returns the configuration for a client listener. Each handshake uses the current settings.
func (s *Settings) Listening() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS12, // overridden by the current settings
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return s.clients.Load(), nil },
	}
}

// Peers returns the current configuration for connections to and from other nodes, or nil without tls-cluster.
func (s *Settings) Peers() *tls.Config { return s.peers.Load() }

// forClients builds the configuration for client connections from Redis's TLS directives.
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

// forPeers builds the mutual TLS configuration for tls-cluster. Both nodes must present a certificate signed by a CA in
// tls-ca-cert-file or tls-ca-cert-dir.
func forPeers(t config.TLS) (*tls.Config, error) {
	if t.CertFile == "" || t.KeyFile == "" || t.CACertFile == "" && t.CACertDir == "" {
		return nil, errors.New("tls-cluster needs tls-cert-file, tls-key-file and tls-ca-cert-file or tls-ca-cert-dir")
	}
	cert, err := Own(t)
	if err != nil {
		return nil, err
	}
	caPool, err := clientCAs(t)
	if err != nil {
		return nil, err
	}
	return &tls.Config{
		Certificates: []tls.Certificate{cert}, RootCAs: caPool, ClientCAs: caPool,
		ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS12,
	}, nil
}

// caFiles returns the paths of the configured CA certificate files.
func caFiles(t config.TLS) (files []string, err error) {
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

// clientCAs loads the CA certificates against which client certificates are verified.
func clientCAs(t config.TLS) (*x509.CertPool, error) {
	if t.CACertFile == "" && t.CACertDir == "" {
		return nil, errors.New("tls-auth-clients needs tls-ca-cert-file or tls-ca-cert-dir; or set tls-auth-clients no")
	}
	files, err := caFiles(t)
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

// filesIn lists the regular files in dir, following symbolic links. It skips links to directories, which Kubernetes
// creates in mounted Secrets. A missing directory counts as empty.
func filesIn(dir string) (files []string, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() { // skips dangling links
			files = append(files, path)
		}
	}
	return files, nil
}
