package client_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/larder-db/larder/client"
)

// NewAPI returns a service that allows each customer perHour requests per hour, across all of its processes. The Account header identifies
// the customer.
func NewAPI(db *client.DB, perHour int) http.Handler {
	limits := client.NewLimiter(db, "requests:", client.Bucket(perHour, time.Hour, perHour))
	if err := limits.Err(); err != nil {
		panic(err) // the limits are invalid
	}
	service := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "hello,", r.Header.Get("Account"))
	})
	return limits.Handler(service, func(r *http.Request) string { return r.Header.Get("Account") })
}

// An HTTP API with a rate limit per customer.
func Example_api() {
	db := client.OpenLarder() // client.Open("larder://cache-0") in a program
	defer db.Close()
	api := NewAPI(db, 2)

	for _, account := range []string{"ada", "ada", "ada", "bob"} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
		r.Header.Set("Account", account)
		api.ServeHTTP(w, r)
		fmt.Println(w.Code, account)
	}

	// Output:
	// 200 ada
	// 200 ada
	// 429 ada
	// 200 bob
}
