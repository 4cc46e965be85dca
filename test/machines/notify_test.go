//go:build e2e

package machines

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// notifyReceiver is a webhook. It keeps one line for each notice, such as "started machine-down m2".
type notifyReceiver struct {
	mu      sync.Mutex
	notices []string
}

func (r *notifyReceiver) ServeHTTP(_ http.ResponseWriter, q *http.Request) {
	var body struct {
		Alarms []struct{ State, Alarm, Machine string }
	}
	_ = json.NewDecoder(q.Body).Decode(&body) // a damaged body shows as a missing notice
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, a := range body.Alarms {
		r.notices = append(r.notices, a.State+" "+a.Alarm+" "+a.Machine)
	}
}

// await waits until the receiver has exactly these notices.
func (r *notifyReceiver) await(t *testing.T, want ...string) {
	t.Helper()
	eventually(t, "the notifications", func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if !slices.Equal(r.notices, want) {
			return fmt.Errorf("got %q, want %q", r.notices, want)
		}
		return nil
	})
}

// TestFaultNotifications: a machine that fails and returns gives one start and one end, although the active metaserver
// is killed in between.
func TestFaultNotifications(t *testing.T) {
	s := newSite(t)
	receiver := &notifyReceiver{}
	l, err := net.Listen("tcp", s.address(100)+":0")
	e2e.Must(t, err)
	server := &http.Server{Handler: receiver}
	go server.Serve(l) //nolint:errcheck // it ends with Close
	defer server.Close()
	m1 := s.add("m1")
	m2 := s.add("m2")
	m3 := s.add("m3")
	tokens := joinTokens(t, m1.run(readme(t, "ashlar setup --disk")), 3)[:2] // the last is for a witness
	m2.join(tokens[0])
	m3.join(tokens[1])
	m1.awaitCluster(m1, m2, m3)
	m1.run(fmt.Sprintf("echo http://%s/hush | ashlar cluster notify add --webhook-file - && ashlar cluster notify test", l.Addr()))

	cutPower(m3)
	receiver.await(t, "started machine-down m3")
	eventually(t, "the delivery to be stored", func() error {
		_, _, err := m1.try("ashlar cluster notify list -o json | grep '\"queued\": 0'")
		return err
	})
	var status struct{ Metaservers []struct{ Address string } } // the active one is first
	m1.runJSON("ashlar cluster status", &status)
	active := m1
	if status.Metaservers[0].Address == m2.address+":7400" {
		active = m2
	}
	active.run(`for p in /proc/[0-9]*; do if [ "$(cut -d '' -f 2 $p/cmdline)" = metaserver ]; then kill -9 ${p#/proc/} && killed=1; fi; done; [ $killed ]`)
	eventually(t, "the exit to be recorded", func() error {
		_, _, err := m1.try("ashlar cluster events --kind daemon | grep 'the metaserver exited'")
		return err
	})
	m1.awaitStatus("Machine m3 is down")
	m3.boot()
	m1.awaitCluster(m1, m2, m3)
	receiver.await(t, "started machine-down m3", "ended machine-down m3")

	history := m2.run("ashlar cluster events")
	t.Log("\n" + history + m2.run("ashlar cluster notify list"))
	for _, text := range []string{"Machine m3 joined", "Machine m3 is down", "A machine is down (machine m3)", "The service on machine m3 started"} {
		if n := strings.Count(history, text); n != 1 {
			t.Errorf("%d events with %q", n, text)
		}
	}
	if out := m1.run("ashlar cluster audit; ashlar cluster notify list -o json; cat /var/log/ashlar* /var/log/ashlar/* 2>/dev/null; true"); strings.Contains(out, "hush") {
		t.Error("the URL is shown")
	}
}
