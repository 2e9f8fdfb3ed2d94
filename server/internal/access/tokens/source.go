package tokens

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"time"

	"github.com/larder-db/larder/internal/redact"
	"github.com/larder-db/larder/internal/textfile"
	"github.com/larder-db/larder/server/config"
)

// Limits of a request for a key set.
const (
	fetchTimeout   = 10 * time.Second
	maxHeaderBytes = 64 << 10
)

// load reads the key set that the directives name, if any.
func load(ctx context.Context, j config.JWT) (keys keySet, err error) {
	var text []byte
	switch {
	case !j.Enabled():
		return keySet{}, nil
	case j.KeysAreRemote():
		text, err = fetch(ctx, j)
	default:
		text, err = readFile(j.Keys)
	}
	if err == nil {
		keys, err = parseKeySet(text)
	}
	if err != nil {
		return keySet{}, fmt.Errorf("jwt-keys %s: %w", redact.URLs([]byte(j.Keys)), err)
	}
	return keys, nil
}

// loadLocal is load without network access. For a URL, it only checks the files that a request needs.
func loadLocal(j config.JWT) (keySet, error) {
	if j.KeysAreRemote() {
		_, _, err := readCredentials(j)
		return keySet{}, err
	}
	return load(context.Background(), j)
}

// readFile returns the text of a file. It rejects pipes and devices, which could block, and cannot be read twice.
func readFile(path string) ([]byte, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, errors.New("not a regular file")
	}
	text, err := textfile.ReadKeys(path)
	return bytes.TrimSpace(text), err
}

// readCredentials returns the CAs that verify the key server, and the bearer token for it. Either may be unset. They
// are read for each request, since Kubernetes replaces the files.
func readCredentials(j config.JWT) (cas *x509.CertPool, bearer string, err error) {
	if j.KeysCAFile != "" {
		text, err := readFile(j.KeysCAFile)
		if cas = x509.NewCertPool(); err == nil && !cas.AppendCertsFromPEM(text) {
			err = errors.New("it has no certificate in PEM format")
		}
		if err != nil {
			return nil, "", fmt.Errorf("jwt-keys-ca-file %s: %w", j.KeysCAFile, err)
		}
	}
	if j.KeysTokenFile != "" {
		text, err := readFile(j.KeysTokenFile)
		if err == nil && (len(text) == 0 || len(text) > MaxBytes || bytes.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })) {
			err = fmt.Errorf("expected one token of up to %d ASCII characters", MaxBytes)
		}
		if err != nil {
			return nil, "", fmt.Errorf("jwt-keys-token-file %s: %w", j.KeysTokenFile, err)
		}
		bearer = string(text)
	}
	return cas, bearer, nil
}

// fetch requests the key set from its URL. It follows no redirect, which could lead to another server or to plain HTTP.
func fetch(ctx context.Context, j config.JWT) ([]byte, error) {
	cas, bearer, err := readCredentials(j)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, j.Keys, http.NoBody)
	if err != nil {
		return nil, withoutURL(err)
	}
	request.Header.Set("Accept", "application/jwk-set+json, application/json")
	if bearer != "" {
		request.Header.Set("Authorization", "Bearer "+bearer)
	}
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: cas, MinVersion: tls.VersionTLS12},
		TLSHandshakeTimeout: fetchTimeout, DisableKeepAlives: true, MaxResponseHeaderBytes: maxHeaderBytes,
	}
	defer transport.CloseIdleConnections() // also cancels a dial that has outlasted the request
	client := &http.Client{
		Transport: transport, Timeout: fetchTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	response, err := client.Do(request)
	if err != nil {
		return nil, withoutURL(err)
	}
	defer func() { _ = response.Body.Close() }() // read errors are checked
	switch status := response.StatusCode; {
	case status == http.StatusOK:
		return io.ReadAll(io.LimitReader(response.Body, maxKeySetBytes+1))
	case status/100 == 3:
		return nil, fmt.Errorf("the server redirects with status %d: set the final URL", status)
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		return nil, fmt.Errorf("the server returned status %d: check jwt-keys-token-file", status)
	default:
		return nil, fmt.Errorf("the server returned status %d", status)
	}
}

// withoutURL removes the URL from an error of net/http, because its query may be secret.
func withoutURL(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		return e.Err
	}
	return err
}
