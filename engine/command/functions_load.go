package command

import (
	"bytes"
	"errors"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/value/rdb"
)

// loadBudget is the total budget for loading the libraries of one command. Every call of a function runs its library's
// source again, so this must be a fraction of defaultScriptBudget.
var loadBudget = script.Budget{Steps: 5_000_000, Bytes: 64 << 20}

// libraryLoader adds libraries to a set of libraries. The caller stores the result in the keyspace.
type libraryLoader struct {
	tx        *keyspace.Tx
	libraries *keyspace.Libraries
	replace   bool // a library may replace one with the same name
	w         reply.Writer
	budget    script.Budget // the remaining budget
}

// load runs a library's source to collect its functions, and adds the library to l.libraries. It returns the library's
// name or an error reply.
func (l *libraryLoader) load(source []byte) (name, errMsg string) {
	p := script.LibraryOf(source)
	switch {
	case p.Name == "":
		return "", p.Wrong
	case !l.replace && l.libraries.Find(p.Name) != nil:
		return "", "ERR Library '" + p.Name + "' already exists"
	case p.Wrong != "":
		return "", p.Wrong
	}
	r := newScriptRunner(l.tx, scriptContext{}, script.Declared, true, l.w)
	registered, err := r.state.Load(p.Proto, script.Limits{Budget: l.budget})
	l.budget = r.state.Left()
	r.finish(nil)
	if err != nil {
		return "", "ERR " + err.Error()
	}
	library := &keyspace.Library{Name: p.Name, Source: bytes.Clone(source)}
	for _, f := range registered {
		library.Functions = append(library.Functions, keyspace.Function{
			Name: f.Name, Description: f.Description, Described: f.Described, Flags: uint64(script.FlagsOf(f.Flags)),
		})
	}
	all, err := l.libraries.With(library)
	if err != nil {
		return "", "ERR " + err.Error()
	}
	l.libraries = all
	return p.Name, ""
}

// functionRestore implements FUNCTION RESTORE. It adds either all libraries in the payload or none.
func functionRestore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args) > 4 {
		w.Error(subcommandError("FUNCTION", args[1]))
		return
	}
	all, replace := tx.Libraries(), false
	if len(args) == 4 {
		switch {
		case isWord(args[3], "FLUSH"):
			all = nil
		case isWord(args[3], "REPLACE"):
			replace = true
		case !isWord(args[3], "APPEND"):
			w.Error("ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")
			return
		}
	}
	l := libraryLoader{tx: tx, w: w, budget: loadBudget}
	if errMsg := l.loadDump(args[2]); errMsg != "" {
		w.Error(errMsg)
		return
	}
	for _, library := range l.libraries.All() {
		if all.Find(library.Name) == nil {
			continue
		}
		if !replace {
			w.Error("ERR Library " + library.Name + " already exists")
			return
		}
		all = all.Without(library.Name)
	}
	for _, library := range l.libraries.All() {
		var err error
		if all, err = all.With(library); err != nil {
			w.Error("ERR " + err.Error())
			return
		}
	}
	tx.SetLibraries(all)
	w.Simple(reply.OK)
}

// loadDump loads all libraries in a FUNCTION DUMP payload. It returns an error reply, or "" on success.
func (l *libraryLoader) loadDump(payload []byte) (errMsg string) {
	err := rdb.EachLibrary(payload, func(source []byte) error {
		if _, errMsg = l.load(source); errMsg != "" {
			return errors.New(errMsg)
		}
		return nil
	})
	switch {
	case errors.Is(err, rdb.ErrFooter):
		return "ERR DUMP payload version or checksum are wrong"
	case errors.Is(err, rdb.ErrNoLibrary):
		return "ERR given type is not a function"
	case errors.Is(err, rdb.ErrLibrary):
		return "ERR Failed loading library payload"
	}
	return errMsg
}
