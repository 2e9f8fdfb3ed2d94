package main

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

func TestStatusShowsANodeThatDoesNotAnswerAsDown(t *testing.T) {
	var out strings.Builder
	err := printReport(&out, &status.Report{Nodes: []status.NodeReport{
		{Node: metadata.Node{Client: "a:1", State: metadata.NodeUp}, Answers: true},
		{Node: metadata.Node{Client: "b:1", State: metadata.NodeUp}},
		{Node: metadata.Node{Client: "c:1", State: metadata.NodeGone}},
	}})
	if want := regexp.MustCompile(`a:1 +- +up +yes.*\n.*b:1 +- +down +no.*\n.*c:1 +- +gone +no`); err != nil || !want.MatchString(out.String()) {
		t.Errorf("got %v, want the states up, down and gone:\n%s", err, out.String())
	}
}

func TestOnlyTheLastSpanOfAClusterIsTheNewest(t *testing.T) {
	var out strings.Builder
	at := func(seconds int64) time.Time { return time.Unix(seconds, 0) }
	err := printSpans(&out, []listedSpan{{"a", at(1), at(2), true}, {"a", at(3), at(3), true}, {"b", at(4), at(5), true}})
	if want := regexp.MustCompile(`until more log is archived +a\n.*the newest +a\n.*the newest +b\n`); err != nil || !want.MatchString(out.String()) {
		t.Errorf("got %v, want one newest span per cluster:\n%s", err, out.String())
	}
}
