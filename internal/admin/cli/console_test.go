package cli

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// TestHangupReloadsCertificate runs in real time, because a signal does not enter virtual time. It waits only for output.
func TestHangupReloadsCertificate(t *testing.T) {
	file := filepath.Join(t.TempDir(), "console.pem")
	writeCertificate(t, file)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	out, in := io.Pipe()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	c := ConsoleCommand()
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
	writeCertificate(t, file)
	if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	renewed := lastWord()
	conn, err := (&tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}}).DialContext(ctx, "tcp", strings.Trim(strings.TrimPrefix(url, "https:"), "/"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if shown := adminapi.Fingerprint(conn.(*tls.Conn).ConnectionState().PeerCertificates[0].Raw); shown != renewed || shown == old {
		t.Errorf("the console shows %s, and printed %s and then %s", shown, old, renewed)
	}
}

// writeCertificate atomically replaces file with a new self-signed certificate and its key.
func writeCertificate(t *testing.T, file string) {
	t.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	key, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	if err := errors.Join(os.WriteFile(file+".new", text, 0o600), os.Rename(file+".new", file)); err != nil {
		t.Fatal(err)
	}
}
