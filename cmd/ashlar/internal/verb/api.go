package verb

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/adminapi"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/format"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// addAPIFlags adds the flags for the way through a console.
func addAPIFlags(c *cobra.Command) {
	c.Flags().String("api", os.Getenv("ASHLAR_API"), "`URL` of a console to call instead of the metaservers (or ASHLAR_API)")
	c.Flags().String("api-fingerprint", os.Getenv("ASHLAR_API_FINGERPRINT"), "`SHA256` of the console's certificate (or ASHLAR_API_FINGERPRINT)")
	c.Flags().String("token-file", os.Getenv("ASHLAR_TOKEN_FILE"), "`FILE` with the token for --api (or ASHLAR_TOKEN_FILE)")
}

// dialAPI makes a client for the console in the flags of a command. It returns nil if the command goes to the metaservers.
func dialAPI(c *cobra.Command) (*metaclient.Client, error) {
	api, file := c.Flag("api"), c.Flag("token-file")
	direct := c.Flag("meta").Changed || c.Flag("context").Changed || c.Flag("identity-dir").Changed
	switch {
	case direct && api.Changed:
		return nil, errors.New("--api names a console: leave out --meta, --context and --identity-dir")
	case (direct || api.Value.String() == "") && file.Changed:
		return nil, errors.New("--token-file is for --api: metaservers take the token of a context (ashlar context add)")
	case direct || api.Value.String() == "":
		return nil, nil //nolint:nilnil // there is no console
	}
	token := ""
	if name := file.Value.String(); name != "" {
		content, err := os.ReadFile(name)
		if err != nil {
			return nil, fmt.Errorf("--token-file: %w", err)
		}
		text, err := format.DecodeText(content)
		if err != nil {
			return nil, fmt.Errorf("--token-file: %s %w", name, err)
		}
		v, err := trust.ParseInvitation(text)
		if err != nil {
			return nil, fmt.Errorf("--token-file: %s: %w", name, err)
		}
		token = v.String()
	}
	client, err := adminapi.Dial(api.Value.String(), token, c.Flag("api-fingerprint").Value.String())
	if err != nil {
		return nil, fmt.Errorf("--api: %w", err)
	}
	return client, nil
}
