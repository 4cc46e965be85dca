package cli

import (
	"context"
	"io"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// readToken parses the token in arg, or reads it from standard input if arg is "-".
func readToken(ctx context.Context, arg string, stdin io.Reader) (*trust.Invitation, error) {
	if arg == "-" {
		var err error
		if arg, err = readStdin(ctx, stdin); err != nil {
			return nil, err
		}
	}
	return trust.ParseInvitation(arg)
}

// readStdin returns the text on standard input, which should be a token.
func readStdin(ctx context.Context, stdin io.Reader) (string, error) {
	defer awaited.On(ctx, awaited.Named("the token on standard input"))()
	return readText("-", stdin)
}

// tokenOut is a new token in JSON.
type tokenOut struct {
	Token string `json:"token"`
	// ExpiresUnixMs is 0 for a token that never expires.
	ExpiresUnixMs int64 `json:"expires_unix_ms"`
}

// printToken prints only the token on stdout, so that it can be piped. The advice goes to stderr.
func printToken(inv *invocation, r *metav1.InviteReply, advice string) error {
	defer inv.Err.Note("%s The token is shown only once. Expires: %s.", advice, utcTime(r.GetExpiresUnixMs()))
	return inv.Print(tokenOut{r.GetInvitation(), r.GetExpiresUnixMs()}, func(w io.Writer) { writeRow(w, r.GetInvitation()) })
}
