package keyspace

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// library returns a library with the given functions.
func library(name string, functions ...string) *Library {
	l := &Library{Name: name, Source: []byte("source of " + name)}
	for i, f := range functions {
		l.Functions = append(l.Functions, Function{Name: f, Flags: uint64(i)})
		if i > 0 {
			l.Functions[i].Described, l.Functions[i].Description = true, strings.Repeat("x", i-1)
		}
	}
	return l
}

// Compares random changes with a map of lower-case function names.
func TestLibrariesMatchModel(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var x *Libraries
	model := map[string]string{} // the library of each function
	for range 3000 {
		name := fmt.Sprint("lib", r.IntN(12))
		if r.IntN(4) == 0 {
			x = x.Without(name)
			for f, l := range model {
				if l == name {
					delete(model, f)
				}
			}
			continue
		}
		functions := []string{fmt.Sprint("f", r.IntN(40)), fmt.Sprint("F", 40+r.IntN(40))}
		taken := ""
		for _, f := range functions {
			if l := model[strings.ToLower(f)]; l != "" && l != name {
				taken = f
			}
		}
		y, err := x.With(library(name, functions...))
		var exists *FunctionExistsError
		if errors.As(err, &exists) != (taken != "") || err != nil && exists == nil {
			t.Fatalf("With(%q) returned %v; the conflicting function is %q", functions, err, taken)
		}
		if err != nil {
			continue
		}
		x = y
		for f, l := range model {
			if l == name {
				delete(model, f)
			}
		}
		for _, f := range functions {
			model[strings.ToLower(f)] = name
		}
		size := 0
		for i, l := range x.All() {
			size += l.size()
			if i > 0 && x.All()[i-1].Name >= l.Name || x.Find(l.Name) != l {
				t.Fatalf("library %s is out of order, or Find does not return it", l.Name)
			}
		}
		if libraries, n, bytes := x.Counts(); libraries != len(x.All()) || n != len(model) || bytes != size {
			t.Fatalf("%d functions of %d bytes, want %d of %d", n, bytes, len(model), size)
		}
		for i := range 80 {
			f := fmt.Sprint("F", i)
			l, found := x.Function([]byte(f))
			if want := model[strings.ToLower(f)]; (found != nil) != (want != "") || found != nil && (l.Name != want || !strings.EqualFold(found.Name, f)) {
				t.Fatalf("the lookup of function %s does not match the model's library %q", f, want)
			}
		}
	}
}

func TestLibrariesAreBounded(t *testing.T) {
	var x *Libraries
	var err error
	for i := 0; err == nil; i++ {
		l := library(fmt.Sprint("lib", i), fmt.Sprint("f", i))
		l.Source = make([]byte, 1<<20)
		var y *Libraries
		if y, err = x.With(l); err == nil {
			x = y
		}
	}
	if n := len(x.All()); !errors.Is(err, ErrLibrariesFull) || n != MostLibraries>>20-1 {
		t.Errorf("got %d libraries and %v, want %d and ErrLibrariesFull", n, err, MostLibraries>>20-1)
	}
	if y, err := x.With(library("lib0", "f0")); err != nil || len(y.All()) != len(x.All()) {
		t.Errorf("a smaller library cannot replace a larger one: %v", err)
	}
}

// A checkpoint includes the libraries. It uses a version that older releases cannot read only if there are any.
func TestStateHasLibraries(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	set := func(x *Libraries) { h.write(func(tx *Tx) { tx.SetLibraries(x) }) }
	x, err := (*Libraries)(nil).With(library("b", "g", "F", "h"))
	if err == nil {
		x, err = x.With(library("a", "x"))
	}
	if err != nil {
		t.Fatal(err)
	}
	set(x)
	h.set("k", "v", 0)
	h.checkpoint()
	set(nil)
	h.reopen()
	if got := h.Libraries(); !reflect.DeepEqual(got, x) {
		t.Errorf("the checkpoint has the libraries %+v, want %+v", got, x)
	}
	m, _ := h.store.Meta()
	if m.State[0] != stateWithoutStreams {
		t.Errorf("the state has version %d, want %d", m.State[0], stateWithoutStreams)
	}
	// Without its last byte, the number of scripts, the state is in the first format with libraries, which must stay readable.
	if err := CheckState(m.State[:len(m.State)-1]); err != nil {
		t.Errorf("a state of the first form with libraries cannot be opened: %v", err)
	}
	for n := range len(m.State) - 1 {
		if CheckState(m.State[:n]) == nil {
			t.Fatalf("CheckState accepted a state truncated to %d of %d bytes", n, len(m.State))
		}
	}
	set(nil)
	h.checkpoint()
	if m, _ := h.store.Meta(); m.State[0] != stateWithFirstDatabases || h.Libraries() != nil {
		t.Errorf("without libraries, the state has version %d, want %d", m.State[0], stateWithFirstDatabases)
	}
}
