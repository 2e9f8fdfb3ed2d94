package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"strings"
	"time"
)

// Bucket is an object store. Objects are written atomically. Implementations are safe for concurrent use.
type Bucket interface {
	// Put stores an object, which is durable when Put returns nil. With ifAbsent it fails with ErrExists if the name is
	// taken. A store without conditional writes overwrites the object instead, so correctness must not depend on
	// ifAbsent.
	Put(ctx context.Context, name string, data []byte, ifAbsent bool) error
	// Get reads an object, or fails with ErrNotFound.
	Get(ctx context.Context, name string) ([]byte, error)
	// List yields the objects whose names begin with prefix and sort after the name after. The objects of a directory
	// are yielded in ascending order, and so are its subdirectories, which lets callers stop early.
	List(ctx context.Context, prefix, after string) iter.Seq2[Object, error]
	// Delete removes objects. A missing object is not an error.
	Delete(ctx context.Context, names ...string) error
	// Describe returns the bucket's location for messages, without credentials.
	Describe() string
}

// Object is an item in a bucket's listing.
type Object struct {
	Name   string
	Size   int64
	Stored time.Time // by the bucket's clock; zero if unknown. A copy of the location has other times
	// StorageClass is S3's, such as GLACIER, or empty.
	StorageClass string
}

// MaxObject is the maximum size of an object in bytes.
const MaxObject = 64 << 20

// Errors that a Bucket returns for a missing or an existing object.
var (
	ErrNotFound = errors.New("there is no such object")
	ErrExists   = errors.New("the object already exists")
)

// CheckName returns an error unless name is a clean relative path. Path elements that begin with a dot are reserved for
// the bucket's temporary files.
func CheckName(name string) error {
	if !fs.ValidPath(name) || strings.HasPrefix(name, ".") || strings.Contains(name, "/.") || strings.ContainsAny(name, "\\\x00") {
		return fmt.Errorf("%.200q is not a valid object name", name)
	}
	return nil
}
