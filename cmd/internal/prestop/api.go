package prestop

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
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

var (
	errNotFound = errors.New("the object does not exist")
	// ErrDenied means that the API has refused the pod's credentials. That reveals nothing about the object: it also
	// happens when an upgrade changes the service account, or when the token of a terminating pod expires.
	ErrDenied = errors.New("the Kubernetes API has refused the service account")
)

// API accesses objects of the Kubernetes API server, in the namespace and with the credentials of a service account.
type API struct{ address, credentials string }

// NewAPI returns a client for the API server at address. credentials is the directory of a mounted service account.
func NewAPI(address, credentials string) *API { return &API{address, credentials} }

// object has the fields of StatefulSets and pods that the hooks need.
type object struct {
	Metadata struct {
		DeletionTimestamp, ResourceVersion string
		Annotations                        map[string]string
		ManagedFields                      []map[string]any
	}
	Spec   struct{ Replicas *int }
	Status struct{ Replicas int } // pods that exist, including terminating ones
}

// Replicas implements Kubernetes.
func (a *API) Replicas(ctx context.Context, set string) (int, error) {
	o, err := a.statefulSet(ctx, http.MethodGet, set, "")
	switch {
	case errors.Is(err, errNotFound) || err == nil && o.Metadata.DeletionTimestamp != "":
		return 0, nil
	case err != nil:
		return 0, err
	case o.Spec.Replicas == nil:
		return 0, errors.New("the reply of the Kubernetes API is not a StatefulSet")
	}
	return *o.Spec.Replicas, nil
}

// Terminating implements Kubernetes.
func (a *API) Terminating(ctx context.Context, pod string) (bool, error) {
	o, err := a.request(ctx, http.MethodGet, "api/v1", "pods", pod, "")
	if errors.Is(err, errNotFound) {
		return false, nil
	}
	return o.Metadata.DeletionTimestamp != "", err
}

// ServiceIsGone implements Kubernetes.
func (*API) ServiceIsGone(ctx context.Context, domain string) bool {
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	_, err := net.DefaultResolver.LookupHost(ctx, domain)
	failure, ok := errors.AsType[*net.DNSError](err)
	return ok && failure.IsNotFound
}

// stopPatch scales a StatefulSet to zero. Its volume claims are then subject only to the policy for its deletion.
const stopPatch = `{"spec": {"replicas": 0, "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Retain"}}}`

// StopAll scales a StatefulSet to zero, which tells the hooks of its pods that they need not keep a quorum. It returns
// when the pods are gone, or with the last error when ctx ends.
func (a *API) StopAll(ctx context.Context, set string) error {
	return retry(ctx, func() error {
		o, err := a.statefulSet(ctx, http.MethodPatch, set, stopPatch)
		if errors.Is(err, errNotFound) {
			return nil
		}
		if err == nil && o.Status.Replicas > 0 {
			err = fmt.Errorf("%d pods have not stopped yet", o.Status.Replicas)
		}
		return err
	})
}

func (a *API) statefulSet(ctx context.Context, method, name, patch string) (object, error) {
	return a.request(ctx, method, "apis/apps/v1", "statefulsets", name, patch)
}

// request reads or patches an object. It reads the credentials each time, because the kubelet renews them.
func (a *API) request(ctx context.Context, method, group, resource, name, patch string) (o object, err error) {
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
	request, err := http.NewRequestWithContext(ctx, method, target, strings.NewReader(patch))
	if err != nil {
		return o, err
	}
	request.Header.Set("Authorization", "Bearer "+files["token"])
	request.Header.Set("Content-Type", "application/merge-patch+json")
	response, err := client.Do(request)
	if err != nil {
		return o, err
	}
	defer func() { _ = response.Body.Close() }()
	switch response.StatusCode {
	case http.StatusOK:
		err = json.NewDecoder(io.LimitReader(response.Body, maxObjectBytes)).Decode(&o)
		return o, err
	case http.StatusUnauthorized, http.StatusForbidden:
		return o, fmt.Errorf("%w: %s", ErrDenied, response.Status)
	case http.StatusNotFound:
		return o, errNotFound
	}
	return o, fmt.Errorf("the Kubernetes API returned %s", response.Status)
}
