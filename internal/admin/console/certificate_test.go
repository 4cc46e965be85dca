package console

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestCertificateFollowsFiles(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		cert, key := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
		renewKey := func() {
			content, err := os.ReadFile(cert)
			check(t, err)
			check(t, os.WriteFile(key, content, 0o600))
		}
		check(t, makeCertificate(cert, "old"))
		renewKey()
		p, err := (&Options{CertFile: cert, KeyFile: key}).certificate("")
		check(t, err)
		old := p.fingerprint()
		lines := make(chan string, 100)
		go p.follow(t.Context(), nil, func(format string, _ ...any) { lines <- format })

		check(t, makeCertificate(cert, "new"))
		time.Sleep(time.Minute + time.Second)
		if p.fingerprint() != old || len(lines) != 1 || !strings.Contains(<-lines, "Keeping the previous certificate") {
			t.Errorf("a certificate without its key: fingerprint %s, was %s; %d more lines", p.fingerprint(), old, len(lines))
		}
		renewKey()
		time.Sleep(time.Minute)
		if p.fingerprint() == old || len(lines) != 1 {
			t.Errorf("a renewed pair: fingerprint %s, was %s; %d lines", p.fingerprint(), old, len(lines))
		}
	})
}

func TestFingerprintSurvivesNewAddress(t *testing.T) {
	o := &Options{Dir: filepath.Join(t.TempDir(), "console")}
	if _, err := StoredFingerprint(o.Dir); err == nil {
		t.Error("a fingerprint before the first start")
	}
	_, err := o.certificate("192.0.2.1")
	check(t, err)
	printed, err := StoredFingerprint(o.Dir)
	check(t, err)
	moved, err := o.certificate("192.0.2.2")
	check(t, err)
	if moved.fingerprint() != printed {
		t.Errorf("the fingerprint was %s, and is %s", printed, moved.fingerprint())
	}
}
