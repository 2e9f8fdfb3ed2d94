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
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/minio/minio-go/v7"
)

// At is the bucket that a text names: a folder, or s3://BUCKET/PREFIX?endpoint=URL&region=REGION&path-style=yes. Its operations end,
// even if the store falls silent.
func At(place string, random func() uint64) (Bucket, error) {
	scheme, _, isURL := strings.Cut(place, "://")
	switch {
	case !isURL:
		f := OpenFolder(vfs.Default, place)
		f.next.Store(random())
		return f, nil
	case scheme == "s3":
		s, err := openS3(place)
		if err != nil {
			return nil, err
		}
		return Patient(s), nil
	}
	return nil, fmt.Errorf("%s:// is no place for backups: name a folder, or s3://BUCKET/PREFIX", scheme)
}

// S3 keeps objects in a store that speaks Amazon's protocol. Each object is sent with one request of known length: uploads in
// parts, of which some may be left over, are never begun.
type S3 struct {
	client *minio.Client
	bucket string
	prefix string // of all names; ends with a slash, or is empty
	at     string
}

const amazon = "https://s3.amazonaws.com"

func openS3(place string) (*S3, error) {
	u, err := url.Parse(place)
	if err != nil {
		return nil, errors.New("the place is no URL: write s3://BUCKET/PREFIX") // what was written may have secrets
	}
	if u.User != nil {
		return nil, errors.New("credentials are not part of the URL, which others can see: they are taken from the environment")
	}
	prefix := strings.Trim(u.Path, "/")
	if u.Host == "" || prefix != "" && CheckName(prefix) != nil {
		return nil, fmt.Errorf("%s names no bucket, or a prefix that is no path: write s3://BUCKET/PREFIX", u.Redacted())
	}
	query := u.Query()
	for name := range query {
		if name != "endpoint" && name != "region" && name != "path-style" {
			return nil, fmt.Errorf("%s: there is no parameter %q, but endpoint, region and path-style", place, name)
		}
	}
	endpoint := query.Get("endpoint")
	if endpoint == "" {
		endpoint = amazon
	}
	server, err := url.Parse(endpoint)
	if err != nil || server.Host == "" || server.Scheme != "http" && server.Scheme != "https" || server.User != nil {
		return nil, fmt.Errorf("the endpoint %.200q is no URL like https://storage.example.com", endpoint)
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
		return nil, fmt.Errorf("%s: %w", place, err)
	}
	if prefix != "" {
		prefix += "/"
	}
	return &S3{client: client, bucket: u.Host, prefix: prefix, at: place}, nil
}

// Describe implements Bucket.
func (s *S3) Describe() string { return s.at }

// explain turns the store's errors into a bucket's.
func explain(what, name string, err error) error {
	switch told := minio.ToErrorResponse(err); {
	case err == nil:
		return nil
	case told.Code == minio.NoSuchKey:
		err = ErrNotFound
	case told.Code == "ExpiredToken": // new ones may be on their way
		err = fmt.Errorf("%w: the credentials have expired: %w", ErrUnavailable, err)
	case told.StatusCode == http.StatusPreconditionFailed:
		err = ErrExists
	case told.Code == minio.NoSuchBucket:
		err = fmt.Errorf("there is no such bucket: %w", err)
	case told.StatusCode == http.StatusForbidden:
		err = fmt.Errorf("the credentials are refused, or do not allow it: %w", err)
	case isOutage(err, &told):
		err = fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	return fmt.Errorf("%s %s: %w", what, name, err)
}

// isOutage says whether a store that answers with an error, or does not answer, may work again in some minutes.
func isOutage(err error, told *minio.ErrorResponse) bool {
	switch told.StatusCode {
	case 0: // no answer
		_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
		return !untrusted && !errors.Is(err, http.ErrSchemeMismatch)
	case http.StatusRequestTimeout, http.StatusTooManyRequests:
		return true
	case http.StatusNotImplemented:
		return false
	}
	return told.StatusCode >= http.StatusInternalServerError || told.Code == "RequestTimeout"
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
	if ifAbsent && minio.ToErrorResponse(err).StatusCode == http.StatusNotImplemented { // some stores have no conditions
		return s.Put(ctx, name, data, false)
	}
	return explain("store", name, err)
}

// Get implements Bucket.
func (s *S3) Get(ctx context.Context, name string) ([]byte, error) {
	if err := errors.Join(CheckName(name), ctx.Err()); err != nil {
		return nil, err
	}
	o, err := s.client.GetObject(ctx, s.bucket, s.prefix+name, minio.GetObjectOptions{})
	if err != nil {
		return nil, explain("read", name, err)
	}
	defer func() { _ = o.Close() }() // it was only read
	data, err := readObject(o, MaxObject+1)
	if err != nil {
		return nil, explain("read", name, err)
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
				yield(Object{}, explain("list", prefix, found.Err))
				return
			case name <= after || CheckName(name) != nil: // some stores list folders, too
			case !yield(Object{name, found.Size, found.LastModified}, nil):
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
	if len(names) > 1 && s.deleteAll(ctx, names) {
		return nil
	}
	for _, name := range names { // some stores know no other way
		err := explain("delete", name, s.client.RemoveObject(ctx, s.bucket, s.prefix+name, minio.RemoveObjectOptions{}))
		if err != nil && !errors.Is(err, ErrNotFound) {
			return err
		}
	}
	return nil
}

// deleteAll deletes a thousand objects with each request. It returns false if some may still be there.
func (s *S3) deleteAll(ctx context.Context, names []string) (done bool) {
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
