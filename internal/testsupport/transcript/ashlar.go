package transcript

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ashlar-storage/ashlar/internal/admin/cli"
)

// commandMax is the time after which a command is interrupted, as by Ctrl-C.
const commandMax = time.Hour

// machineCommands change the machine on which they run.
var machineCommands = []string{"ashlar host attach", "ashlar host detach", "ashlar host repair"}

// diskCommands do so if they are given a path.
var diskCommands = []string{"ashlar disk add", "ashlar disk remove"}

// Isolate hides the developer's environment from the commands. Call it from TestMain. Otherwise New does, which races
// with parallel tests that read the time zone.
func Isolate() { isolated.Do(resetEnvironment) }

var isolated sync.Once

func resetEnvironment() {
	time.Local = time.UTC
	for _, name := range []string{
		"ASHLAR_META", "ASHLAR_CONTEXT", "ASHLAR_API", "ASHLAR_API_FINGERPRINT", "ASHLAR_TOKEN_FILE", "ASHLAR_SEAL_KEY_FILE",
		"AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_REGION", "AWS_DEFAULT_REGION", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN",
		"HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy",
	} {
		_ = os.Unsetenv(name) // the name is valid
	}
	_ = os.Setenv("ASHLAR_IDENTITY_DIR", "")
	_ = os.Setenv("XDG_CONFIG_HOME", os.DevNull) // no contexts can be read or stored
}

// job is a command that runs beside the following steps.
type job struct {
	stdout, stderr buffer
	interrupt      context.CancelFunc
	result         chan error
}

func ashlar(c *Call) error { return c.execute(c.t.Context(), strings.NewReader(c.Input)) }

func background(c *Call) error {
	if c.Args[0] != "ashlar" || c.job != nil {
		return mistakef("only ashlar can run in the background, and only once at a time")
	}
	ctx, cancel := context.WithCancel(c.t.Context())
	j := &job{interrupt: cancel, result: make(chan error, 1)}
	c.job = j
	call := &Call{Script: c.Script, Args: c.Args[1:], Input: c.Input, Stdout: &j.stdout, Stderr: &j.stderr}
	go func() { j.result <- call.execute(ctx, strings.NewReader(call.Input)) }()
	synctest.Wait() // until the command has read the script's state
	return nil
}

func foreground(c *Call) error {
	j := c.job
	if j == nil {
		return mistakef("no command runs in the background")
	}
	c.job = nil
	defer j.interrupt()
	err := <-j.result
	fmt.Fprint(c.Stdout, j.stdout.String())
	fmt.Fprint(c.Stderr, j.stderr.String())
	return err
}

func interrupt(c *Call) error {
	if c.job != nil {
		c.job.interrupt()
	}
	return foreground(c)
}

func (c *Call) execute(ctx context.Context, stdin io.Reader) error {
	root := &cobra.Command{Use: "ashlar", SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(cli.Commands()...)
	root.AddCommand(cli.SelftestCommand(), cli.ProxmoxCommand())
	cli.AcceptYes(root)
	cli.ExplainUsageErrors(root)
	root.SetIn(stdin)
	root.SetOut(c.Stdout)
	root.SetErr(c.Stderr)
	words := c.Args
	if len(words) > 0 && words[0] == cobra.ShellCompRequestCmd {
		words = words[1:]
	}
	if command, _, err := root.Find(words); err == nil {
		hasPath := slices.ContainsFunc(words, func(word string) bool { return strings.Contains(word, "/") })
		if slices.Contains(machineCommands, command.CommandPath()) || hasPath && slices.Contains(diskCommands, command.CommandPath()) {
			return mistakef("%s needs a real machine", command.CommandPath())
		}
		command.Flags().VisitAll(c.setDefault)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer time.AfterFunc(commandMax, cancel).Stop()
	err := cli.Execute(ctx, root, c.Args)
	if status := cli.Report(c.Stderr, err); status != 0 {
		return commandError{status, err}
	}
	return nil
}

// setDefault gives a flag the default that it has on the cluster's first machine.
func (c *Call) setDefault(f *pflag.Flag) {
	given := slices.ContainsFunc(c.Args, func(arg string) bool { return strings.HasPrefix(arg+"=", "--"+f.Name+"=") })
	value := ""
	switch {
	case given:
	case strings.HasPrefix(f.DefValue, "/"):
		value = filepath.Join(c.Dir, f.DefValue)
	case c.site == nil:
	case f.Name == "identity-dir" && f.DefValue == "":
		value = c.site.Machines[0].IdentityDir
	case f.Name == "meta" && f.DefValue == "127.0.0.1:7400":
		value = strings.Join(c.site.MetaAddresses(), ",")
	}
	if value != "" {
		_ = f.Value.Set(value) // any text is valid
	}
}
