package main

import (
	"context"
	"io"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// TestGeneratedClient generates a client from the OpenAPI file that a cluster serves, and manages a volume with it.
func TestGeneratedClient(t *testing.T) {
	testenv.Slow(t)
	testenv.Need(t, "oapi-codegen")
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute) // it compiles the client
	t.Cleanup(cancel)
	meta := netip.MustParseAddrPort(startKept(ctx, t, t.TempDir(), nil).Meta)
	console := "http://" + netip.AddrPortFrom(meta.Addr(), meta.Port()+90).String()

	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata/openapi")); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "openapi.json"), download(ctx, t, console+adminapi.OpenAPIPath), 0o600); err != nil {
		t.Fatal(err)
	}
	run := func(name string, args ...string) string {
		c := exec.CommandContext(ctx, name, args...)
		c.Dir = dir
		out, err := c.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", c, err, out)
		}
		return string(out)
	}
	run("oapi-codegen", "-package", "main", "-generate", "types,client", "-o", "client.go", "openapi.json")
	run("go", "build", "-o", "client", ".")
	const want = `created db with 1073741824 bytes
the same request: 200, changed true
another request: 409 already_exists
resized: changed true
resized: changed false
listed db with 2147483648 bytes
`
	if got := run("./client", console); got != want {
		t.Errorf("the client prints:\n%s\nwant:\n%s", got, want)
	}
}

func download(ctx context.Context, t *testing.T, url string) []byte {
	t.Helper()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s: %v", url, response.Status, err)
	}
	return body
}
