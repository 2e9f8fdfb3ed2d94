package query

import (
	"strings"

	"github.com/larder-db/larder/search/text"
)

// Matches reports whether the pattern selects s, which is a normalized word or tag. It does not stem.
func (p Pattern) Matches(s string) bool {
	switch p.Kind {
	case Prefix:
		return strings.HasPrefix(s, p.Text)
	case Suffix:
		return strings.HasSuffix(s, p.Text)
	case Infix:
		return strings.Contains(s, p.Text)
	case Wildcard:
		return text.MatchWildcard(p.Text, s)
	case Fuzzy:
		return text.WithinDistance(p.Text, s, p.Distance)
	}
	return s == p.Text
}

// LiteralPrefix returns a string, possibly empty, with which every match starts.
func (p Pattern) LiteralPrefix() string {
	switch p.Kind {
	case Literal, Prefix:
		return p.Text
	case Wildcard:
		return text.WildcardPrefix(p.Text)
	}
	return ""
}

// tooShort reports whether the pattern is an affix below MinAffixBytes, which matches nothing.
func (p Pattern) tooShort() bool {
	return (p.Kind == Prefix || p.Kind == Suffix || p.Kind == Infix) && len(p.Text) < MinAffixBytes
}

// affixKind returns the kind of a pattern that has a star before or after its text.
func affixKind(starBefore, starAfter bool) MatchKind {
	switch {
	case starBefore && starAfter:
		return Infix
	case starBefore:
		return Suffix
	case starAfter:
		return Prefix
	}
	return Literal
}
