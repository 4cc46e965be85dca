package console

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/adminapi"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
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
		old, lines := p.fingerprint(), make(chan string, 100)
		go p.follow(t.Context(), nil, func(format string, _ ...any) { lines <- format })

		check(t, makeCertificate(cert, "new"))
		time.Sleep(time.Minute + time.Second)
		if p.fingerprint() != old || len(lines) != 1 || !strings.Contains(<-lines, "keeps its previous certificate") {
			t.Errorf("a certificate without its key: fingerprint %s, was %s; %d more lines", p.fingerprint(), old, len(lines))
		}
		renewKey()
		time.Sleep(time.Minute)
		if p.fingerprint() == old || len(lines) != 1 {
			t.Errorf("a renewed pair: fingerprint %s, was %s; %d lines", p.fingerprint(), old, len(lines))
		}
	})
}

func TestHangupReloadsCertificate(t *testing.T) {
	file := filepath.Join(t.TempDir(), "console.pem")
	check(t, makeCertificate(file, "old"))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	out, in := io.Pipe()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	c := Command()
	c.SetArgs([]string{"--listen", "127.0.0.1:0", "--meta", metatest.Serve(t, nil), "--tls-cert", file, "--tls-key", file})
	c.SetOut(in)
	c.SetErr(in)
	wg.Go(func() { in.CloseWithError(c.ExecuteContext(ctx)) })
	lines := bufio.NewScanner(out)
	lastWord := func() string {
		if !lines.Scan() {
			t.Fatal("the console has exited: ", lines.Err())
		}
		return lines.Text()[strings.LastIndex(lines.Text(), " ")+1:]
	}
	url, old := lastWord(), lastWord()
	check(t, makeCertificate(file, "new"))
	check(t, syscall.Kill(os.Getpid(), syscall.SIGHUP))
	renewed := lastWord()
	conn, err := (&tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}}).DialContext(ctx, "tcp", strings.Trim(strings.TrimPrefix(url, "https:"), "/"))
	check(t, err)
	defer conn.Close()
	if shown := adminapi.Fingerprint(conn.(*tls.Conn).ConnectionState().PeerCertificates[0].Raw); shown != renewed || shown == old {
		t.Errorf("the console shows %s, and printed %s and then %s", shown, old, renewed)
	}
}
