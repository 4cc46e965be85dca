package adminapi

import (
	"context"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestMain sets a dead proxy, because a process reads these variables only once.
func TestMain(m *testing.M) {
	for name, value := range map[string]string{"HTTP_PROXY": "http://127.0.0.1:9", "NO_PROXY": "", "no_proxy": ""} {
		_ = os.Setenv(name, value) // the name is valid
	}
	os.Exit(m.Run())
}

// TestDaemonIgnoresProxy: the CSI driver reaches a console although its environment names a proxy.
func TestDaemonIgnoresProxy(t *testing.T) {
	console := httptest.NewServer((&metaserver{}).handler())
	defer console.Close()
	address := strings.Replace(console.URL, "127.0.0.1", "LOCALHOST", 1) // Go exempts only the name in lower case
	client, err := DialAny([]string{address}, "", nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })

	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if _, err := client.Admin().ListVolumes(ctx, &metav1.ListVolumesRequest{}); err != nil {
		t.Error(err)
	}
}
