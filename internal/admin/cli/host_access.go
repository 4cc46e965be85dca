package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// chapFlags are the CHAP flags of "volume bind" and "target allow".
type chapFlags struct {
	user, secretFile, oldSecretFile string
	mutualUser, mutualSecretFile    string
	none, long                      bool
}

// register adds the flags that both commands have.
func (f *chapFlags) register(c *cobra.Command) {
	c.Flags().StringVar(&f.user, "chap-user", "", "CHAP `USER` name of the host")
	c.Flags().StringVar(&f.secretFile, "chap-secret-file", "", "read the CHAP secret (12 to 16 bytes) from `FILE`, or - for stdin")
	c.Flags().BoolVar(&f.none, "no-chap", false, "let the host log in without a secret: anyone who knows its initiator name can then use its volumes")
}

// read checks the flags and reads the secrets. It returns a function that makes the request for an initiator.
func (f *chapFlags) read(ctx context.Context) (func(initiator string) adminapi.Access, error) {
	switch {
	case f.none && f.user+f.secretFile+f.oldSecretFile+f.mutualUser+f.mutualSecretFile != "":
		return nil, errors.New("--no-chap removes all credentials: omit it, or omit the other CHAP flags")
	case (f.user == "") != (f.secretFile == ""):
		return nil, errors.New("CHAP requires both a user and a secret: specify --chap-user and --chap-secret-file")
	case (f.mutualUser == "") != (f.mutualSecretFile == ""):
		return nil, errors.New("mutual CHAP requires both a user and a secret: specify --mutual-user and --mutual-secret-file")
	}
	secret, err := readSecret(ctx, "--chap-secret-file", f.secretFile)
	if err != nil {
		return nil, err
	}
	oldSecret, err := readSecret(ctx, "--chap-old-secret-file", f.oldSecretFile)
	if err != nil {
		return nil, err
	}
	mutualSecret, err := readSecret(ctx, "--mutual-secret-file", f.mutualSecretFile)
	if err != nil {
		return nil, err
	}
	return func(initiator string) adminapi.Access {
		return adminapi.Access{NoCHAP: f.none, LongSecrets: f.long, Initiator: &metav1.Initiator{
			Name: initiator, ChapUser: f.user, ChapSecret: secret, ChapOldSecret: oldSecret, MutualUser: f.mutualUser, MutualSecret: mutualSecret,
		}}
	}, nil
}

// warnOfChange reports credentials that a host no longer has.
func (inv *invocation) warnOfChange(initiator string, c adminapi.Change) {
	if c.CHAPRemoved {
		writeRow(inv.Err, "CHAP is no longer required for: "+initiator)
	}
	if c.Warning != "" {
		writeRow(inv.Err, c.Warning)
	}
}

// distinctHosts checks the values of a flag that names hosts, and returns them without duplicates. An empty value is
// rejected, because it would select all hosts.
func distinctHosts(flag string, values []string) ([]string, error) {
	var hosts []string
	for _, v := range values {
		if v == "" {
			return nil, fmt.Errorf("--%s is empty: specify a value or omit the flag", flag)
		}
		if err := format.CheckText(v); err != nil {
			return nil, fmt.Errorf("--%s: %q %w", flag, v, err)
		}
		if !containsFold(hosts, v) {
			hosts = append(hosts, v)
		}
	}
	return hosts, nil
}

func containsFold(names []string, name string) bool {
	return slices.ContainsFunc(names, func(other string) bool { return strings.EqualFold(other, name) })
}

// forEachHost calls change for all hosts, even after an error: a mistyped name must not leave another host with access.
// The error names the hosts for which change has failed. Each host has a --timeout of its own, because the user may be asked.
func (inv *invocation) forEachHost(ctx context.Context, hosts []string, change func(ctx context.Context, host string) error) error {
	if len(hosts) == 1 {
		return change(ctx, hosts[0])
	}
	var errs []error
	var reasons []string
	failed := map[string][]string{}
	for _, host := range hosts {
		one, cancel := inv.restartTimeout(ctx)
		err := change(one, host)
		cancel()
		if err == nil {
			continue
		}
		errs = append(errs, err)
		reason := status.Convert(err).Message()
		if failed[reason] == nil {
			reasons = append(reasons, reason)
		}
		failed[reason] = append(failed[reason], host)
	}
	if len(errs) == 0 {
		return nil
	}
	text := fmt.Sprintf("the command has failed for %d of %d hosts", len(errs), len(hosts))
	for _, reason := range reasons {
		text += "\n" + strings.Join(failed[reason], ", ") + ": " + reason
	}
	return &callError{text, errors.Join(errs...)}
}
