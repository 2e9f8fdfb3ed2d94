package invalidate

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// maxKeyBytes limits the length of a key that is built from a row. The prefix is purged instead of a longer one.
const maxKeyBytes = 64 << 10

// Rule says which key to delete when a row of a table changes.
type Rule struct {
	table    string // an SQL name, optionally with a schema
	template string
	// A key is literals[0] + the value of columns[0] + literals[1] + …, so there is one more literal than columns.
	literals []string
	columns  []string
}

// ParseRule parses TABLE=TEMPLATE. In the template, {name} is the value of a column, and {{ and }} are literal braces.
func ParseRule(text string) (Rule, error) {
	table, template := cutTable(text)
	r := Rule{table: strings.TrimSpace(table), template: template}
	if r.table == "" || template == "" {
		return Rule{}, fmt.Errorf("--delete %q: expected TABLE=TEMPLATE, such as users=user:{id}", text)
	}
	if err := r.parseTemplate(); err != nil {
		return Rule{}, fmt.Errorf("--delete %q: %w", text, err)
	}
	return r, nil
}

// cutTable splits a rule at the first = outside double quotes.
func cutTable(text string) (table, template string) {
	quoted := false
	for i, c := range text {
		if c == '"' {
			quoted = !quoted
		} else if c == '=' && !quoted {
			return text[:i], text[i+1:]
		}
	}
	return text, ""
}

// parseTemplate sets the literals and columns.
func (r *Rule) parseTemplate() error {
	var literal []byte
	for rest := r.template; rest != ""; {
		switch {
		case strings.HasPrefix(rest, "{{"), strings.HasPrefix(rest, "}}"):
			literal, rest = append(literal, rest[0]), rest[2:]
		case rest[0] == '{':
			column, after, closed := strings.Cut(rest[1:], "}")
			if !closed || column == "" || strings.Contains(column, "{") {
				return errors.New("{ must be followed by a column name and }; write {{ for a literal brace")
			}
			r.literals, r.columns = append(r.literals, string(literal)), append(r.columns, column)
			literal, rest = nil, after
		case rest[0] == '}':
			return errors.New("} has no matching {; write }} for a literal brace")
		default:
			literal, rest = append(literal, rest[0]), rest[1:]
		}
	}
	r.literals = append(r.literals, string(literal))
	switch prefix := r.prefix(); {
	case prefix == "":
		return errors.New("the template must start with a literal prefix, such as user:, because a purge deletes all keys with that prefix")
	case strings.HasPrefix(positionPrefix, prefix) || strings.HasPrefix(prefix, positionPrefix):
		return fmt.Errorf("the prefix %q overlaps with %s, under which positions are stored; choose another one", prefix, positionPrefix)
	}
	return nil
}

// prefix returns the text that all keys of the rule start with.
func (r *Rule) prefix() string { return r.literals[0] }

// minimalPrefixes returns the sorted prefixes, without those that another one covers.
func minimalPrefixes(prefixes []string) (minimal []string) {
	for _, p := range slices.Sorted(slices.Values(prefixes)) {
		if len(minimal) == 0 || !strings.HasPrefix(p, minimal[len(minimal)-1]) {
			minimal = append(minimal, p)
		}
	}
	return minimal
}
