package verb

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/format"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// secretFileMax bounds a file with a secret, in bytes.
const secretFileMax = 4096

// ReadSecret reads a secret from a file, "-" for stdin, without the line end; empty for no file. Secrets are not
// taken as arguments, because other users of the machine can see arguments.
func ReadSecret(ctx context.Context, flag, name string) (string, error) {
	var from io.Reader
	switch name {
	case "":
		return "", nil
	case "-":
		from = os.Stdin
		defer awaited.On(ctx, awaited.Named("a secret on stdin ("+flag+" -)"))()
	default:
		f, err := os.Open(name)
		if err != nil {
			return "", fmt.Errorf("%s: %w", flag, err)
		}
		defer f.Close() //nolint:errcheck // only read
		from = f
	}
	b, err := io.ReadAll(io.LimitReader(from, secretFileMax))
	if err != nil {
		return "", fmt.Errorf("%s: %w", flag, err)
	}
	secret, err := format.DecodeLine(b)
	if err != nil {
		return "", fmt.Errorf("%s: %s %w", flag, name, err)
	}
	return secret, nil
}
