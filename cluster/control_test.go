package cluster

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
)

// TestOtherProcessors: a node on another kind of processor is not taken in, whichever way it asks. One that does not tell is.
func TestOtherProcessors(t *testing.T) { inBubble(t, testOtherProcessors) }

func testOtherProcessors(t *testing.T, w *world) {
	a := w.start(aNode(1, ""))
	a.found(1, 3)
	w.eventually("the document is there", func() bool { return len(a.document().Nodes) == 1 })
	joining := Join{Node: aNode(2, "")}
	ask := func(path, processor string, body []byte) (int, string) {
		r := httptest.NewRequest(http.MethodPost, path, bytes.NewReader(body))
		if processor != "" {
			r.Header.Set("Larder-Processor", processor)
		}
		answer := httptest.NewRecorder()
		a.server.Handler.ServeHTTP(answer, r)
		return answer.Code, answer.Body.String()
	}
	join, err := json.Marshal(joining)
	w.check(err)
	op, err := EncodeOp(joining)
	w.check(err)
	for path, body := range map[string][]byte{pathJoin: join, pathOp: op} {
		if code, text := ask(path, "z80", body); code != http.StatusConflict || !strings.Contains(text, "the same CPU architecture") {
			t.Errorf("%s on another processor: %d %s", path, code, text)
		}
	}
	if n := len(a.document().Nodes); n != 1 {
		t.Errorf("%d nodes, though none was taken in", n)
	}
	for path, body := range map[string][]byte{pathJoin: join, pathOp: op} {
		for _, processor := range []string{"", runtime.GOARCH} {
			if code, text := ask(path, processor, body); code != http.StatusOK {
				t.Errorf("%s on %q: %d %s", path, processor, code, text)
			}
		}
	}
}
