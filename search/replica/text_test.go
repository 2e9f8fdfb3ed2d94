package replica

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
)

// wantKeys checks the keys that a query finds, in any order.
func (s *shard) wantKeys(name string, q Query, want string) {
	s.t.Helper()
	q.Limit, q.Ranked = -1, true
	hits, _, err := s.search(name, q, nil)
	if got := strings.Join(slices.Sorted(slices.Values(keysOf(hits))), " "); err != nil || got != want {
		s.t.Errorf("%s: got %q and the error %v, want %q", q.Text, got, err, want)
	}
}

func TestCompoundsAreFoundWholeAndBySegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, 1)
		s.create("i SCHEMA t TEXT")
		for key, value := range map[string]string{
			"quotes": "a high “Tides” warning", "plain": "high tides warning", "dash": "wind rain—storm—calm today", "owner": "the harbor’s light",
			"space": "5\u00a0knots", "emoji": "launch🚀day 👩‍🔬 ❤️love", "ja": "私は東京タワーへ行く", "zh": "我住在北京，用iPhone手机。",
			"long": strings.Repeat("海", 200) + "山川", "hindi": "हिन्दी भाषा", "bytes": "ab\xffcd",
		} {
			s.do("HSET", key, "t", value)
		}
		for text, want := range map[string]string{
			"tide": "plain quotes", `"high tides warning"`: "plain quotes", `"high “tides” warning"`: "plain quotes", "«tides»": "plain quotes", "“tid*": "plain quotes",
			"storm": "dash", `"rain storm"`: "dash", `"storm rain"`: "", "calm—rain": "dash", `"wind rain—storm—calm today"`: "dash", `"wind storm"`: "",
			"(wind today)=>{$slop: 1}": "dash", "(wind today)=>{$slop: 0}": "", "*n—sto*": "dash", "%rain—storm—calk%": "dash",
			"harbor": "owner", "harbor’s": "owner", `harbor\’s`: "owner", `"harbor's light"`: "owner", "$p": "ja",
			"knots": "space", "5\u00a0knots": "space", "launch day": "emoji", "love": "emoji", "👩‍🔬": "emoji", "launch🚀day": "emoji",
			"東京": "ja", "タワー": "ja", "東京タワー": "ja", "京": "ja zh", "く": "ja", "京東": "", "東京タ*": "ja", "私は東京タワーへ行く": "ja", "東京ワー": "",
			"北京 手机": "zh", "iphone": "zh", "iPhone手机": "zh", `"北京 用iphone"`: "zh", "京用": "", "海山川": "long",
			"हिन्दी": "hindi", "ह": "", "ab\xffcd": "bytes", "cd": "",
		} {
			s.wantKeys("i", Query{Text: text, Params: map[string][]byte{"p": []byte("東京")}}, want)
		}
		hits, _, err := s.search("i", Query{Text: "high tides", Ranked: true, Limit: -1}, nil)
		if err != nil || len(hits) != 2 || hits[0].Score != hits[1].Score {
			t.Errorf("got %+v and the error %v, want the same score with and without quotes", hits, err)
		}
	})
}

func TestDocumentWithTooManySegmentsKeepsItsWords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, 1)
		s.create("i SCHEMA t TEXT NOSTEM")
		var value strings.Builder
		for i := range 110_000 {
			fmt.Fprint(&value, i, "—")
		}
		s.do("HSET", "doc", "t", value.String()+" end")
		s.wantKeys("i", Query{Text: "end"}, "doc")
	})
}

func TestPatternsIgnoreTheWordsOfOtherFieldsAndDocuments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, 1)
		s.create("i SCHEMA title TEXT NOSTEM log TEXT NOSTEM tags TAG SEPARATOR _ n NUMERIC")
		s.do("HSET", "order", "title", "printer ink", "log", "prepaid order", "tags", "pro", "n", "1")
		var words []string
		for i := range 11_000 {
			words = append(words, fmt.Sprint("pr", i))
		}
		s.do("HSET", "other", "log", strings.Join(words, " "), "tags", strings.Join(words, "_"), "n", "2")
		s.wantKeys("i", Query{Text: "pr* @tags:{pr*}"}, "order other")
		s.pool.SetLimit(256 << 10) // less than these words take
		for _, text := range []string{"@title:pr*", "@title:*r*r | @title:w'pr*'", "pr* @n:[1 1]", "@tags:{pr*} ink", "ink ~pr*", "(pr* order)=>{$slop: 0}"} {
			s.wantKeys("i", Query{Text: text}, "order")
		}
	})
}

func TestFieldWildcard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, 1)
		s.create("i SCHEMA a TEXT b TEXT tag TAG n NUMERIC at GEO")
		s.do("HSET", "1", "a", "the", "tag", "x")
		s.do("HSET", "2", "b", "word", "n", "0", "at", "1,2")
		for text, want := range map[string]string{
			"@a:*": "1", "@b:(*)": "2", "@a|b:*": "1 2", "-@a:*": "2", "@tag:*": "1", "@n:*": "2", "@at:*": "2", "@b:* word": "2", "(@a:*) word": "",
		} {
			s.wantKeys("i", Query{Text: text}, want)
		}
		s.do("HDEL", "1", "a")
		s.wantKeys("i", Query{Text: "@a:*"}, "")
	})
}
