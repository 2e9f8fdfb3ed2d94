package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/client"
)

// These tests run the example applications with several DBs in place of several processes: on one node, on three nodes with a failover, and
// on a redis-server.

// persist retries an idempotent operation, because a failover may outlast the retries of a single call.
func persist(t *testing.T, do func() error) {
	t.Helper()
	var err error
	for range 20 {
		if err = do(); err == nil {
			return
		}
	}
	t.Error(err)
}

func TestShop(t *testing.T) {
	client.OnEachServer(t, func(t *testing.T, connect func() *client.DB, failover func()) {
		table := &Table{}
		shops := []*Shop{NewShop(connect(), table), NewShop(connect(), table)}
		request := func(shop *Shop, method, path, body string) (answer string) {
			persist(t, func() error {
				w := httptest.NewRecorder()
				shop.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body)))
				if answer = w.Body.String(); w.Code != http.StatusOK {
					return fmt.Errorf("%s %s: %d %s", method, path, w.Code, answer)
				}
				return nil
			})
			return answer
		}
		const products = 20
		price := 0
		round := func(duringWrites func()) (queries int) {
			price++
			var all sync.WaitGroup
			for i := range products {
				all.Go(func() {
					body, err := json.Marshal(Product{ID: fmt.Sprint(i), Shop: "7", Cents: price})
					if err != nil {
						t.Error(err)
					}
					request(shops[i%2], http.MethodPut, "/products", string(body))
				})
			}
			duringWrites()
			all.Wait()
			before := table.Queries
			for i := range 100 {
				all.Go(func() {
					text := request(shops[i%2], http.MethodGet, "/shops/7", "")
					if n := strings.Count(text, fmt.Sprintf(`"Cents":%d}`, price)); n != products {
						t.Errorf("%d of %d products cost %d: %s", n, products, price, text)
					}
				})
			}
			all.Wait()
			return table.Queries - before
		}
		// A tag that was deleted in the same millisecond causes an extra query. A process also queries the table until it has found a new
		// leader, and a busy machine may cause an election in any round.
		cachedRound := func() {
			client.Eventually(t, "100 requests lead to 10 queries at most", func() bool { return round(func() {}) <= 10 || t.Failed() })
		}
		cachedRound()
		round(failover)
		cachedRound()
	})
}

func TestJob(t *testing.T) {
	client.OnEachServer(t, func(t *testing.T, connect func() *client.DB, failover func()) {
		ledger := &Ledger{}
		var invoices []string
		for i := range 100 {
			invoices = append(invoices, fmt.Sprint("invoice ", i))
		}
		var all sync.WaitGroup
		for range 4 {
			db := connect()
			for i := range 5 {
				all.Go(func() {
					persist(t, func() error { return Payday(t.Context(), db, ledger, invoices[:20*(i+1)]) })
				})
			}
		}
		failover()
		all.Wait()
		for _, invoice := range invoices {
			if ledger.Paid[invoice] != 1 {
				t.Errorf("%s was paid %d times", invoice, ledger.Paid[invoice])
			}
		}
		reports := client.NewCache[string](connect(), "report:", client.Keep{})
		var report string
		client.Eventually(t, "the server answers", func() bool { // a busy machine may cause another election
			var err error
			report, err = reports.Peek(context.Background(), "payday")
			return err == nil || errors.Is(err, client.ErrMissing)
		})
		if !strings.HasSuffix(report, "invoices were paid") {
			t.Errorf("the report is %q, want the number of paid invoices", report)
		}
	})
}

func TestAPI(t *testing.T) {
	client.OnEachServer(t, func(t *testing.T, connect func() *client.DB, failover func()) {
		const perHour = 50
		var served, undecided [2]atomic.Int64
		request := func(api http.Handler, account int) {
			// A busy machine may cause an election. Requests then pass without rate limit headers, and may or may not have been counted.
			for range 200 {
				w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
				r.Header.Set("Account", fmt.Sprint(account))
				api.ServeHTTP(w, r)
				switch {
				case w.Code == http.StatusTooManyRequests:
				case w.Code != http.StatusOK:
					t.Errorf("%d %s", w.Code, w.Body)
				case w.Header().Get("RateLimit-Limit") != "":
					served[account].Add(1)
				default:
					undecided[account].Add(1)
					time.Sleep(250 * time.Millisecond)
					continue
				}
				return
			}
			t.Error("the server made no decision in 200 attempts")
		}
		var all sync.WaitGroup
		apis := []http.Handler{NewAPI(connect(), perHour), NewAPI(connect(), perHour)}
		for i := range 300 {
			if i == 250 {
				all.Wait()
				failover()
				apis = []http.Handler{NewAPI(connect(), perHour), NewAPI(connect(), perHour)} // the first two APIs have cached their refusals
			}
			all.Go(func() { request(apis[i%2], i/2%2) })
		}
		all.Wait()
		for account := range served {
			if n := served[account].Load(); n+undecided[account].Load() < perHour || n > perHour+1 { // the bucket may have refilled by one
				t.Errorf("customer %d was served %d times, want %d", account, n, perHour)
			}
		}
	})
}
