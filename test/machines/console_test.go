//go:build e2e

package machines

import (
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// visitor uses the pages of a machine's console, as a browser without JavaScript does.
type visitor struct {
	m      *machine
	client *http.Client
}

// visit returns a visitor who accepts only the certificate with a fingerprint, or any if that is empty.
func (m *machine) visit(fingerprint string) *visitor {
	jar, err := cookiejar.New(nil)
	e2e.Must(m.t, err)
	config := &tls.Config{InsecureSkipVerify: true, VerifyConnection: func(s tls.ConnectionState) error {
		sum := sha256.Sum256(s.PeerCertificates[0].Raw)
		if got := hex.EncodeToString(sum[:]); fingerprint != "" && !strings.EqualFold(got, strings.ReplaceAll(fingerprint, ":", "")) {
			return fmt.Errorf("the fingerprint is %s, want %s", got, fingerprint)
		}
		return nil
	}}
	return &visitor{m, &http.Client{Jar: jar, Timeout: 2 * time.Minute, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}}
}

var markup = regexp.MustCompile(`<[^>]*>`)

// fetch returns the text of a page. With a form, given as a query string, it posts that.
func (v *visitor) fetch(path, form string) (string, error) {
	method := http.MethodGet
	if form != "" {
		method = http.MethodPost
	}
	q, err := http.NewRequestWithContext(v.m.t.Context(), method, "https://"+v.m.address+":7490"+path, strings.NewReader(form))
	e2e.Must(v.m.t, err)
	q.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r, err := v.client.Do(q)
	if err != nil {
		return "", err
	}
	defer r.Body.Close()
	page, err := io.ReadAll(r.Body)
	return strings.Join(strings.Fields(html.UnescapeString(markup.ReplaceAllString(string(page), " "))), " "), err
}

// await repeats fetch until the page has each of the texts, and returns it.
func (v *visitor) await(path, form string, texts ...string) (page string) {
	v.m.t.Helper()
	eventually(v.m.t, fmt.Sprintf("%s with %q", path, texts), func() (err error) {
		page, err = v.fetch(path, form)
		for _, text := range texts {
			if err == nil && !strings.Contains(page, text) {
				err = fmt.Errorf("the page is: %s", page)
			}
		}
		return err
	})
	return page
}

func (v *visitor) signIn(password string) {
	v.m.t.Helper()
	v.await("/sign-in", "do=password&user=admin&password="+url.QueryEscape(password), "Overview")
	v.await("/account", "", "Password for admin")
}

// TestConsoleOfMachines adds and removes machines through their consoles, which follow a rotation of the certificate
// authority and a change of address.
func TestConsoleOfMachines(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1")
	m2 := s.add("m2")
	m3 := s.add("m3")
	var first struct {
		Fingerprint string `json:"console_fingerprint"`
		Password    string `json:"admin_password"`
	}
	m1.runJSON("ashlar setup --disk /srv/d1", &first)
	if first.Fingerprint == "" {
		t.Fatal("setup has printed no fingerprint")
	}
	v := m1.visit(first.Fingerprint)
	const invite = "do=invite&role=metaserver&role=chunkserver&role=gateway"
	v.await("/machines", invite, "No password yet?") // the machine's certificate would permit it
	v.signIn(first.Password)
	for _, m := range []*machine{m2, m3} {
		page := v.await("/machines", invite, "ashlar setup --join")
		m.run(regexp.MustCompile(`ashlar setup --join \S+`).FindString(page) + " --disk /srv/d1")
	}
	m1.awaitHealthy()
	v.await("/machine?name=m3", "", "State up", "etcd voting member", "chunkserver 3 /srv/d1 up", "m3 /dev/loop")

	m1.run("ashlar cluster rotate-ca")
	v.await("/", "", "Machines 3 of 3 up")
	other := m2.visit("")
	other.signIn(first.Password)

	m1.setAddress(s.address(11))
	m1.run("ashlar setup --address " + m1.address)
	v.signIn(first.Password)
	other.await("/machine?name=m1", "", "State up", m1.address+":7500")
	m1.awaitHealthy()

	const host = "iqn.2026-12.com.example:db-1"
	var binding struct{ Target string }
	m2.run("ashlar volume create db --size 1G")
	m2.runJSON("ashlar volume bind db --no-chap --to "+host, &binding)
	attach(t, host, binding.Target, m1.address+":3260").awaitIO()
	other.await("/hosts", "", host, "1 of 3")
	cutPower(m1)
	other.await("/", "", "Machine m1 is down", "Remove machine m1", host+" no path")
	other.await("/charts?kind=disk&id=1", "", "In use, as last reported", "Directory /srv/d1")
	other.await("/remove?kind=gateway&name=m1", "do=remove&typed=m1", "Gateway removed")
	other.await("/remove?kind=chunkserver&name=1", "do=remove&typed=1", "Removal of disk 1", "Its data is being rebuilt")
	other.await("/remove?kind=machine&name=m1", "do=remove&typed=m1", "The machine is being removed")
	other.await("/", "", "Machines 2 of 2 up")
}

// TestConsoleOfPlannedWork upgrades, maintains and shuts down a cluster through the console of a machine that is
// restarted on the way. One sign-in lasts through all of it.
func TestConsoleOfPlannedWork(t *testing.T) {
	s := newSite(t)
	all := s.setUpMachines()
	m1 := all[0]
	v := m1.visit("")
	token := strings.TrimSpace(m1.run("ashlar user create anna --role admin"))
	const user = "anna (admin)"
	v.await("/sign-in", "do=token&token="+url.QueryEscape(token), user)
	v.await("/upgrade", "", "Each machine runs the version that is installed on it")

	next := s.variant("n")
	install(next, m1)
	v.await("/upgrade", "", "cannot start yet", "different versions installed")
	v.await("/machine?name=m1", "", "Running version "+s.current().version, "Installed version "+next.version)
	install(next, all...)
	v.await("/upgrade?step=start", "", "restart their daemons with version "+next.version)
	v.await("/upgrade", "do=start&step=start&version="+url.QueryEscape(next.version), ": running")
	v.await("/upgrade", "do=pause", ": paused")
	v.await("/", "", "is paused")
	v.await("/upgrade", "do=resume", ": running")
	for n := 1; n <= len(all); n++ { // each machine has its own hang guard
		eventually(t, fmt.Sprint("the upgrade of machine ", n), func() error {
			page, err := v.fetch("/upgrade", "")
			if err == nil && !regexp.MustCompile(fmt.Sprintf("[%d-3] of 3 machines done", n)).MatchString(page) {
				err = fmt.Errorf("the page is: %s", page)
			}
			return err
		})
	}
	v.await("/upgrade", "", next.version+": done", user)
	checkRuns(next, all...)
	v.await("/events?kind=upgrade", "", next.version)

	v.await("/machine?name=m2", "do=maintenance&step=maintenance&for=1h", "Maintenance set")
	v.await("/machine?name=m2", "", "Ok to stop? yes", "Maintenance ready")
	v.await("/machine?name=m3", "", "Ok to stop? no")
	v.await("/machine?name=m2", "do=end-maintenance", "Maintenance ended")
	v.await("/machine?name=m2", "do=drain&step=drain", "Start the drain") // refused: the replicas have nowhere to go

	v.await("/shutdown", "", "The ashlar service exits on m1, m2, m3")
	page, err := v.fetch("/shutdown", "do=shutdown&typed=shut+down")
	if err != nil || !strings.Contains(page, "Stopping the") || !strings.Contains(page, "To start the cluster again") {
		t.Fatalf("the last page: %v %s", err, page)
	}
	awaitStopped(all...)
	cutPower(all...)
	for _, m := range all {
		m.boot()
	}
	v.await("/shutdown?started=yes", "", "The cluster is running", user)
}
