//go:build e2e

package machines

import (
	"crypto/tls"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// callConsole sends a request to the machine's console, and returns the status and the body of the response.
func (m *machine) callConsole(method, path, token, body string) (status int, text string) {
	m.t.Helper()
	req, err := http.NewRequestWithContext(m.t.Context(), method, "https://"+m.address+":7490"+path, strings.NewReader(body))
	e2e.Must(m.t, err)
	req.Header.Set("Content-Type", "application/json")
	if !strings.HasPrefix(body, "{") {
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	selfSigned := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true} //nolint:gosec // the test's own console
	resp, err := selfSigned.RoundTrip(req)
	e2e.Must(m.t, err)
	defer resp.Body.Close()
	content, err := io.ReadAll(resp.Body)
	e2e.Must(m.t, err)
	return resp.StatusCode, string(content)
}

// TestConsoleLendsNoRights: the console of a machine holds a certificate that may do everything. A visitor has only the rights of
// their own token, also in a mixed cluster, whose metaservers accept callers without one.
func TestConsoleLendsNoRights(t *testing.T) {
	m := newSite(t).add("m1")
	m.run("ashlar setup --disk /srv/d1")
	token := func(name, role string) string {
		return strings.TrimSpace(m.run("ashlar user create " + name + " --role " + role))
	}
	viewer := token("v", "viewer")
	operator := token("o", "operator")
	revoked := token("r", "admin")
	m.run("ashlar user remove r")
	const admin, trust, create = "/ashlar.meta.v1.Admin/", "/ashlar.meta.v1.Trust/", `{"name":"x","size":"1073741824","logicalBlock":512}`
	for _, access := range []string{"closed", "mixed"} {
		m.run("ashlar cluster set access " + access + " --force")
		for _, c := range []struct {
			who, token, path, body string
			want                   int
		}{
			{"nobody", "", admin + "ListVolumes", "{}", http.StatusUnauthorized},
			{"nobody", "", admin + "CreateVolume", create, http.StatusUnauthorized},
			{"a removed admin", revoked, trust + "ListUsers", "{}", http.StatusUnauthorized},
			{"a viewer", viewer, admin + "ListVolumes", "{}", http.StatusOK},
			{"a viewer", viewer, admin + "CreateVolume", create, http.StatusForbidden},
			{"an operator", operator, trust + "InviteMachine", `{"roles":["metaserver"]}`, http.StatusForbidden},
		} {
			if got, text := m.callConsole(http.MethodPost, c.path, c.token, c.body); got != c.want {
				t.Errorf("%s cluster: %s gets %d for %s, want %d: %s", access, c.who, got, c.path, c.want, text)
			}
		}
		for _, page := range []string{"/", "/charts", "/volumes", "/cluster", "/users", "/audit"} {
			if got, _ := m.callConsole(http.MethodGet, page, "", ""); got == http.StatusOK {
				t.Errorf("%s cluster: %s is shown without a sign-in", access, page)
			}
		}
		m.callConsole(http.MethodPost, "/volumes", "", "do=create&name=x&size=1G")
	}
	m.refuses("ashlar volume show x", "x")
	if got, text := m.callConsole(http.MethodPost, admin+"CreateVolume", operator, create); got != http.StatusOK {
		t.Errorf("an operator gets %d: %s", got, text)
	}
	if audit := m.run("ashlar cluster audit | grep CreateVolume"); strings.Contains(audit, "machine m1") {
		t.Errorf("a visitor acted as the machine: %s", audit)
	}
}

// TestNewClusterIsLocalUntilClosed stops a first machine just before its certificate is made.
func TestNewClusterIsLocalUntilClosed(t *testing.T) {
	s := newSite(t)
	m1, m2 := s.add("m1"), s.add("m2")
	m1.run("mkdir -p /etc/ashlar /var/lib/ashlar/{identity,etcd}; touch /var/lib/ashlar/etcd/new-cluster; " + writeSealKey +
		"; install -m 600 /etc/seal.key /var/lib/ashlar/identity; echo '{name: m1, zone: z, address: " + m1.address + "}' >/etc/ashlar/machine.yaml" +
		"; setsid -f ashlar machine run >>/var/log/boot.log 2>&1 </dev/null")
	m1.retry("ashlar volume list" + m1.meta())
	m2.refuses("ashlar volume list --timeout 1s"+m1.meta(), m1.address)
	m1.run("ashlar cluster init" + m1.meta())
	m2.run("ashlar machine join " + m1.retry("ashlar machine token --roles metaserver"+m1.meta()))
	m2.retry("ashlar volume list" + m1.meta())
}

// awaitLog waits until the service has logged a text since the last boot.
func (m *machine) awaitLog(text string) {
	m.t.Helper()
	m.retry("grep -q '" + text + "' /var/log/boot.log")
}

// TestFaultServiceStartsAnyway boots a machine without its address, its disk, a valid file, and free space on its system disk.
// Once it is removed, it runs nothing.
func TestFaultServiceStartsAnyway(t *testing.T) {
	s := newSite(t)
	m1, m2 := s.add("m1"), s.add("m2")
	m1.run("ashlar setup --disk /srv/d1")
	m2.run("ashlar setup --disk /srv/d1 --join " + m1.run("ashlar machine token --roles chunkserver,gateway"))
	awaitState := func(text string) {
		t.Helper()
		m1.retry("{ ashlar cluster status; ashlar machine list; } | tee /dev/stderr | grep -E '" + text + "'")
	}

	address := m2.address
	m2.run("echo 'disks: oops' >>/etc/ashlar/machine.yaml; sed -i s/nofail/noauto/ /etc/fstab; sync -f /etc")
	cutPower(m2)
	m2.address = s.address(77)
	m2.boot()
	m2.awaitLog("the machine does not have the address " + address)
	m2.setAddress(address)
	awaitState("is the disk mounted")
	awaitState(`machine.yaml:[0-9]+: key "disks"`)
	m2.mountImage()
	m2.run("sed -i s/noauto/nofail/ /etc/fstab; sed -i /oops/d /etc/ashlar/machine.yaml")
	awaitState("^m2 .* up ")
	m1.retry("ashlar cluster status >/run/status && ! grep machine.yaml /run/status")

	m2.run("echo 'overrides: {gateway: {log-level: warn}, chunkserver: {readers: 4}}' >/etc/next.yaml; cat /etc/ashlar/machine.yaml >>/etc/next.yaml; sync -f /etc")
	m2.run(`for size in 1G 16M 256K 4K; do while fallocate -l $size /var/lib/fill.$((++n)) 2>/dev/null; do :; done; sync -f /etc; done`)
	m2.run("! head -c 1 /dev/zero >/var/lib/more 2>/dev/null; mv /etc/next.yaml /etc/ashlar/machine.yaml; sync -f /etc")
	cutPower(m2)
	awaitState("m2 is down")
	m2.boot()
	awaitState("^m2 .* up ")
	m2.run(`test $(grep -la 'config./proc/self/fd/[3]' /proc/[0-9]*/cmdline | wc -l) = 2; rm /var/lib/fill.*`)

	m1.retry("ashlar machine remove m2 --force --yes")
	const noDaemons = `! grep -la '^ashlar.\(chunkserver\|gateway\)' /proc/[0-9]*/cmdline | grep .`
	m2.awaitLog("this machine was removed")
	m2.retry(noDaemons)
	m2.run("rm /var/log/boot.log; sync -f /etc")
	cutPower(m1, m2)
	m2.boot()
	m2.awaitLog("this machine was removed")
	m2.run("! grep 'started a daemon' /var/log/boot.log")
}
