package certs

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/larder-db/larder/internal/textfile"
	"github.com/larder-db/larder/server/config"
)

// maxCABytes limits the total size of the CA files. textfile.ReadKeys limits each file.
const maxCABytes = 64 << 20

// authorities holds the certificates of tls-ca-cert-file and tls-ca-cert-dir.
type authorities struct {
	list   []*x509.Certificate
	pool   *x509.CertPool
	damage error // set if a file is only partly readable
}

func hasCAs(t config.TLS) bool { return t.CACertFile != "" || t.CACertDir != "" }

// loadCAs reads the configured CA certificates. It fails if there are none.
func loadCAs(t config.TLS) (authorities, error) {
	a := authorities{pool: x509.NewCertPool()}
	err := readCAFiles(t, func(path string, text []byte) {
		list, err := parseCertificates(text)
		if err == nil && len(list) == 0 && path == t.CACertFile { // a directory may have other files too
			err = errors.New("it has no certificate in PEM format")
		}
		if err != nil {
			a.damage = fmt.Errorf("the CA file %s is malformed: %w", path, err)
		}
		a.list = append(a.list, list...)
	})
	if err != nil {
		return authorities{}, err
	}
	if len(a.list) == 0 {
		return authorities{}, errors.Join(
			fmt.Errorf("no certificate found in tls-ca-cert-file or tls-ca-cert-dir: %q, %q", t.CACertFile, t.CACertDir), a.damage)
	}
	for _, c := range a.list {
		a.pool.AddCert(c)
	}
	return a, nil
}

// readCAFiles calls visit with the contents of each configured CA file.
func readCAFiles(t config.TLS, visit func(path string, text []byte)) (err error) {
	var paths []string
	if t.CACertDir != "" {
		if paths, err = filesIn(t.CACertDir); err != nil {
			return fmt.Errorf("tls-ca-cert-dir cannot be read: %w", err)
		}
	}
	if t.CACertFile != "" {
		paths = append(paths, t.CACertFile)
	}
	total := 0
	for _, path := range paths {
		text, err := textfile.ReadKeys(path)
		if err != nil {
			return fmt.Errorf("a CA certificate cannot be read: %w", err)
		}
		if total += len(text); total > maxCABytes {
			return fmt.Errorf("the files of tls-ca-cert-dir and tls-ca-cert-file have more than %d bytes in total", maxCABytes)
		}
		visit(path, text)
	}
	return nil
}

// parseCertificates returns the certificates in a PEM file, and also an error if one is truncated or garbled. It skips
// well-formed certificates that crypto/x509 does not support, which the bundles of operating systems contain.
func parseCertificates(text []byte) (list []*x509.Certificate, err error) {
	const begin = "-----BEGIN CERTIFICATE-----"
	total, intact := bytes.Count(text, []byte("\n"+begin)), 0
	if bytes.HasPrefix(text, []byte(begin)) {
		total++
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" || decodeAll(block.Bytes, new(asn1.RawValue)) != nil {
			continue
		}
		intact++
		if c, err := x509.ParseCertificate(block.Bytes); err == nil {
			list = append(list, c)
		}
	}
	if intact < total {
		err = fmt.Errorf("%d of its %d certificates are truncated or garbled", total-intact, total)
	}
	return list, err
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

// hashFiles hashes the contents of all configured TLS files, and any errors from reading them.
func hashFiles(t config.TLS) (sum [sha256.Size]byte) {
	h := sha256.New()
	add := func(path string, text []byte) {
		fmt.Fprintf(h, "%q %d\n", path, len(text))
		h.Write(text)
	}
	fmt.Fprintln(h, readCAFiles(t, add))
	for _, path := range []string{t.CertFile, t.KeyFile, t.ClientCertFile, t.ClientKeyFile} {
		text, err := textfile.ReadKeys(path)
		add(path, text)
		fmt.Fprintln(h, err)
	}
	h.Sum(sum[:0])
	return sum
}
