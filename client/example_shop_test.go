package client_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/client"
)

// Product is a row of the shop's table.
type Product struct {
	ID, Shop, Name string
	Cents          int
}

// Table simulates a database.
type Table struct {
	mu      sync.Mutex
	rows    map[string]Product
	Queries int
}

func (t *Table) find(matches func(Product) bool) []Product {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.Queries++
	var found []Product
	for _, p := range t.rows {
		if matches(p) {
			found = append(found, p)
		}
	}
	slices.SortFunc(found, func(a, b Product) int { return cmp.Compare(a.ID, b.ID) })
	return found
}

// save stores a product, and returns its previous shop.
func (t *Table) save(p Product) (shop string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.rows == nil {
		t.rows = map[string]Product{}
	}
	shop = cmp.Or(t.rows[p.ID].Shop, p.Shop)
	t.rows[p.ID] = p
	return shop
}

// Shop serves single products and each shop's product list. Both are cached, with the shop's tag.
type Shop struct {
	db       *client.DB
	table    *Table
	products *client.Cache[Product]
	lists    *client.Cache[[]Product]
}

func NewShop(db *client.DB, table *Table) *Shop {
	return &Shop{
		db: db, table: table,
		products: client.NewCache[Product](db, "product:", client.Keep{Fresh: time.Hour, None: time.Minute}),
		lists:    client.NewCache[[]Product](db, "products-of:", client.Keep{Fresh: time.Hour}),
	}
}

func (s *Shop) product(ctx context.Context, id string) (Product, error) {
	found := s.table.find(func(p Product) bool { return p.ID == id })
	if len(found) == 0 {
		return Product{}, client.ErrNone
	}
	client.Tag(ctx, "shop:"+found[0].Shop)
	return found[0], nil
}

func (s *Shop) productsOf(ctx context.Context, shop string) ([]Product, error) {
	client.Tag(ctx, "shop:"+shop)
	return s.table.find(func(p Product) bool { return p.Shop == shop }), nil
}

func (s *Shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx := r.Context()
	kind, id, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	var result any
	var err error
	switch {
	case r.Method == http.MethodPut:
		var p Product
		if err = json.NewDecoder(r.Body).Decode(&p); err == nil {
			old := s.table.save(p)
			err = s.products.Delete(ctx, p.ID) // a new product has a cached negative result without a tag
			for _, shop := range slices.Compact([]string{old, p.Shop}) {
				err = errors.Join(err, s.db.DeleteTag(ctx, "shop:"+shop))
			}
		}
	case kind == "products":
		result, err = s.products.Get(ctx, id, s.product)
	default:
		result, err = s.lists.Get(ctx, id, s.productsOf)
	}
	switch {
	case errors.Is(err, client.ErrNone):
		http.NotFound(w, r)
	case err != nil:
		http.Error(w, "try again", http.StatusServiceUnavailable)
	case result != nil:
		_ = json.NewEncoder(w).Encode(result) // the client may have disconnected
	}
}

// A shop whose pages are cached, and are invalidated as soon as a product changes.
func Example_shop() {
	db := client.OpenLarder() // client.Open("larder://cache-0") in a program
	defer db.Close()
	table := &Table{}
	shop := NewShop(db, table)

	request := func(method, path, body string) {
		w := httptest.NewRecorder()
		shop.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body)))
		fmt.Print(w.Code, " ", cmp.Or(w.Body.String(), "saved\n"))
	}
	request("PUT", "/products/1", `{"ID": "1", "Shop": "7", "Name": "honey", "Cents": 450}`)
	request("GET", "/products/1", "")
	request("GET", "/shops/7", "")
	request("PUT", "/products/1", `{"ID": "1", "Shop": "7", "Name": "honey", "Cents": 500}`)
	request("GET", "/shops/7", "")

	// Output:
	// 200 saved
	// 200 {"ID":"1","Shop":"7","Name":"honey","Cents":450}
	// 200 [{"ID":"1","Shop":"7","Name":"honey","Cents":450}]
	// 200 saved
	// 200 [{"ID":"1","Shop":"7","Name":"honey","Cents":500}]
}
