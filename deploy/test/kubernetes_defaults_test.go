//go:build linux

package test

import (
	"bufio"
	"net"
	"strings"
)

// useDefaultAuth removes the password of baseValues.
func (r *release) useDefaultAuth() {
	delete(r.values, "auth")
	r.password = ""
}

// publicIP is reserved for documentation, and is in no private network.
const publicIP = "198.51.100.1"

// pingFromOutside returns the reply to a client without a password, whose address is not private.
func (r *release) pingFromOutside(address string) string {
	r.t.Helper()
	r.sh("ip address replace " + publicIP + "/32 dev lo") // in the cluster's network namespace
	dialer := net.Dialer{Timeout: replyTimeout, LocalAddr: &net.TCPAddr{IP: net.ParseIP(publicIP)}}
	conn, err := dialer.Dial("tcp", address)
	r.check(err)
	defer func() { _ = conn.Close() }()
	reply, err := (&connection{conn, bufio.NewReader(conn)}).do("PING")
	if reply == "" {
		r.check(err)
	}
	return reply
}

// showPassword runs the command with which the chart's notes print the generated password.
const showPassword = `helm get notes larder | grep 'get secret' | sh`

// defaultPassword checks that a new release has a password, which upgrades and a reinstallation keep.
func defaultPassword(r *release) {
	r.useDefaultAuth()
	r.upgrade("")
	r.password = r.sh(showPassword)
	r.await(3)
	for _, pod := range r.pods() {
		if got := r.pingFromOutside(pod.Status.PodIP + ":6379"); !strings.HasPrefix(got, "-NOAUTH") {
			r.t.Errorf("%s answers a client without a password with %q, want NOAUTH", pod.Name, got)
		}
	}
	r.upgrade("")
	r.sh("helm uninstall larder")
	eventually(r.t, "all pods are gone", func() bool { return len(r.pods()) == 0 })
	r.install("")
	if got := r.sh(showPassword); got != r.password {
		r.t.Errorf("the password has changed from %q to %q", r.password, got)
	}
}

// defaultImage runs the image without any setting.
func defaultImage(r *release) {
	r.useDefaultAuth()
	r.until("kubectl run plain --image registry.test/larder:current") // the namespace may still lack its service account
	r.until("kubectl exec plain -- /larder health")
	r.until("kubectl wait pod plain --for condition=Ready") // the status gets the address after the container has started
	address := r.get("pod/plain", ".status.podIP") + ":6379"
	if got := r.ask(address, "PING"); got != "+PONG" {
		r.t.Errorf("a client in a private network gets %q, want PONG", got)
	}
	if got := r.pingFromOutside(address); !strings.HasPrefix(got, "-DENIED") {
		r.t.Errorf("a client with a public address gets %q, want DENIED", got)
	}
}

// upgradeWithDefaults checks that the password that the last chart has generated survives an upgrade and a rollback.
func upgradeWithDefaults(r *release) {
	r.useDefaultAuth()
	r.launchEarlier(lastVersion)
	r.password = r.sh(showPassword)
	r.await(3)
	r.set("finalizeAfter: never")
	r.unnoticed(func() {
		r.install(currentImage)
		r.sh("helm rollback larder")
		r.await(3)
		r.install(currentImage)
	})
	if got := r.sh(showPassword); got != r.password {
		r.t.Errorf("the password has changed from %q to %q", r.password, got)
	}
	r.checkNoRestarts()
}

// upgradeWithoutPassword checks that an upgrade with the default values never locks out the clients of a release without a password.
func upgradeWithoutPassword(r *release) {
	r.useDefaultAuth()
	r.set("auth: {none: true}")
	r.installEarlier(lastVersion)
	r.useDefaultAuth()
	r.unnoticed(func() {
		r.install(currentImage)
		r.sh("kubectl exec larder-0 -- /larder cluster finalize")
		r.install("")
	})
	for _, pod := range r.pods() {
		if got := r.pingFromOutside(pod.Status.PodIP + ":6379"); got != "+PONG" {
			r.t.Errorf("%s answers a client with a public address with %q, want PONG", pod.Name, got)
		}
	}
	r.checkNoRestarts()
}
