package prestop

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	apiTimeout     = 10 * time.Second
	maxObjectBytes = 4 << 20
)

// errGone means that an object, or the permission to read it, does not exist. An uninstall deletes both.
var errGone = errors.New("the object does not exist, or the service account may not read it")

// API reads objects from the Kubernetes API server, in the namespace and with the credentials of a service account.
type API struct{ address, credentials string }

// NewAPI returns a client for the API server at address. credentials is the directory of a mounted service account.
func NewAPI(address, credentials string) *API { return &API{address, credentials} }

// object has the fields of StatefulSets and pods that the hook needs.
type object struct {
	Metadata struct{ DeletionTimestamp string }
	Spec     struct{ Replicas int }
}

// Replicas implements Kubernetes.
func (a *API) Replicas(ctx context.Context, set string) (int, error) {
	o, err := a.get(ctx, "apis/apps/v1", "statefulsets", set)
	if errors.Is(err, errGone) || err == nil && o.Metadata.DeletionTimestamp != "" {
		return 0, nil
	}
	return o.Spec.Replicas, err
}

// Terminating implements Kubernetes.
func (a *API) Terminating(ctx context.Context, pod string) bool {
	o, err := a.get(ctx, "api/v1", "pods", pod)
	return err == nil && o.Metadata.DeletionTimestamp != ""
}

// get reads the credentials for each request, because the kubelet renews them.
func (a *API) get(ctx context.Context, group, resource, name string) (o object, err error) {
	files := map[string]string{}
	for _, file := range []string{"token", "ca.crt", "namespace"} {
		text, err := os.ReadFile(filepath.Join(a.credentials, file))
		if err != nil {
			return o, fmt.Errorf("read the service account: %w", err)
		}
		files[file] = strings.TrimSpace(string(text))
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(files["ca.crt"]))
	client := http.Client{Timeout: apiTimeout, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}, DisableKeepAlives: true,
	}}
	target := fmt.Sprintf("https://%s/%s/namespaces/%s/%s/%s", a.address, group, url.PathEscape(files["namespace"]), resource, url.PathEscape(name))
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return o, err
	}
	request.Header.Set("Authorization", "Bearer "+files["token"])
	response, err := client.Do(request)
	if err != nil {
		return o, err
	}
	defer func() { _ = response.Body.Close() }()
	switch response.StatusCode {
	case http.StatusOK:
		err = json.NewDecoder(io.LimitReader(response.Body, maxObjectBytes)).Decode(&o)
		return o, err
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound:
		return o, errGone
	}
	return o, fmt.Errorf("the Kubernetes API returned %s", response.Status)
}
