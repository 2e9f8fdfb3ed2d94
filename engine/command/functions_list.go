package command

import (
	"bytes"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
)

// functionDump implements FUNCTION DUMP. It replies with the sources of all libraries as an RDB payload.
func functionDump(tx *keyspace.Tx, _ [][]byte, w reply.Writer) {
	var payload []byte
	for _, library := range tx.Libraries().All() {
		payload = rdb.AppendLibrary(payload, library.Source)
	}
	w.Bulk(rdb.AppendFooter(payload))
}

// functionList implements FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]. The pattern is case-insensitive.
func functionList(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var pattern []byte
	withCode := false
	for i := 2; i < len(args); i++ {
		switch {
		case !withCode && isWord(args[i], "WITHCODE"):
			withCode = true
		case pattern == nil && isWord(args[i], "LIBRARYNAME"):
			if i++; i == len(args) {
				w.Error("ERR library name argument was not given")
				return
			}
			pattern = bytes.ToLower(args[i])
		default:
			w.Error("ERR Unknown argument " + cString(args[i]))
			return
		}
	}
	var shown []*keyspace.Library
	for _, library := range tx.Libraries().All() {
		matches := pattern == nil
		if !matches {
			matches, _ = value.GlobWithin(pattern, bytes.ToLower([]byte(library.Name)), value.MostCompared)
		}
		if matches {
			shown = append(shown, library)
		}
	}
	w.Array(len(shown))
	for _, library := range shown {
		writeLibrary(w, library, withCode)
	}
}

// writeLibrary writes the FUNCTION LIST entry of a library.
func writeLibrary(w reply.Writer, l *keyspace.Library, withCode bool) {
	fields := 3
	if withCode {
		fields++
	}
	w.Map(fields)
	w.BulkString("library_name")
	w.BulkString(l.Name)
	w.BulkString("engine")
	w.BulkString("LUA")
	w.BulkString("functions")
	w.Array(len(l.Functions))
	for i := range l.Functions {
		writeFunction(w, &l.Functions[i])
	}
	if withCode {
		w.BulkString("library_code")
		w.Bulk(l.Source)
	}
}

// writeFunction writes the name, description and flags of a function.
func writeFunction(w reply.Writer, f *keyspace.Function) {
	w.Map(3)
	w.BulkString("name")
	w.BulkString(f.Name)
	w.BulkString("description")
	if f.Described {
		w.BulkString(f.Description)
	} else {
		w.Null()
	}
	w.BulkString("flags")
	flags := script.Flags(f.Flags).Names()
	w.Set(len(flags))
	for _, flag := range flags {
		w.Simple(flag)
	}
}
