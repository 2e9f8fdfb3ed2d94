package main

import (
	"bufio"
	"slices"
	"strings"
	"testing"
)

func TestParseSearchResult(t *testing.T) {
	parse := func(text string) (searchResult, error) {
		reply, err := readValue(bufio.NewReader(strings.NewReader(text)))
		if err != nil {
			return searchResult{}, err
		}
		return parseSearchResult(reply)
	}
	got, err := parse("*5\r\n:7\r\n$6\r\ndoc:12\r\n*2\r\n$1\r\nd\r\n$3\r\n0.5\r\n$5\r\ndoc:3\r\n*-1\r\n")
	if err != nil || got.total != 7 || !slices.Equal(got.documents, []int{12, 3}) {
		t.Errorf("got %+v, %v; want a total of 7 and the documents 12 and 3", got, err)
	}
	for _, text := range []string{"-ERR no\r\n", "+OK\r\n", "*0\r\n", "*3\r\n:1\r\n", "*3\r\n:1\r\n+other\r\n*0\r\n"} {
		if got, err := parse(text); err == nil {
			t.Errorf("%q: got %+v, want an error", text, got)
		}
	}
}

func TestSearchReportShowsVerdicts(t *testing.T) {
	var report searchReport
	table := report.addTable("index")
	table.addRecall("memory", 0.9499, target{AtLeast: minRecall})
	for _, seconds := range []float64{3, 1, 1.5} {
		table.add("restart", seconds, target{AtMost: 2})
	}
	var out strings.Builder
	report.print(&out)
	want := "| memory: recall@10 | 0.9499 | at least 0.95 | **missed** |\n| restart | 1.50 (1.00–3.00) | at most 2.00 | met |\n"
	if !strings.HasSuffix(out.String(), want) {
		t.Errorf("got\n%s\nwant it to end with\n%s", out.String(), want)
	}
}

func TestSearchOptionsRejectBadValues(t *testing.T) {
	for _, o := range []searchOptions{
		{sets: "glove", parts: partFlat},
		{sets: setFashion, parts: "flat,"},
		{sets: setFashion, parts: partFlat, vectors: 5},
		{sets: setFashion, parts: partFlat, queries: -1},
		{sets: setFashion, parts: partFlat, keepData: true},
	} {
		if err := o.complete(false); err == nil {
			t.Errorf("%+v was accepted", o)
		}
	}
}
