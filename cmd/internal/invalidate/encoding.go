package invalidate

import (
	"context"
	"fmt"
	"unicode/utf8"
)

// The stream is in the database's encoding, because PostgreSQL ends it at any value that it cannot convert, even in a
// column that no template uses. Keys are in UTF-8, so the applier has PostgreSQL convert only the values that they need.
// Every server encoding is a superset of ASCII.

// needsConversion reports whether the database's text can differ from its UTF-8 form.
func (d *database) needsConversion() bool {
	encoding := d.conn.PgConn().ParameterStatus("server_encoding")
	return encoding != "UTF8" && encoding != "SQL_ASCII"
}

func isASCII(text []byte) bool {
	for _, c := range text {
		if c >= utf8.RuneSelf {
			return false
		}
	}
	return true
}

// encodeNames maps the names of the publication and of the templates' columns to their form in the stream.
func (s *session) encodeNames(ctx context.Context) (map[string]string, error) {
	names := map[string]string{s.Publication: s.Publication}
	for _, rule := range s.Rules {
		for _, name := range rule.columns {
			names[name] = name
		}
	}
	for name := range names {
		if isASCII([]byte(name)) {
			continue
		}
		var encoded []byte
		err := s.db.queryRow(ctx, `SELECT convert_to($1, getdatabaseencoding())`, []any{name}, &encoded)
		if hasCode(err, classDataException) {
			return nil, &SetupError{Problem: fmt.Sprintf("the name %q is not valid in the database's encoding", name)}
		}
		if err != nil {
			return nil, err
		}
		names[name] = string(encoded)
	}
	return names, nil
}

// convertKeys returns the keys of a rule for a list of values in the database's encoding, with one value per column and
// key. ok is false if a value has no UTF-8 form.
func (d *database) convertKeys(ctx context.Context, rule *Rule, values [][]byte) (keys []string, ok bool, err error) {
	if len(values) == 0 {
		return nil, true, nil
	}
	var converted []string
	err = d.queryRow(ctx, `
		SELECT array_agg(convert_from(value, getdatabaseencoding()) ORDER BY n)
		FROM unnest($1::bytea[]) WITH ORDINALITY AS list(value, n)`, []any{values}, &converted)
	if hasCode(err, classDataException) {
		return nil, false, nil
	}
	for ; len(converted) > 0; converted = converted[len(rule.columns):] {
		keys = append(keys, rule.key(converted))
	}
	return keys, true, err
}
