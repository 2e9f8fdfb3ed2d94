package lardertest_test

import (
	"crypto/tls"
	"errors"
	"net"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/lardertest"
)

// ping sends PING on a new connection.
func ping(t *testing.T, options *redis.Options) error {
	options.MaxRetries, options.DialTimeout, options.ReadTimeout = -1, time.Minute, time.Minute
	rdb := redis.NewClient(options)
	defer rdb.Close()
	return rdb.Ping(t.Context()).Err()
}

func parseURL(t *testing.T, url string) *redis.Options {
	t.Helper()
	options, err := redis.ParseURL(url)
	if err != nil {
		t.Fatal(err)
	}
	return options
}

func wantError(t *testing.T, err error, prefix string) {
	t.Helper()
	if err == nil || !strings.HasPrefix(err.Error(), prefix) {
		t.Errorf("got the error %v, want one that starts with %q", err, prefix)
	}
}

func TestLoginsSetAfterTheStart(t *testing.T) {
	t.Parallel()
	for name, require := range map[string]func(s *lardertest.Server){
		"RequireAuth":     func(s *lardertest.Server) { s.RequireAuth("p@ss word") },
		"RequireUserAuth": func(s *lardertest.Server) { s.RequireUserAuth("app", "p@ss word") },
		"both":            func(s *lardertest.Server) { s.RequireAuth("first"); s.RequireUserAuth("app", "second") },
		"CONFIG SET":      func(s *lardertest.Server) { s.Do("CONFIG", "SET", "requirepass", "secret") },
	} {
		t.Run(name, func(t *testing.T) {
			s := lardertest.Start(t)
			if require(s); name != "CONFIG SET" { // which lasts until a restart, as in Redis
				s.Restart()
			}
			wantError(t, ping(t, &redis.Options{Addr: s.Addr()}), "NOAUTH")
			wantError(t, ping(t, &redis.Options{Addr: s.Addr(), Password: "lardertest placeholder"}), "WRONGPASS")
			want(t, ping(t, parseURL(t, s.URL())), nil)
			if name == "both" {
				want(t, ping(t, &redis.Options{Addr: s.Addr(), Password: "first"}), nil)
			}
			want(t, s.Do("SET", "k", "v"), "OK")
			s.RequireAuth("")
			want(t, ping(t, &redis.Options{Addr: s.Addr()}), nil)
			want(t, ping(t, parseURL(t, s.URL())), nil)

			s.Do("ACL", "SETUSER", "default", "off", "-@all")
			s.Restart()
			want(t, s.Do("EVAL", "return redis.call('GET', 'k')", 0), "v")
		})
	}
}

func TestTLSWithAGeneratedCertificate(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t, lardertest.TLS, lardertest.Sentinel, "requirepass secret")
	want(t, net.JoinHostPort(s.Host(), s.Port()), s.Addr())
	want(t, strings.HasPrefix(s.URL(), "rediss://"), true)
	anonymous := s.TLSConfig()
	anonymous.Certificates = nil
	s.Restart()
	want(t, ping(t, &redis.Options{Addr: s.Addr(), Password: "secret", TLSConfig: anonymous}), nil)
	if ping(t, &redis.Options{Addr: s.Addr(), Password: "secret"}) == nil {
		t.Error("the address accepts a client without TLS")
	}
	rdb := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: []string{s.SentinelAddr()}, Password: "secret",
		TLSConfig: s.TLSConfig(), ReadTimeout: time.Minute})
	defer rdb.Close()
	want(t, rdb.Set(t.Context(), "k", "v", 0).Err(), nil)

	s.Do("CONFIG", "SET", "tls-auth-clients", "yes")
	if ping(t, &redis.Options{Addr: s.Addr(), Password: "secret", TLSConfig: anonymous}) == nil {
		t.Error("the address accepts a client without a certificate")
	}
	want(t, ping(t, &redis.Options{Addr: s.Addr(), Password: "secret", TLSConfig: s.TLSConfig()}), nil)
	_, err := tls.LoadX509KeyPair(s.TLSFiles())
	want(t, err, nil)
}

func TestInjectedErrors(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t)
	ctx, rdb := t.Context(), newClient(t, s.Addr())
	want(t, rdb.Set(ctx, "k", "old", 0).Err(), nil)

	s.SetError("LOADING injected")
	results, _ := rdb.Pipelined(ctx, func(p redis.Pipeliner) error {
		for range 20 {
			p.Get(ctx, "k")
			p.Set(ctx, "k", "new", 0)
		}
		p.Ping(ctx)
		return nil
	})
	want(t, len(results), 41)
	for _, result := range results {
		wantError(t, result.Err(), "LOADING injected")
	}
	s.Restart()
	wantError(t, ping(t, &redis.Options{Addr: s.Addr()}), "LOADING injected")
	want(t, s.Do("GET", "k"), "old")

	s.SetError("OOM injected", "SET", "config")
	rdb = newClient(t, s.Addr())
	wantError(t, rdb.Set(ctx, "k", "new", 0).Err(), "OOM injected")
	wantError(t, rdb.ConfigGet(ctx, "hz").Err(), "OOM injected")
	_, err := rdb.TxPipelined(ctx, func(p redis.Pipeliner) error { p.Del(ctx, "k"); p.Set(ctx, "k", "new", 0); return nil })
	want(t, err != nil, true)
	want(t, rdb.Get(ctx, "k").Val(), "old")

	s.SetError("")
	want(t, rdb.Set(ctx, "k", "new", 0).Err(), nil)
}

func TestDoStopsOnlyTheGoroutineOfItsTest(t *testing.T) {
	t.Parallel()
	var steps []string
	r := record(t, func(t testing.TB) {
		s := lardertest.Start(t)
		if _, err := s.Try("GETT"); strings.HasPrefix(errors.Unwrap(err).Error(), "ERR unknown command") && !t.Failed() {
			steps = append(steps, "Try")
		}
		var subtest sync.WaitGroup
		subtest.Go(func() {
			s.Do("GETT")
			steps = append(steps, "subtest")
		})
		subtest.Wait()
		s.Do("GETT")
		steps = append(steps, "test")
	})
	want(t, steps, []string{"Try", "subtest"})
	want(t, len(r.failures), 2)
}

func TestKilledServerLeaksNothingWithoutClose(t *testing.T) {
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	lardertest.Start(t).Close() // the runtime opens its poller once
	before, _ := os.ReadDir("/dev/fd")
	for range 3 {
		s, err := lardertest.New()
		if err != nil {
			t.Fatal(err)
		}
		s.Do("PING")
		s.Kill()
	}
	eventually(t, "the descriptors and files are released", func() bool {
		runtime.GC()
		descriptors, _ := os.ReadDir("/dev/fd")
		files, _ := os.ReadDir(tmp)
		return len(descriptors) <= len(before) && len(files) == 0
	})
}
