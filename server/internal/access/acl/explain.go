package acl

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/rights"
)

// explain adds the rule's position and the likely cause to an error that names neither. It quotes no part of the rule,
// which may be a password. ACL SETUSER keeps Redis's replies instead.
func (r Rules) explain(e *RuleError, rules []string) *RuleError {
	position := slices.Index(rules, e.Rule) + 1
	switch {
	case errors.Is(e, rights.ErrSyntax):
		return &RuleError{e.Rule, fmt.Errorf("%w in rule %d (%s)", e.Reason, position, r.syntaxCause(e.Rule))}
	case e.Rule == "#":
		return &RuleError{e.Rule, fmt.Errorf("%w in rule %d (a comment needs a line of its own)", rights.ErrSyntax, position)}
	}
	return e
}

// syntaxCause describes why a rule has a syntax error. The rule is not empty.
func (r Rules) syntaxCause(rule string) string {
	switch first := rule[0]; {
	case first == '(':
		return r.selectorCause(rule)
	case first == '"' || first == '\'':
		return "rules cannot be quoted; give a password with spaces as # and its SHA-256 hash"
	case rights.HasSpace(rule):
		return "it contains white space or a null character"
	case first == '%':
		return "key permissions have the form %R~pattern, %W~pattern or %RW~pattern"
	case first == '+':
		return "a subcommand must follow the |"
	case strings.HasPrefix(strings.ToLower(rule), "db="):
		return "db= takes numbers, separated by commas without spaces"
	case strings.HasSuffix(rule, ",") || strings.HasSuffix(rule, ";"):
		return "rules are separated by spaces only"
	case rule == "user":
		return "each user needs a line of its own"
	case r.isValid("+" + rule):
		return "a command or a category needs + or - before it"
	}
	return "unknown keyword; a password begins with >, a key pattern with ~, and a channel pattern with &"
}

// selectorCause is syntaxCause for a rule in parentheses.
func (r Rules) selectorCause(rule string) string {
	for _, inner := range splitWords(strings.TrimSuffix(rule[1:], ")")) {
		switch {
		case inner[0] == '(' || strings.HasSuffix(inner, ")"):
			return "selectors cannot be nested"
		case !r.isValid(inner):
			return r.syntaxCause(inner)
		}
	}
	return "a selector takes only rules for commands, keys, channels and databases"
}

// isValid reports whether a new user accepts the rule.
func (r Rules) isValid(rule string) bool {
	_, err := r.Apply(r.New(""), []string{rule})
	return err == nil
}
