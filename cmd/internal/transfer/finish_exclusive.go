package transfer

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"
)

// A Finish that fails unpauses the source, on whose pause a concurrent one would rely. So each gives its connections to
// the masters a name, and then looks for the name of another. Of two concurrent ones, at least one sees the other. The
// name ends with the connection, so a process that dies leaves nothing behind.

const finishNamePrefix = "larder-import-finish-"

var errOtherFinish = errors.New("another larder import finish is switching over from this source: try again when it has ended")

// excludeOtherFinishes fails if another Finish uses one of the masters, or if a Sentinel monitors one. A master that does not
// list its clients passes only with PausesOthers.
func (o *Finish) excludeOtherFinishes(all []pausedMaster) error {
	name := finishNamePrefix + rand.Text()
	for _, s := range all {
		s.deadline = time.Now().Add(catchUpTimeout)
		_, err := s.callStrings("CLIENT", "SETNAME", name)
		if _, isRefused := errors.AsType[ServerError](err); err == nil || isRefused { // it still sees the others
			err = s.awaitNoOtherFinish(name)
		}
		switch _, isRefused := errors.AsType[ServerError](err); {
		case isRefused && !o.PausesOthers:
			return refuseUnchecked("a Sentinel or another switchover would end the pause", err)
		case err != nil && !isRefused:
			return fmt.Errorf("the source at %s: %w", s.address, err)
		}
	}
	return nil
}

// awaitNoOtherFinish waits briefly, because the master may not have noticed yet that an earlier Finish has exited.
func (s pausedMaster) awaitNoOtherFinish(ownName string) error {
	for round := 1; ; round++ {
		r, err := s.callStrings("CLIENT", "LIST", "TYPE", "normal")
		if err != nil {
			return err
		}
		clients := string(r.text)
		if strings.Count(clients, " name="+finishNamePrefix) == strings.Count(clients, " name="+ownName) {
			return checkNoSentinels(clients)
		}
		if round == probeRounds {
			return errOtherFinish
		}
		time.Sleep(probeInterval)
	}
}
