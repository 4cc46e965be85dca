package cli

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// TestServerOfRepository: an access key is used at the server that its file names, unless a flag names another one.
func TestServerOfRepository(t *testing.T) {
	const server = "AWS_ENDPOINT_URL=http://file.test\nAWS_REGION=file\n"
	for _, c := range []struct {
		file, flags string
		environment bool
		want        string
	}{
		{server, "", false, "http://file.test file"},
		{server, "", true, "http://file.test file"},
		{server, "--region flag", true, "http://file.test flag"},
		{server, "--endpoint http://file.test/", true, "http://file.test/ file"},
		{server, "--endpoint http://flag.test", false, "http://flag.test "},
		{"", "", true, "http://environment.test environment"},
		{"AWS_REGION=file", "", false, " file"},
		{"AWS_REGION=file", "", true, "http://environment.test environment"},
		{"AWS_ENDPOINT_URL=$URL", "--endpoint http://flag.test", false, "http://flag.test "},
		{"AWS_ENDPOINT_URL=$URL", "", false, "specify the server with --endpoint URL"},
	} {
		for _, name := range []string{"AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_REGION", "AWS_DEFAULT_REGION"} {
			t.Setenv(name, "")
		}
		if c.environment {
			t.Setenv("AWS_ENDPOINT_URL", "http://environment.test")
			t.Setenv("AWS_REGION", "environment")
		}
		command := &cobra.Command{}
		command.SetIn(strings.NewReader("AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\n" + c.file))
		a := &accessFlags{url: "s3://backups"}
		a.add(command)
		if err := command.ParseFlags(strings.Fields("--credentials-file - " + c.flags)); err != nil {
			t.Fatal(err)
		}
		access, err := a.access(t.Context())
		got := access.GetEndpoint() + " " + access.GetRegion()
		if err == nil && got != c.want || err != nil && !strings.HasSuffix(err.Error(), c.want) {
			t.Errorf("%+v: got %q and %v", c, got, err)
		}
	}
}
