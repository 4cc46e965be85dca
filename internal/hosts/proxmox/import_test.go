package proxmox

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestFill: pieces of zeros are not written, and a stream that ends early is an error.
func TestFill(t *testing.T) {
	data := slices.Concat(bytes.Repeat([]byte{1}, importPiece), make([]byte, importPiece), []byte("tail"))
	device := filepath.Join(t.TempDir(), "device")
	before := bytes.Repeat([]byte{9}, len(data))
	if err := os.WriteFile(device, before, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := fill(t.Context(), device, bytes.NewReader(data), int64(len(data))); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(device)
	if err != nil || !bytes.Equal(got, slices.Concat(data[:importPiece], before[:importPiece], []byte("tail"))) {
		t.Errorf("the device has other data: %v", err)
	}
	err = fill(t.Context(), device, bytes.NewReader(data), int64(len(data))+1)
	if err == nil || !strings.Contains(err.Error(), "the stream ends after 131076 of 131077 bytes") {
		t.Errorf("got %v", err)
	}
}
