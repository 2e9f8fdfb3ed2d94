package text

import (
	"strings"
	"unicode/utf8"

	"github.com/blevesearch/snowballstem"
	"github.com/blevesearch/snowballstem/arabic"
	"github.com/blevesearch/snowballstem/danish"
	"github.com/blevesearch/snowballstem/dutch"
	"github.com/blevesearch/snowballstem/english"
	"github.com/blevesearch/snowballstem/finnish"
	"github.com/blevesearch/snowballstem/french"
	"github.com/blevesearch/snowballstem/german"
	"github.com/blevesearch/snowballstem/hungarian"
	"github.com/blevesearch/snowballstem/irish"
	"github.com/blevesearch/snowballstem/italian"
	"github.com/blevesearch/snowballstem/norwegian"
	"github.com/blevesearch/snowballstem/portuguese"
	"github.com/blevesearch/snowballstem/romanian"
	"github.com/blevesearch/snowballstem/russian"
	"github.com/blevesearch/snowballstem/spanish"
	"github.com/blevesearch/snowballstem/swedish"
	"github.com/blevesearch/snowballstem/tamil"
	"github.com/blevesearch/snowballstem/turkish"
)

// Language selects a stemmer. The zero value is English.
type Language uint8

// English is the default language.
const English Language = 0

// languages is indexed by Language.
var languages = [...]struct {
	name string
	stem func(*snowballstem.Env) bool
}{
	{"english", english.Stem},
	{"arabic", arabic.Stem},
	{"danish", danish.Stem},
	{"dutch", dutch.Stem},
	{"finnish", finnish.Stem},
	{"french", french.Stem},
	{"german", german.Stem},
	{"hungarian", hungarian.Stem},
	{"irish", irish.Stem},
	{"italian", italian.Stem},
	{"norwegian", norwegian.Stem},
	{"portuguese", portuguese.Stem},
	{"romanian", romanian.Stem},
	{"russian", russian.Stem},
	{"spanish", spanish.Stem},
	{"swedish", swedish.Stem},
	{"tamil", tamil.Stem},
	{"turkish", turkish.Stem},
}

// ParseLanguage returns the language with the given name, in any case, and reports whether it is supported.
func ParseLanguage(name string) (Language, bool) {
	for i := range languages {
		if strings.EqualFold(name, languages[i].name) {
			return Language(i), true
		}
	}
	return English, false
}

// String returns the name of the language in lower case.
func (l Language) String() string { return languages[l].name }

// Stem returns the stem of a word in lower case. A word that has no stem, or is not valid UTF-8, is returned unchanged.
func (l Language) Stem(word string) string {
	if !utf8.ValidString(word) {
		return word
	}
	env := snowballstem.NewEnv(word)
	languages[l].stem(env)
	if stem := env.Current(); stem != "" {
		return stem
	}
	return word
}
