package scenario

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// TestNewHostIsListedAfterDiscovery: a discovery is enough to learn a host's name, even if it succeeds through an entry *.
func TestNewHostIsListedAfterDiscovery(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		const newHost = "iqn.2026-12.com.example:new"
		logIn := func(name, target string) error {
			h, err := wire.Open(t.Context(), w.Gateways[0].Address, wire.Login{Initiator: name, Target: target})
			if err != nil {
				return err
			}
			defer h.Close()
			return h.Logout()
		}
		if logIn(newHost, "") == nil {
			t.Fatal("a host without access has run a discovery")
		}
		w.prints("ashlar session list --refused", newHost+" .* not-allowed")

		w.Must("ashlar target allow %s --initiator '*' --yes", dbTarget)
		must(t, logIn(hostName, ""))
		must(t, logIn(newHost, ""))
		w.prints("ashlar session list --refused", newHost+" .* discovery-only")
		if list := w.Must("ashlar session list --refused"); strings.Contains(list, hostName) || strings.Contains(list, "not-allowed") {
			t.Errorf("the list has a known host, or an obsolete refusal:\n%s", list)
		}
		if notes := fmt.Sprint(w.AwaitHealthy(0).GetNotes()) + w.Must("ashlar session list 2>&1"); strings.Contains(notes, "refused") {
			t.Errorf("a successful discovery is reported as a failure: %s", notes)
		}

		must(t, logIn(newHost, dbTarget))
		time.Sleep(5 * time.Second)
		says(t, w.Must("ashlar session list --refused -o json"), "[]")
	})
}
