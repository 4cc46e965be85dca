package cli

import (
	"io"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// readInput reads a file of at most limit bytes, or stdin for "-".
func readInput(name string, stdin io.Reader, limit uint64) ([]byte, error) {
	if name == "-" {
		return format.ReadAll("standard input", stdin, limit)
	}
	return format.ReadFile(name, limit)
}
