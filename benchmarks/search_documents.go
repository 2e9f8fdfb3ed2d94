package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
)

const (
	vocabularySize   = 20_000
	wordsPerDocument = 40
	commonWords      = 20 // the most frequent words; like stop words, they do not appear in queries
	priceCount       = 1000
	priceRangeWidth  = 100

	maxDocumentQueries = 200
)

// A product is a generated document. Its words follow a Zipf distribution, and are given by their rank.
type product struct {
	tag   int
	price int
	words [wordsPerDocument]uint16
}

// A productQuery is a query with the equivalent predicate.
type productQuery struct {
	text    string
	matches func(*product) bool
}

func wordName(rank uint16) string { return "w" + strconv.Itoa(int(rank)) }

// searchDocuments measures queries without vectors.
func (b *bench) searchDocuments() error {
	random := rand.New(rand.NewPCG(3, 4))
	wordRanks := rand.NewZipf(random, 1.01, 1, vocabularySize-1)
	products := make([]product, b.searchOptions.documents)
	for i := range products {
		p := &products[i]
		p.tag, p.price = random.IntN(tagCount), random.IntN(priceCount)
		for j := range p.words {
			p.words[j] = uint16(wordRanks.Uint64())
		}
	}
	var filters, texts []productQuery
	for range min(b.searchOptions.queries, maxDocumentQueries) {
		filters = append(filters, tagAndPriceQuery(random))
		texts = append(texts, twoWordQuery(products, random))
	}
	c := &corpus{id: fmt.Sprint("documents-", len(products)), size: len(products), schema: []string{"tag", "TAG", "price", "NUMERIC", "body", "TEXT"},
		appendHSET: func(out []byte, i int) []byte { return products[i].appendHSET(out, i) }}
	table := b.report.Search.addTable(fmt.Sprintf("%s documents with a tag, a number and %d words", number(float64(len(products))), wordsPerDocument))
	dir, release, err := b.loadedDirectory(c, table)
	if err != nil {
		return err
	}
	defer release()
	return b.withPinnedServer(c, dir, nil, func(s *server) error {
		if err := b.measureProductQueries(s, products, filters, table, "TAG and NUMERIC range, first 10"); err != nil {
			return err
		}
		return b.measureProductQueries(s, products, texts, table, "two words, best 10")
	})
}

func (p *product) appendHSET(out []byte, i int) []byte {
	var body []byte
	for _, word := range p.words {
		body = append(append(body, wordName(word)...), ' ')
	}
	return appendCommand(out, []byte("HSET"), documentKey(i), []byte("tag"), []byte(tagName(p.tag)), []byte("price"), []byte(strconv.Itoa(p.price)), []byte("body"), body)
}

func tagAndPriceQuery(random *rand.Rand) productQuery {
	tag, low := random.IntN(tagCount), random.IntN(priceCount-priceRangeWidth)
	high := low + priceRangeWidth - 1
	return productQuery{
		text:    fmt.Sprintf("@tag:{%s} @price:[%d %d]", tagName(tag), low, high),
		matches: func(p *product) bool { return p.tag == tag && low <= p.price && p.price <= high },
	}
}

// twoWordQuery takes both words from one document, so that the query has a match and frequent words are queried more often.
func twoWordQuery(products []product, random *rand.Rand) productQuery {
	for {
		source := &products[random.IntN(len(products))]
		first, second := source.words[0], source.words[1]
		if first == second || min(first, second) < commonWords {
			continue
		}
		return productQuery{
			text: fmt.Sprintf("@body:(%s %s)", wordName(first), wordName(second)),
			matches: func(p *product) bool {
				return slices.Contains(p.words[:], first) && slices.Contains(p.words[:], second)
			},
		}
	}
}

// measureProductQueries checks the number of matches of each query against a scan, and then measures the rate.
func (b *bench) measureProductQueries(s *server, products []product, queries []productQuery, table *searchTable, name string) error {
	var requests [][]byte
	for _, query := range queries {
		requests = append(requests, encodeCommand("FT.SEARCH", indexName, query.text, "RETURN", "1", "price", "DIALECT", "2"))
	}
	results, err := b.searchOnce(s, requests)
	if err != nil {
		return err
	}
	totalMatches := 0
	for q, query := range queries {
		want := 0
		for i := range products {
			if query.matches(&products[i]) {
				want++
			}
		}
		if results[q].total != want {
			return fmt.Errorf("%s has %d matches, want %d", query.text, results[q].total, want)
		}
		totalMatches += want
	}
	table.add(name+": mean number of matches", float64(totalMatches)/float64(len(queries)), target{})
	return b.searchRounds(s, requests, table, name)
}
