package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/larder-db/larder/client"
)

// The examples are those of docs/go-client.md, which a test compares with them.

type User struct{ Name string }

// users is the database of the examples.
type users struct{}

func (users) User(_ context.Context, id string) (User, error) {
	if id != "42" {
		return User{}, client.ErrNone
	}
	fmt.Println("the database is asked")
	return User{Name: "Ada"}, nil
}

func (users) Users(_ context.Context, ids []string) (map[string]User, error) {
	all := map[string]User{}
	for _, id := range ids {
		all[id] = User{Name: "user " + id}
	}
	return all, nil
}

var store users

func ExampleOpen() {
	db, err := client.Open("larder://app:secret@cache-0:6379,cache-1:6379")
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
}

func ExampleCache() {
	db := client.OpenLarder()
	defer db.Close()
	ctx := context.Background()

	users := client.NewCache[User](db, "user:", client.Keep{
		Fresh: 5 * time.Minute,  // after this, one caller reloads the value …
		Stale: time.Hour,        // … while the others get the stale one
		None:  30 * time.Second, // how long to remember that an item does not exist
		Near:  10_000,           // values cached in this process, until they change
	})

	for range 2 {
		user, err := users.Get(ctx, "42", store.User)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(user.Name)
	}

	_, err := users.Get(ctx, "43", store.User)
	fmt.Println(errors.Is(err, client.ErrNone))

	// Output:
	// the database is asked
	// Ada
	// Ada
	// true
}

func ExampleCache_GetMany() {
	db := client.OpenLarder()
	defer db.Close()
	ctx := context.Background()
	users := client.NewCache[User](db, "member:", client.Keep{})

	all, err := users.GetMany(ctx, []string{"1", "2", "3"}, store.Users)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(len(all), all["2"].Name)

	// Output: 3 user 2
}

func ExampleCache_Expire() {
	db := client.OpenLarder()
	defer db.Close()
	ctx := context.Background()
	users := client.NewCache[User](db, "changed:", client.Keep{Stale: time.Hour})

	// The row has changed: the next reader reloads it, and the stale value is served until then.
	if err := users.Expire(ctx, "42"); err != nil {
		log.Print(err)
	}
	// The row was deleted, or the old value must not be served.
	if err := users.Delete(ctx, "42"); err != nil {
		log.Print(err)
	}

	// Output:
}

func ExampleLimiter() {
	db := client.OpenLarder()
	defer db.Close()
	ctx := context.Background()

	api := client.NewLimiter(db, "api:", client.Bucket(10, time.Hour, 2), client.Window(5000, 24*time.Hour))

	for range 3 {
		d, err := api.Allow(ctx, "customer 7")
		if err != nil {
			log.Print(err) // the server is unreachable, and api.OnError determines d.OK
		}
		fmt.Println(d.OK, d.Remaining, d.RetryAfter.Round(time.Minute))
	}

	// Output:
	// true 1 0s
	// true 0 0s
	// false 0 6m0s
}

func ExampleLimiter_Handler() {
	db := client.OpenLarder()
	defer db.Close()
	api := client.NewLimiter(db, "web:", client.Bucket(1, time.Hour, 1))
	mux := http.NewServeMux()

	byAccount := func(r *http.Request) string { return r.Header.Get("Account") }
	handler := api.Handler(mux, byAccount)

	for range 2 {
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
		fmt.Println(w.Code, w.Header().Get("Retry-After") != "")
	}

	// Output:
	// 404 false
	// 429 true
}

func pay(_ context.Context, token int64) error {
	fmt.Println("paid under a token:", token > 0)
	return nil
}

func ExampleMutex() {
	db := client.OpenLarder()
	defer db.Close()
	ctx := context.Background()

	err := func() error {
		lock, err := db.Mutex("invoice:7").Lock(ctx)
		if err != nil {
			return err
		}
		defer lock.Unlock()
		return pay(lock.Context(), lock.Token())
	}()
	fmt.Println(err)

	// Output:
	// paid under a token: true
	// <nil>
}

func ExampleOpenWith() {
	secret := func() string { return "from a file that is renewed" }
	db, err := client.OpenWith("larder://cache-0", client.Options{
		Logger: slog.Default(), // logs when the server becomes unreachable, and when it recovers
		Credentials: func(context.Context) (user, password string, err error) {
			return "app", secret(), nil // called for each connection
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
}

func ExampleMutex_Do() {
	db := client.OpenLarder()
	defer db.Close()
	ctx := context.Background()

	err := db.Mutex("invoice:8").Do(ctx, func(ctx context.Context, token int64) error {
		return pay(ctx, token) // ctx ends if the lock is lost
	})
	fmt.Println(err)

	// Output:
	// paid under a token: true
	// <nil>
}

func ExampleCache_Put() {
	db := client.OpenLarder()
	defer db.Close()
	ctx := context.Background()
	totals := client.NewCache[int](db, "total:", client.Keep{})

	if err := totals.Put(ctx, "today", 42); err != nil {
		log.Print(err)
	}
	total, err := totals.Peek(ctx, "today") // client.ErrMissing if it is not in the cache
	fmt.Println(total, err)

	// Output: 42 <nil>
}

func ExampleTag() {
	db := client.OpenLarder()
	defer db.Close()
	ctx := context.Background()

	products := client.NewCache[[]string](db, "products:", client.Keep{})
	load := func(ctx context.Context, shop string) ([]string, error) {
		client.Tag(ctx, "shop:"+shop)
		return []string{"honey", "jam"}, nil
	}

	of7, err := products.Get(ctx, "7", load)
	fmt.Println(of7, err)

	err = db.DeleteTag(ctx, "shop:7")
	fmt.Println(err)

	_, err = products.Peek(ctx, "7")
	fmt.Println(errors.Is(err, client.ErrMissing))

	// Output:
	// [honey jam] <nil>
	// <nil>
	// true
}

func ExampleErrHeld() {
	db := client.OpenLarder()
	defer db.Close()
	ctx := context.Background()
	report := db.Mutex("report")
	report.Life = time.Hour // should its holder die
	lock, err := report.Lock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer lock.Unlock()

	_, err = report.TryLock(ctx)
	if held, ok := errors.AsType[client.ErrHeld](err); ok {
		fmt.Println("the lock is held for up to", held.For.Round(time.Minute))
	}

	// Output: the lock is held for up to 1h0m0s
}

func ExampleRing() {
	a, b := client.OpenLarder(), client.OpenLarder()
	defer a.Close()
	defer b.Close()
	ctx := context.Background()

	ring, err := client.NewRing(map[string]*client.DB{"a": a, "b": b})
	if err != nil {
		log.Fatal(err)
	}
	users := client.Each(ring, func(db *client.DB) *client.Cache[User] {
		return client.NewCache[User](db, "ring:", client.Keep{})
	})

	user, err := users.For("42").Get(ctx, "42", store.User)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(user.Name)

	for cache, ids := range users.Split([]string{"1", "2", "3"}) {
		all, err := cache.GetMany(ctx, ids, store.Users)
		if err != nil {
			log.Fatal(err)
		}
		for _, user := range all {
			fmt.Println(user.Name)
		}
	}

	// Unordered output:
	// the database is asked
	// Ada
	// user 1
	// user 2
	// user 3
}
