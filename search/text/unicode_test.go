package text

import "testing"

// Stored indexes have these words as Unicode 15 sees them. Later versions make them upper case, symbols or Han.
func TestWordsFollowUnicode15(t *testing.T) {
	for _, word := range []string{"\ua7dcaq", "tired\U0001fae9", "\u20c1500", "\U0002ebf0"} {
		if Fold(word) != word || HasCompound(word) {
			t.Errorf("%+q: got %+q and compound=%v, want it unchanged and no compound", word, Fold(word), HasCompound(word))
		}
	}
}
