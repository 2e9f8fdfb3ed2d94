package invalidate

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"

	"github.com/larder-db/larder/internal/keyshape"
)

// maxKeyBytes limits the length of a key that is built from a row. The prefix is purged instead of a longer one.
const maxKeyBytes = 64 << 10

// Rule says which key to delete when a row of a table changes.
type Rule struct {
	table    string // an SQL name, optionally with a schema
	template string
	typed    string // the template with the white space around it, which release 0.6.0 took for part of the key
	// A key is literals[0] + the value of columns[0] + literals[1] + …, so there is one more literal than columns.
	literals []string
	columns  []string
	// textShapes has for each column what a purge covers if it has text: keyshape.Word, keyshape.Text, or "" if the template does not
	// say. That counts as Text, although a value with colons cannot be told from a longer key.
	textShapes []string
	index      int // among the rules of a Follower
	// placeholders has the last known shape of each column's values. Only the goroutine of the current session uses it.
	placeholders     map[string]string
	hasWarnedOfColon bool // likewise
}

// ParseRule parses TABLE=TEMPLATE. In the template, {name} is the value of a column, {name:word} one without colons, and
// {name:text} one that may have some. {{ and }} are literal braces, and {=} is a literal =.
// White space around the table and the template is ignored.
func ParseRule(text string) (Rule, error) {
	table, template := cutTable(text)
	r := Rule{table: strings.TrimFunc(table, isBlank), template: strings.TrimFunc(template, isBlank), typed: template}
	if r.table == "" || r.template == "" {
		return Rule{}, fmt.Errorf("--delete %q: expected TABLE=TEMPLATE, such as users=user:{id}", text)
	}
	if err := r.parseTemplate(); err != nil {
		return Rule{}, fmt.Errorf("--delete %q: %w", text, err)
	}
	return r, nil
}

// isBlank reports whether c is white space, or invisible like a byte-order mark.
func isBlank(c rune) bool { return unicode.IsSpace(c) || unicode.Is(unicode.Cf, c) }

// String returns TABLE=TEMPLATE.
func (r *Rule) String() string { return r.table + "=" + r.template }

// id identifies the rule in a stored position.
func (r *Rule) id() string { return hashSet([]string{r.String()}) }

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
		case strings.HasPrefix(rest, "{=}"):
			literal, rest = append(literal, '='), rest[3:]
		case rest[0] == '{':
			column, after, closed := strings.Cut(rest[1:], "}")
			column, textShape := cutTextShape(column)
			if !closed || column == "" || strings.Contains(column, "{") {
				return errors.New("{ must be followed by a column name and }; write {{ for a literal brace")
			}
			r.literals, r.columns = append(r.literals, string(literal)), append(r.columns, column)
			r.textShapes = append(r.textShapes, textShape)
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
		return errors.New("the template must start with a literal prefix, such as user:, to which its purges are confined")
	case strings.HasPrefix(positionPrefix, prefix) || strings.HasPrefix(prefix, positionPrefix):
		return fmt.Errorf("the prefix %q overlaps with %s, under which positions are stored; choose another one", prefix, positionPrefix)
	}
	return nil
}

// prefix returns the text that all keys of the rule start with.
func (r *Rule) prefix() string { return r.literals[0] }

// key returns the key of a row whose columns have the first of the values.
func (r *Rule) key(values []string) string {
	key := r.prefix()
	for i, literal := range r.literals[1:] {
		key += values[i] + literal
	}
	return key
}

// cutTextShape splits the contents of a pair of braces into the column's name and its element of Rule.textShapes.
func cutTextShape(text string) (column, shape string) {
	if column, ok := strings.CutSuffix(text, ":word"); ok {
		return column, keyshape.Word
	}
	if column, ok := strings.CutSuffix(text, ":text"); ok {
		return column, keyshape.Text
	}
	return text, ""
}

// embeddedRule matches a separator, and the table of a rule that may follow it.
var embeddedRule = regexp.MustCompile(`[,;|\s]((?:"[^"]*"|[^\s,;|={}"])+)\s*=`)

// embeddedTables returns the table of each part of the template that is itself a valid rule.
func (r *Rule) embeddedTables() (tables []string) {
	for _, match := range embeddedRule.FindAllStringSubmatchIndex(r.template, -1) {
		if embedded, err := ParseRule(r.template[match[2]:]); err == nil {
			tables = append(tables, embedded.table)
		}
	}
	return tables
}

// likelyMistakes are patterns in templates that are valid, but rarely meant.
var likelyMistakes = []struct {
	pattern *regexp.Regexp
	reason  string
}{
	{regexp.MustCompile(`[,;|][^{}]*:|[,;]$`), "the template has a separator, but each key needs its own --delete"},
	{regexp.MustCompile(`[\s\pZ\pC]`), "the template has white space or invisible characters"},
	{regexp.MustCompile("^[\"'`“‘=>]|[\"'`”’]$"), "the template has quotes or an operator around it"},
	{regexp.MustCompile(`[$%#]\{|\{\{\w+\}\}([^}]|$)|^[^{]*([$%<]|::\w+$)`), "a column is written as {name}"},
	{regexp.MustCompile(`\*|^[^{]*:$`), "a template gives one key, not a pattern or a prefix"},
	{regexp.MustCompile(`^([^{]|\{\{|\{=\})*$`), "the template has no column such as {id}, so all rows share one key"},
}

// doubt returns why the template is probably mistyped, or "".
func (r *Rule) doubt() string {
	if len(r.embeddedTables()) > 0 {
		return "the template seems to contain a second rule, which needs its own --delete"
	}
	for _, mistake := range likelyMistakes {
		if mistake.pattern.MatchString(r.template) {
			return mistake.reason
		}
	}
	return ""
}
