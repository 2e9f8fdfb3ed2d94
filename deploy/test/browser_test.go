package test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// tab is the console in its own browser window. Browser errors, such as violations of the content security policy, fail the test.
type tab struct {
	t   *testing.T
	ctx context.Context
}

// longBrowserTest skips a test in make check, which only opens every view, logs in and edits values. The workflow of a release
// runs all tests.
func longBrowserTest(t *testing.T) {
	t.Helper()
	if os.Getenv("LARDER_TEST_ALL") != "1" && os.Getenv("LARDER_TEST_RELEASE") != "1" {
		t.Skip("only make test-all runs this test: it drives a browser")
	}
}

// open shows a view of a server's console.
func open(t *testing.T, s *server, view string, width int64) *tab {
	t.Helper()
	return openURL(t, "http://127.0.0.1:"+s.admin+"/#"+view, width)
}

// openURL shows a page of 127.0.0.1. It accepts the self-signed certificates of tests.
func openURL(t *testing.T, url string, width int64) *tab {
	t.Helper()
	path := ""
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if found, err := exec.LookPath(name); err == nil {
			path = found
			break
		}
	}
	if path == "" {
		if os.Getenv("CI") == "true" {
			t.Fatal("there is no chromium")
		}
		t.Skip("there is no chromium")
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.NoSandbox, chromedp.DisableGPU,
		chromedp.UserDataDir(t.TempDir()), chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"),
		chromedp.Flag("ignore-certificate-errors", strings.HasPrefix(url, "https:")), chromedp.WSURLReadTimeout(waitTimeout))
	all, end := chromedp.NewExecAllocator(context.WithoutCancel(t.Context()), options...)
	ctx, closeTab := chromedp.NewContext(all)
	b := &tab{t, ctx}
	var mu sync.Mutex
	var browserErrors, failedRequests []string
	if err := chromedp.Listen(ctx, func(event any) {
		message := ""
		switch e := event.(type) {
		case *log.EventEntryAdded:
			if e.Entry.Source == log.EntrySourceNetwork { // some tests expect errors from the server
				mu.Lock()
				defer mu.Unlock()
				failedRequests = append(failedRequests, e.Entry.Text+" "+e.Entry.URL)
				return
			}
			// A test may focus a field before the frame in which the browser would apply autofocus.
			if !strings.HasPrefix(e.Entry.Text, "Autofocus processing was blocked") {
				message = fmt.Sprintf("%s: %s %s", e.Entry.Source, e.Entry.Text, e.Entry.URL)
			}
		case *runtime.EventExceptionThrown:
			message = fmt.Sprintf("%s %v", e.ExceptionDetails.Text, e.ExceptionDetails.Exception)
		case *runtime.EventConsoleAPICalled:
			message = fmt.Sprintf("console.%s: %v", e.Type, e.Args)
		}
		if message != "" {
			mu.Lock()
			defer mu.Unlock()
			browserErrors = append(browserErrors, message)
		}
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			b.picture("failed")
		}
		closeTab()
		end()
		mu.Lock()
		defer mu.Unlock()
		if t.Failed() {
			t.Logf("failed requests: %q", failedRequests)
		}
		for _, message := range browserErrors {
			t.Errorf("browser error: %s", message)
		}
	})
	b.do(chromedp.EmulateViewport(width, 800), chromedp.Navigate(url))
	return b
}

// act runs an action in the tab, with a timeout.
func act[T any](b *tab, action chromedp.Action[T]) T {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, waitTimeout)
	defer cancel()
	value, err := chromedp.Run(ctx, action)
	if err != nil {
		b.t.Fatal(err)
	}
	return value
}

func (b *tab) do(actions ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	act(b, chromedp.Steps(actions...))
}

// ask returns the value of a JavaScript expression. It awaits a promise.
func ask[T any](b *tab, expression string) T {
	b.t.Helper()
	return act(b, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
}

// js runs a JavaScript statement.
func (b *tab) js(statement string) {
	b.t.Helper()
	act(b, chromedp.Evaluate[chromedp.Void](statement))
}

// until waits for an expression to be true.
func (b *tab) until(expression string) {
	b.t.Helper()
	for end := time.Now().Add(waitTimeout); !ask[bool](b, "!!("+expression+")"); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			b.t.Fatalf("%s is still false; page text:\n%s", expression, ask[string](b, "document.body.innerText"))
		}
	}
}

// sees waits for a text on the page. Non-breaking spaces match ordinary ones.
func (b *tab) sees(text string) {
	b.t.Helper()
	b.until(`document.body.innerText.replace(/[\u00a0\u202f]/g, " ").includes(` + quoted(text) + `)`)
}

func quoted(text string) string {
	b, err := json.Marshal(text)
	if err != nil {
		panic(err) // every string can be encoded
	}
	return string(b)
}

// find runs an action on an element, with retries. If the page replaces the element, chromedp keeps waiting for the old one.
func (b *tab) find(action chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	for end := time.Now().Add(waitTimeout); ; {
		ctx, cancel := context.WithTimeout(b.ctx, waitTimeout/12)
		_, err := chromedp.Run(ctx, action)
		cancel()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			b.t.Fatalf("%v; page text:\n%s", err, ask[string](b, "document.body.innerText"))
		}
	}
}

// press clicks the button, link or checkbox with the given name.
func (b *tab) press(name string) {
	b.t.Helper()
	const called = "[normalize-space(translate(., '\u00a0\u202f', '  '))=%[1]s]" // non-breaking spaces match ordinary ones
	b.find(chromedp.Click(fmt.Sprintf("//button"+called+" | //a"+called+" | //label"+called+"/input", quoted(name)), chromedp.NodeVisible))
}

// click clicks the first element that matches a CSS selector.
func (b *tab) click(selector string) {
	b.t.Helper()
	b.find(chromedp.Click(chromedp.CSS(selector), chromedp.NodeVisible))
}

// awaitEffects waits for the effects of what the page has rendered, which can move the focus. Preact runs them after the next frame.
func (b *tab) awaitEffects() {
	b.t.Helper()
	ask[bool](b, `new Promise(done => requestAnimationFrame(() => setTimeout(done, 0, true)))`)
}

// fill replaces the text of the field whose label has the given prefix.
func (b *tab) fill(label, text string) {
	b.t.Helper()
	field := fmt.Sprintf(`//label[starts-with(normalize-space(), %s)]//*[self::input or self::textarea]`, quoted(label))
	b.find(chromedp.WaitVisible(field))
	b.awaitEffects()
	b.find(chromedp.Focus(field, chromedp.NodeVisible))
	b.js("document.activeElement.select()")
	b.do(chromedp.KeyEvent(kb.Backspace), chromedp.KeyEvent(text))
}

// walk presses a key until an expression is true for the focused element e.
func (b *tab) walk(key, expression string) {
	b.t.Helper()
	for range 200 {
		if ask[bool](b, "(e => !!("+expression+"))(document.activeElement)") {
			return
		}
		b.do(chromedp.KeyEvent(key))
	}
	b.t.Fatalf("the keyboard does not lead to %s, but to %s", expression, ask[string](b, "document.activeElement.outerHTML"))
}

func (b *tab) dark(on bool) {
	b.t.Helper()
	scheme := map[bool]string{true: "dark", false: "light"}[on]
	b.do(func(ctx context.Context, t *chromedp.Target) (chromedp.Void, error) {
		_, err := cdp.Call(ctx, t, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
		})
		return chromedp.Void{}, err
	})
}

// picture saves a screenshot in the directory LARDER_PICTURES, if that is set.
func (b *tab) picture(name string) {
	dir := os.Getenv("LARDER_PICTURES")
	if dir == "" {
		return
	}
	image := act(b, chromedp.FullScreenshot(100))
	if err := os.WriteFile(filepath.Join(dir, strings.ReplaceAll(b.t.Name()+"-"+name, "/", "-")+".png"), image, 0o600); err != nil {
		b.t.Error(err)
	}
}
