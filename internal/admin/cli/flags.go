package cli

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"google.golang.org/grpc/codes"
)

// sizeFlag is a flag whose value is a number of bytes.
type sizeFlag uint64

// Set, String and Type implement pflag.Value.
func (z *sizeFlag) Set(s string) error {
	n, err := format.ParseSize(s)
	*z = sizeFlag(n)
	return err
}

func (z *sizeFlag) String() string { return format.Size(uint64(*z)) }

// Type names the value in the help text.
func (z *sizeFlag) Type() string { return "SIZE" }

// nonEmptyFlags are the flags whose omission has a broad meaning: all hosts, every gateway, no authentication. An empty
// value probably comes from an unset shell variable, so it is rejected.
var nonEmptyFlags = map[string]bool{
	"unbind from": true, "diff from": true, "create from": true, "redirect gateway": true, "chap-user": true, "chap-secret-file": true, "chap-old-secret-file": true,
	"context": true, "mutual-user": true, "mutual-secret-file": true,
	"limit iops": true, "limit bandwidth": true, "limit burst": true, "limit weight": true,
	"repository": true, "repository-url": true, "endpoint": true, "credentials-file": true, "key-file": true, "create snapshot": true,
	"chap-file": true, "fill portal": true, "restore into": true, "restore to": true, "restore suffix": true, "schedule backup": true, "schedule keep-backups": true,
	"create prefix": true, "create quota": true, "list selector": true,
	"default-schedule selector": true, "default-schedule pool": true, "default-schedule backup": true, "default-schedule keep-backups": true,
}

// checkArgs rejects empty arguments, empty values for nonEmptyFlags, and values with stray characters (see
// format.CheckText).
func checkArgs(c *cobra.Command, args []string) error {
	for _, a := range args {
		if a == "" {
			return fmt.Errorf("an argument is empty: %s", strings.TrimSuffix(c.UseLine(), " [flags]"))
		}
		if err := format.CheckText(a); err != nil {
			return fmt.Errorf("%q %w", a, err)
		}
	}
	var err error
	c.Flags().Visit(func(f *pflag.Flag) {
		text := f.Value.String()
		why := format.CheckText(text)
		switch {
		case err != nil:
		case text == "" && (nonEmptyFlags[f.Name] || nonEmptyFlags[c.Name()+" "+f.Name]):
			err = fmt.Errorf("--%s is empty: specify a value or omit the flag", f.Name)
		case why != nil && !strings.HasSuffix(f.Name, "-file") && c.Name()+" "+f.Name != "create from":
			err = fmt.Errorf("--%s: %q %w", f.Name, text, why)
		}
	})
	return err
}

// splitList splits a comma-separated list and drops empty elements.
func splitList(s string) []string {
	var out []string
	for _, p := range strings.Split(s, ",") {
		p = strings.TrimSpace(p)
		if p != "" {
			out = append(out, p)
		}
	}
	return out
}

// parseDurationFlag parses a flag's duration, which may be in days and must be at least a second.
func parseDurationFlag(flag, text string) (time.Duration, error) {
	d, err := format.ParseDuration(text)
	if err != nil || d < time.Second {
		return 0, withCode(codes.InvalidArgument, fmt.Errorf("--%s %q: expected a duration with a unit, such as 30m, 12h or 90d", flag, text))
	}
	return d, nil
}

// requireFlag marks a flag as required.
func requireFlag(c *cobra.Command, name string) {
	if err := c.MarkFlagRequired(name); err != nil {
		panic("cli: the command has no flag " + name)
	}
}

// secretFileMax is the maximum number of bytes read from a secret file.
const secretFileMax = 4096

// readSecret reads a secret from the named file, or from stdin for "-", and strips the line ending. It returns "" if
// name is empty. Secrets are never passed as arguments, which other users of the machine can see.
func readSecret(ctx context.Context, flag, name string) (string, error) {
	switch name {
	case "":
		return "", nil
	case "-":
		defer awaited.On(ctx, awaited.Named("a secret on stdin ("+flag+" -)"))()
	}
	b, err := readInput(name, os.Stdin, secretFileMax)
	if err != nil {
		return "", fmt.Errorf("%s: %w", flag, err)
	}
	secret, err := format.DecodeLine(b)
	if err != nil {
		return "", fmt.Errorf("%s: %s %w", flag, name, err)
	}
	return secret, nil
}
