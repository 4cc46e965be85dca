//go:build e2e

package machines

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// report runs "ashlar cluster report", and returns the unpacked files, with unpacked profiles.
func (m *machine) report(t *testing.T, flags string) map[string]string {
	t.Helper()
	m.run("ashlar cluster report ~/report.tar.gz --force " + flags)
	path := m.path(filepath.Join(m.dir, "system/root/report.tar.gz")) // the home directory is mounted only on the machine
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Fatalf("the archive: %v, %v", info, err)
	}
	unzip := func(packed []byte, err error) []byte {
		r, bad := gzip.NewReader(bytes.NewReader(packed))
		if err = errors.Join(err, bad); err == nil {
			packed, err = io.ReadAll(r)
		}
		if err != nil {
			t.Fatal(err)
		}
		return packed
	}
	files := map[string]string{}
	in := tar.NewReader(bytes.NewReader(unzip(os.ReadFile(path))))
	for h, err := in.Next(); err == nil; h, err = in.Next() {
		content, err := io.ReadAll(in)
		if strings.HasSuffix(h.Name, ".pprof") {
			content = unzip(content, err)
		}
		_, name, _ := strings.Cut(h.Name, "/")
		files[name] = string(content)
	}
	return files
}

// plantSecrets gives the cluster one secret of each kind, and returns them. The user anna is an admin, and otto an operator.
func (m *machine) plantSecrets(t *testing.T) map[string]string {
	secrets := map[string]string{
		"CHAP": "planted-chap-1", "mutual CHAP": "planted-chap-2", "password": "planted-password", "webhook": "planted-hook",
		"authorization": "planted-bearer", "SMTP": "planted-smtp", "etcd": "planted-etcd", "comment": "planted-comment",
	}
	for user, role := range map[string]string{"anna": "admin", "otto": "operator"} {
		var u struct{ Token string }
		m.runJSON("ashlar user create "+user+" --role "+role, &u)
		m.run("ashlar context add " + user + " " + u.Token + " && mv ~/.config/ashlar ~/contexts-" + user)
		secrets["token of "+user] = u.Token
		raw, _ := base64.RawURLEncoding.DecodeString(strings.TrimPrefix(u.Token, "ashlar1."))
		secrets["secret of "+user] = strings.Fields(string(raw))[1]
	}
	m.run(`cd ~ && for s in chap-1 chap-2 password smtp bearer; do echo planted-$s >$s; done &&
		ashlar user password anna --password-file password && ashlar target create iqn.2026-12.com.example:t &&
		ashlar target allow iqn.2026-12.com.example:t --initiator '*' --chap-user u --chap-secret-file chap-1 --mutual-user v --mutual-secret-file chap-2 &&
		ashlar cluster notify add --webhook https://127.0.0.1:9/planted-hook --authorization-file bearer &&
		ashlar cluster notify add --email ops@example.com --smtp 127.0.0.1:9 --smtp-user u --smtp-password-file smtp`)
	m.try("ashlar cluster notify test") // fails, which leaves errors in the log and the status
	seal := strings.TrimSpace(m.run("od -An -v -tx1 /var/lib/ashlar/identity/seal.key | tr -d ' \n'"))
	raw, _ := hex.DecodeString(seal)
	secrets["seal key"], secrets["seal key in hex"] = strings.TrimSpace(string(raw)), seal
	secrets["machine key"] = strings.TrimSpace(m.run("sed -n '/BEGIN.*PRIVATE/{n;n;p}' /var/lib/ashlar/identity/machine.pem"))
	m.run(`printf '# planted-comment\netcd-password: planted-etcd\n' >>/etc/ashlar/machine.yaml`)
	m.awaitOutput("ashlar cluster status --verbose", "etcd-password")
	return secrets
}

// TestReport collects a report from a context, with a dead machine, and without a metaserver. None has a secret.
func TestReport(t *testing.T) {
	s := newSite(t)
	m1, m2 := s.add("m1"), s.add("m2")
	tokens := joinTokens(t, m1.run(readme(t, "ashlar setup --disk")), 3)[:2] // the last is for a witness
	m2.join(tokens[0])
	secrets := m1.plantSecrets(t)
	secrets["join token"] = tokens[1]
	expect := func(files, want map[string]string) {
		t.Helper()
		for name, text := range want {
			if content := files[name]; content == "" || !strings.Contains(content, text) {
				t.Errorf("%s lacks %q: %.2000s\nmissing.txt: %s", name, text, content, files["missing.txt"])
			}
		}
		for name, content := range files {
			for kind, secret := range secrets {
				if strings.Contains(content, secret) {
					t.Errorf("%s has the %s", name, kind)
				}
			}
		}
	}
	m2.run("kill -QUIT " + m2.processOf("gateway"))
	m2.awaitOutput("ashlar machine show m2 -o json", `"restarts": ?1`)
	m2.awaitOutput("ashlar cluster report - | tar xzO --wildcards '*/m2/gateway/metrics.txt'", "ashlar_gateway")

	as := func(user string) string {
		m1.run("rm -rf ~/.config/ashlar; cp -r ~/contexts-" + user + " ~/.config/ashlar")
		return "--context " + user
	}
	m1.refuses("ashlar cluster report ~/refused.tar.gz "+as("otto"), "admin")
	m1.run("! ls ~/refused*")
	files := m1.report(t, as("anna"))
	expect(files, map[string]string{
		"cluster/status.json": "cluster_id", "cluster/events.json": "m2", "cluster/notifications.json": "webhook", "versions.txt": "gateway m2",
		"machines/m1/supervisor/machine.yaml": "name: m1", "machines/m1/metaserver/log.jsonl": "AllowInitiator", "machines/m2/gateway/crash.jsonl": "SIGQUIT",
		"machines/m2/chunkserver-1/config.yaml": "dir: /srv", "machines/m2/chunkserver-1/metrics.txt": "ashlar_", "machines/m2/etcd/heap.pprof": "inuse_space",
		"machines/m2/gateway/cpu.pprof": "cpu", "machines/m2/metaserver/goroutines.txt": "election",
	})
	if files["missing.txt"] != "" {
		t.Errorf("missing:\n%s", files["missing.txt"])
	}

	cutPower(m2)
	m1.awaitStatus("Machine m2 is down")
	expect(m1.report(t, "--context anna"), map[string]string{"missing.txt": "machines/m2: ", "machines/m1/gateway/metrics.txt": ""})

	cutPower(m1)
	m2.boot()
	m2.run(`echo 'etcd: ["https://root:planted-etcd@127.0.0.1:9"]' >>/etc/ashlar/machine.yaml`)
	m2.awaitOutput("cat /var/lib/ashlar/run/metaserver.yaml", "planted-etcd")
	m2.awaitOutput("ashlar machine upgrade", "runs version")
	expect(m2.report(t, ""), map[string]string{
		"missing.txt": "the cluster's state", "machines/m2/metaserver/config.yaml": "REDACTED@127.0.0.1:9", "machines/m2/chunkserver-1/goroutines.txt": "multiraft",
	})
}
