package client

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"
)

// writeCertificate writes a new self-signed certificate for 127.0.0.1 and its key to one file.
func writeCertificate(t *testing.T, path string) tls.Certificate {
	t.Helper()
	public, private, _ := ed25519.GenerateKey(nil) // crypto/rand cannot fail
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	key, _ := x509.MarshalPKCS8PrivateKey(private) // the type is supported
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{cert}, PrivateKey: private}
}

func TestNewConnectionsUseRenewedCertificates(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tls.pem")
	writeCertificate(t, path)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	a, err := parseAddress("larders://" + listener.Addr().String() + "?timeout=1m&ca=" + path + "&cert=" + path + "&key=" + path)
	if err != nil {
		t.Fatal(err)
	}
	renewed := writeCertificate(t, path)
	handshakes := make(chan error, 100)
	go func() {
		for {
			raw, err := listener.Accept()
			if err != nil {
				return
			}
			conn := tls.Server(raw, &tls.Config{Certificates: []tls.Certificate{renewed}, ClientAuth: tls.RequireAnyClientCert})
			if err = conn.Handshake(); err == nil && string(conn.ConnectionState().PeerCertificates[0].Raw) != string(renewed.Certificate[0]) {
				err = os.ErrPermission
			}
			handshakes <- err
			conn.Close()
		}
	}()
	for _, state := range []string{"renewed", "missing"} {
		_, _ = dialRueidis(t.Context(), a, nil) // the server closes the connection after the handshake
		if err := <-handshakes; err != nil {
			t.Errorf("with %s files: %v", state, err)
		}
		os.Remove(path)
	}
}

func TestCertificatesSavedOnWindows(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tls.pem")
	writeCertificate(t, path)
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	inUTF16, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().Bytes(text) // the text is valid
	for _, saved := range [][]byte{append([]byte("\ufeff"), text...), inUTF16} {
		if err := os.WriteFile(path, saved, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := (&tlsFiles{ca: path, cert: path, key: path}).load(); err != nil {
			t.Errorf("a file that begins with %q: %v", saved[:4], err)
		}
	}
}
