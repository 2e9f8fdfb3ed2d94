package client

import (
	"context"
	"errors"
	"sync"
	"testing"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/metric/noop"
)

// told is a meter provider that counts what it is told, by the attributes that say what it was.
type told struct {
	noop.MeterProvider
	mu   sync.Mutex
	seen map[string]int
}

type toldMeter struct {
	noop.Meter
	*told
}

type toldCounter struct {
	noop.Int64Counter
	*told
}

type toldHistogram struct {
	noop.Float64Histogram
	*told
}

func (p *told) Meter(string, ...metric.MeterOption) metric.Meter { return toldMeter{told: p} }

func (m toldMeter) Int64Counter(string, ...metric.Int64CounterOption) (metric.Int64Counter, error) {
	return toldCounter{told: m.told}, nil
}

func (m toldMeter) Float64Histogram(string, ...metric.Float64HistogramOption) (metric.Float64Histogram, error) {
	return toldHistogram{told: m.told}, nil
}

func (c toldCounter) Add(_ context.Context, n int64, options ...metric.AddOption) {
	set := metric.NewAddConfig(options).Attributes()
	c.note(set, "larder.cache.prefix", "larder.cache.from", int(n))
}

func (h toldHistogram) Record(_ context.Context, _ float64, options ...metric.RecordOption) {
	set := metric.NewRecordConfig(options).Attributes()
	h.note(set, "db.operation.name", "error.type", 1)
}

func (p *told) note(set attribute.Set, first, second attribute.Key, n int) {
	a, _ := set.Value(first)
	b, _ := set.Value(second)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.seen[a.AsString()+" "+b.AsString()] += n
}

func (p *told) of(what string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.seen[what]
}

func TestWhatIsMeasured(t *testing.T) {
	provider := &told{seen: map[string]int{}}
	before := otel.GetMeterProvider()
	otel.SetMeterProvider(provider)
	s := commonServer(t, 0)
	db := connect(t, s)
	otel.SetMeterProvider(before)

	prefix := t.Name() + ":"
	cache := NewCache[string](db, prefix, Keep{})
	equal(t, "v")(cache.Get(t.Context(), "k", gives("v")))
	eventually(t, "the value is kept", func() bool {
		_, building := cache.builds.Load(prefix + "k") // a Get that joins the build sends nothing
		return !building && s.ask(t, "EXISTS", prefix+"k") == int64(1)
	})
	equal(t, "v")(cache.Get(t.Context(), "k", never[string](t)))
	if _, err := cache.GetMany(t.Context(), []string{"k", "l"}, shouts); err != nil {
		t.Error(err)
	}
	s.ask(t, "RPUSH", prefix+"list", "x")
	equal(t, "v")(cache.Get(t.Context(), "list", gives("v")))
	for what, want := range map[string]int{
		prefix + " built": 2, prefix + " fresh": 2, prefix + " without": 1,
		"CACHE.FETCH ": 2, "PIPELINE CACHE.FETCH ": 1, "CACHE.FETCH WRONGTYPE": 1,
	} {
		if got := provider.of(what); got != want {
			t.Errorf("%q: %d times, not %d", what, got, want)
		}
	}
}

func TestErrorsHaveFewNames(t *testing.T) {
	for want, err := range map[string]error{
		"MISCONF":    newReplyError("MISCONF the disk is full"),
		"ERR":        newReplyError("ERR syntax error"),
		"canceled":   context.Canceled,
		"timeout":    context.DeadlineExceeded,
		"connection": errors.New("broken pipe"),
	} {
		if got := errorType(err); got != want {
			t.Errorf("%v is %q, not %q", err, got, want)
		}
	}
}
