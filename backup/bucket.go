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

// Bucket is where objects are kept. Its methods may be called by any goroutine. An object is there as a whole or not at all.
type Bucket interface {
	// Put stores an object, on stable storage when it returns nil. With ifAbsent it fails with ErrExists where there is one
	// of that name. Stores that cannot tell replace it: nothing may depend on this.
	Put(ctx context.Context, name string, data []byte, ifAbsent bool) error
	// Get reads an object, or fails with ErrNotFound.
	Get(ctx context.Context, name string) ([]byte, error)
	// List names the objects whose names begin with prefix and come after the name after. The objects of a directory come in
	// ascending order, and so do its subdirectories: callers stop early.
	List(ctx context.Context, prefix, after string) iter.Seq2[Object, error]
	// Delete removes objects; those that are not there are no error.
	Delete(ctx context.Context, names ...string) error
	// Describe says where it is, without secrets.
	Describe() string
}

// Object is what a bucket's list says of one.
type Object struct {
	Name   string
	Size   int64
	Stored time.Time // by the bucket's clock; zero: unknown
}

// MaxObject bounds an object, bytes.
const MaxObject = 64 << 20

// Errors of a bucket about a name.
var (
	ErrNotFound = errors.New("there is no such object")
	ErrExists   = errors.New("there is such an object already")
)

// CheckName refuses names that are no paths below the bucket, and those that begin with a dot, which are the bucket's own.
func CheckName(name string) error {
	if !fs.ValidPath(name) || strings.HasPrefix(name, ".") || strings.Contains(name, "/.") || strings.ContainsAny(name, "\\\x00") {
		return fmt.Errorf("%.200q is no name of an object", name)
	}
	return nil
}
