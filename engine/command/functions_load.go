package command

import (
	"bytes"
	"errors"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/value/rdb"
)

// loadBudget is what the libraries of one command may use while they are loaded. Each call of a function takes as much again, so it is a
// part of scriptBudget.
var loadBudget = script.Budget{Steps: 5_000_000, Bytes: 64 << 20}

// loader adds libraries to others.
type loader struct {
	tx      *keyspace.Tx
	all     *keyspace.Libraries
	replace bool
	to      reply.Writer
	budget  script.Budget // what is left
}

// load runs a library's source and adds it, or says what is wrong.
func (l *loader) load(source []byte) (name, wrong string) {
	p := script.LibraryOf(source)
	switch {
	case p.Name == "":
		return "", p.Wrong
	case !l.replace && l.all.Find(p.Name) != nil:
		return "", "ERR Library '" + p.Name + "' already exists"
	case p.Wrong != "":
		return "", p.Wrong
	}
	r := newRunner(l.tx, scriptSetting{}, script.Declared, true, l.to)
	registered, err := r.state.Load(p.Proto, script.Limits{Budget: l.budget})
	l.budget = r.state.Left()
	r.end(nil)
	if err != nil {
		return "", "ERR " + err.Error()
	}
	library := &keyspace.Library{Name: p.Name, Source: bytes.Clone(source)}
	for _, f := range registered {
		library.Functions = append(library.Functions, keyspace.Function{
			Name: f.Name, Description: f.Description, Described: f.Described, Flags: uint64(script.FlagsOf(f.Flags)),
		})
	}
	all, err := l.all.With(library)
	if err != nil {
		return "", "ERR " + err.Error()
	}
	l.all = all
	return p.Name, ""
}

// functionRestore adds all libraries of a payload, or none.
func functionRestore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args) > 4 {
		w.Error(wrongSubcommand("FUNCTION", args[1]))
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
	l := loader{tx: tx, to: w, budget: loadBudget}
	if wrong := l.loadDump(args[2]); wrong != "" {
		w.Error(wrong)
		return
	}
	for _, library := range l.all.All() {
		if all.Find(library.Name) == nil {
			continue
		}
		if !replace {
			w.Error("ERR Library " + library.Name + " already exists")
			return
		}
		all = all.Without(library.Name)
	}
	for _, library := range l.all.All() {
		var err error
		if all, err = all.With(library); err != nil {
			w.Error("ERR " + err.Error())
			return
		}
	}
	tx.SetLibraries(all)
	w.Simple(reply.OK)
}

// loadDump loads all libraries of a payload, or says what is wrong.
func (l *loader) loadDump(payload []byte) (wrong string) {
	err := rdb.EachLibrary(payload, func(source []byte) error {
		if _, wrong = l.load(source); wrong != "" {
			return errors.New(wrong)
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
	return wrong
}
