package setup

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/internal/textfile"
	"github.com/larder-db/larder/server/config"
)

// ownDirectives have flags of their own, or are chosen by Init and Join.
var ownDirectives = []string{"port", "dir", "requirepass", "cluster-announce-ip", "cluster-zone", "cluster-secret", "cluster-join", "cluster-expect", "backup-to"}

// addDirectives makes Options.Directives settings. Their values are checked with the whole configuration.
func (in *installation) addDirectives() error {
	for name, value := range in.Directives {
		d := config.Lookup(name)
		switch {
		case d == nil:
			return fmt.Errorf("--set: %s is not a directive with a single value", name)
		case slices.Contains(ownDirectives, d.Name):
			return fmt.Errorf("--set: this command chooses %s itself; see its --help", d.Name)
		}
		in.settings[d.Name] = value
	}
	return nil
}

// defaultTLSPort is the tls-port of a server that gets a certificate, and has none.
const defaultTLSPort = "6390"

// addCertificate offers TLS to clients, with copies of the certificate and the key that the server can read.
func (in *installation) addCertificate() error {
	if in.TLSCert == "" && in.TLSKey == "" {
		return nil
	}
	cert, certErr := textfile.ReadKeys(in.TLSCert)
	key, keyErr := textfile.ReadKeys(in.TLSKey)
	if err := errors.Join(certErr, keyErr); err != nil {
		return fmt.Errorf("--tls-cert and --tls-key must both name a file: %w", err)
	}
	if _, err := tls.X509KeyPair(cert, key); err != nil {
		return fmt.Errorf("--tls-cert and --tls-key: %w", err)
	}
	base := strings.TrimSuffix(in.Config, ".conf")
	in.extraFiles = append(in.extraFiles, file{path: base + ".crt", text: string(cert)}, file{path: base + ".key", text: string(key)})
	in.settings["tls-cert-file"], in.settings["tls-key-file"] = base+".crt", base+".key"
	if in.value("tls-port") == "0" {
		in.settings["tls-port"] = defaultTLSPort
	}
	if in.value("tls-ca-cert-file") == "" && in.value("tls-ca-cert-dir") == "" {
		in.settings["tls-auth-clients"] = "no"
	}
	return nil
}
