package backup

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/minio/minio-go/v7"

	"github.com/larder-db/larder/internal/redact"
)

// At returns the bucket for a location, which is a directory or
// s3://BUCKET/PREFIX?endpoint=URL&region=REGION&path-style=yes. Its operations have timeouts. random seeds the names
// of a directory's temporary files.
func At(location string, random func() uint64) (Bucket, error) {
	scheme, _, isURL := strings.Cut(location, "://")
	switch {
	case !isURL:
		f := OpenFolder(vfs.Default, location)
		f.tempCounter.Store(random())
		f.abandonHungOperations()
		return f, nil
	case scheme == "s3":
		s, err := openS3(location)
		if err != nil {
			return nil, err
		}
		return Patient(s), nil
	}
	return nil, fmt.Errorf("%s is not a supported backup location: specify a directory or s3://BUCKET/PREFIX", redact.Location(location))
}

// S3 is a Bucket in an S3-compatible store. Each object is uploaded in one request of known length. Multipart uploads
// are never used, because an interrupted one leaves parts behind.
type S3 struct {
	client   *minio.Client
	bucket   string
	prefix   string // of all names; ends with a slash, or is empty
	location string // redacted, for messages
}

const defaultEndpoint = "https://s3.amazonaws.com"

// openS3 parses an s3:// URL, finds credentials and creates a client.
func openS3(location string) (*S3, error) {
	u, err := url.Parse(location)
	if err != nil {
		return nil, errors.New("the backup location is not a valid URL: write s3://BUCKET/PREFIX") // err may quote secrets
	}
	if u.User != nil {
		return nil, errors.New("the URL must not contain credentials, because other users can see it: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the environment")
	}
	shown := redact.Location(location)
	prefix := strings.Trim(u.Path, "/")
	if u.Host == "" || prefix != "" && CheckName(prefix) != nil {
		return nil, fmt.Errorf("%s has no bucket or an invalid prefix: write s3://BUCKET/PREFIX", shown)
	}
	query := u.Query()
	for name := range query {
		if name != "endpoint" && name != "region" && name != "path-style" {
			if strings.Trim(query.Get(name), "=") == "" { // a name without a value may be a token
				name = "(hidden)"
			}
			return nil, fmt.Errorf("%s: unknown parameter %q; the parameters are endpoint, region and path-style", shown, name)
		}
	}
	endpoint := query.Get("endpoint")
	if endpoint == "" {
		endpoint = defaultEndpoint
	}
	server, err := url.Parse(endpoint)
	if err != nil || server.Host == "" || server.Scheme != "http" && server.Scheme != "https" || server.User != nil {
		return nil, fmt.Errorf("the endpoint %.200q is not a URL like https://storage.example.com", redact.Location(endpoint))
	}
	secrets, err := findCredentials()
	if err != nil {
		return nil, err
	}
	o := &minio.Options{Creds: secrets, Secure: server.Scheme == "https", Region: query.Get("region"), MaxRetries: 1}
	if query.Get("path-style") == "yes" {
		o.BucketLookup = minio.BucketLookupPath
	}
	client, err := minio.New(server.Host, o)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", shown, err)
	}
	if prefix != "" {
		prefix += "/"
	}
	return &S3{client: client, bucket: u.Host, prefix: prefix, location: shown}, nil
}

// EndpointWarning returns a warning if requests for a location go elsewhere than the user may expect, and otherwise "". Honoring the
// ignored settings would hide the backups that earlier releases have stored.
func EndpointWarning(location string) string {
	u, err := url.Parse(location)
	if err != nil || u.Scheme != "s3" {
		return ""
	}
	endpoint := u.Query().Get("endpoint")
	if server, err := url.Parse(endpoint); err == nil && server.Host != "" && strings.Trim(server.Path, "/") != "" {
		inUse := server.Scheme + "://" + server.Host
		return fmt.Sprintf("the path of the endpoint is ignored, and %s is used: remove the path from the backup location", inUse)
	}
	for _, variable := range []string{"AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"} {
		if endpoint == "" && os.Getenv(variable) != "" {
			return fmt.Sprintf("%s is ignored, and %s is used: add endpoint=URL to the backup location", variable, defaultEndpoint)
		}
	}
	return ""
}

// Describe implements Bucket.
func (s *S3) Describe() string { return s.location }

// transientCodes are the codes of transient errors whose status may suggest a permanent one, such as 400.
var transientCodes = []string{"RequestTimeout", "SlowDown", "Throttling", "ThrottlingException", "KMS.ThrottlingException", "RequestThrottled", "RequestLimitExceeded"}

// translateS3Error maps an S3 error to this package's errors, and prefixes it with the operation and the object name.
// It returns nil for nil.
func translateS3Error(op, name string, err error) error {
	switch response := minio.ToErrorResponse(err); {
	case err == nil:
		return nil
	case response.Code == minio.NoSuchKey:
		err = ErrNotFound
	case response.Code == "ExpiredToken": // the credentials may be refreshed soon
		err = fmt.Errorf("%w: the credentials have expired: %w", ErrUnavailable, err)
	case response.Code == "InvalidObjectState":
		err = errColdStorage
	case slices.Contains(transientCodes, response.Code):
		err = fmt.Errorf("%w: %w", ErrUnavailable, err)
	case response.StatusCode == http.StatusPreconditionFailed:
		err = ErrExists
	case response.Code == minio.NoSuchBucket:
		err = fmt.Errorf("there is no such bucket: %w", err)
	case response.StatusCode == http.StatusForbidden:
		err = fmt.Errorf("the credentials were rejected, or lack permission: %w", err)
	case isOutage(err, &response):
		err = fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	return fmt.Errorf("%s %s: %w", op, name, err)
}

// isOutage reports whether an error response, or the lack of any response, is likely to be transient.
func isOutage(err error, response *minio.ErrorResponse) bool {
	switch response.StatusCode {
	case 0: // no response
		_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
		return !untrusted && !errors.Is(err, http.ErrSchemeMismatch)
	case http.StatusRequestTimeout, http.StatusTooManyRequests:
		return true
	case http.StatusNotImplemented:
		return false
	}
	return response.StatusCode >= http.StatusInternalServerError
}

// Put implements Bucket.
func (s *S3) Put(ctx context.Context, name string, data []byte, ifAbsent bool) error {
	if err := errors.Join(CheckName(name), ctx.Err()); err != nil {
		return err
	}
	o := minio.PutObjectOptions{ContentType: "application/octet-stream", SendContentMd5: true, DisableMultipart: true}
	if ifAbsent {
		o.SetMatchETagExcept("*")
	}
	_, err := s.client.PutObject(ctx, s.bucket, s.prefix+name, bytes.NewReader(data), int64(len(data)), o)
	if ifAbsent && minio.ToErrorResponse(err).StatusCode == http.StatusNotImplemented { // some stores lack conditional writes
		return s.Put(ctx, name, data, false)
	}
	return translateS3Error("store", name, err)
}

// Get implements Bucket.
func (s *S3) Get(ctx context.Context, name string) ([]byte, error) {
	if err := errors.Join(CheckName(name), ctx.Err()); err != nil {
		return nil, err
	}
	o, err := s.client.GetObject(ctx, s.bucket, s.prefix+name, minio.GetObjectOptions{})
	if err != nil {
		return nil, translateS3Error("read", name, err)
	}
	defer func() { _ = o.Close() }() // read-only, so Close cannot lose data
	data, err := readObject(o, MaxObject+1)
	if err != nil {
		return nil, translateS3Error("read", name, err)
	}
	if len(data) > MaxObject {
		return nil, fmt.Errorf("read %s: it has more than %d bytes", name, MaxObject)
	}
	return data, nil
}

// List implements Bucket.
func (s *S3) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		o := minio.ListObjectsOptions{Prefix: s.prefix + prefix, Recursive: true}
		if after != "" {
			o.StartAfter = s.prefix + after
		}
		for found := range s.client.ListObjectsIter(ctx, s.bucket, o) {
			name := strings.TrimPrefix(found.Key, s.prefix)
			switch {
			case found.Err != nil:
				yield(Object{}, translateS3Error("list", prefix, found.Err))
				return
			case name <= after || CheckName(name) != nil: // some stores list directories too
			case !yield(Object{name, found.Size, found.LastModified, found.StorageClass}, nil):
				return
			}
		}
		if ctx.Err() != nil {
			yield(Object{}, context.Cause(ctx))
		}
	}
}

// Delete implements Bucket.
func (s *S3) Delete(ctx context.Context, names ...string) error {
	for _, name := range names {
		if err := CheckName(name); err != nil {
			return err
		}
	}
	if len(names) > 1 && s.bulkDelete(ctx, names) {
		return nil
	}
	for _, name := range names { // fallback for stores without bulk deletion
		err := translateS3Error("delete", name, s.client.RemoveObject(ctx, s.bucket, s.prefix+name, minio.RemoveObjectOptions{}))
		if err != nil && !errors.Is(err, ErrNotFound) {
			return err
		}
	}
	return nil
}

// bulkDelete deletes objects with one request per thousand. It returns false if some may remain.
func (s *S3) bulkDelete(ctx context.Context, names []string) (done bool) {
	list := make(chan minio.ObjectInfo, len(names))
	for _, name := range names {
		list <- minio.ObjectInfo{Key: s.prefix + name}
	}
	close(list)
	done = true
	for range s.client.RemoveObjects(ctx, s.bucket, list, minio.RemoveObjectsOptions{}) {
		done = false
	}
	return done && ctx.Err() == nil
}
