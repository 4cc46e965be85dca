package bucket_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

func TestValidate(t *testing.T) {
	for text, change := range map[string]func(*bucket.Config){
		"absolute path":         func(c *bucket.Config) { c.URL = "backups" },
		"as the endpoint":       func(c *bucket.Config) { c.URL = "https://key:hunter2@host/bucket" },
		"given separately":      func(c *bucket.Config) { c.URL = "s3://key:hunter2@host/bucket" },
		"prefix":                func(c *bucket.Config) { c.URL = "s3://bucket/a/../b" },
		"is a directory":        func(c *bucket.Config) { c.URL = "/mnt/backups" },
		"cannot be":             func(c *bucket.Config) { *c = bucket.Config{URL: "/mnt/.."} },
		"endpoint must be":      func(c *bucket.Config) { c.Endpoint = "host:9000" },
		"contain credentials":   func(c *bucket.Config) { c.Endpoint = "https://key:hunter2@host" },
		"not an IP address":     func(c *bucket.Config) { c.Addressing = bucket.AddressingVirtualHost },
		"addressing must":       func(c *bucket.Config) { c.Addressing = "dns" },
		"not a region":          func(c *bucket.Config) { c.Region = "EU (Frankfurt)" },
		"PEM":                   func(c *bucket.Config) { c.CAPEM = []byte("hunter2") },
		"proxy must":            func(c *bucket.Config) { c.ProxySecret = "user:hunter2@host" },
		"needs an access key":   func(c *bucket.Config) { c.AccessKeyID = "" },
		"contains a line break": func(c *bucket.Config) { c.AccessKeySecret += "\n" },
	} {
		c := configFor("http://127.0.0.1:9000")
		must(t, c.Validate())
		change(&c)
		err := c.Validate()
		wantError(t, err, nil, text)
		if strings.Contains(err.Error(), "hunter2") {
			t.Errorf("the error has the secret: %v", err)
		}
	}
	if text := fmt.Sprintf("%+v", configFor("")); text != "s3://bucket/p" {
		t.Errorf("a Config prints as %s", text)
	}
}

func TestParseCredentials(t *testing.T) {
	const profiles = "[other]\naws_access_key_id=A\naws_secret_access_key=B\naws_session_token=C\n[profile default]\naws_access_key_id = ID\naws_secret_access_key = s/+=\n"
	for _, text := range []string{
		profiles,
		"[remote]\ntype = s3\naccess_key_id = ID ; note\nsecret_access_key = s/+=\nendpoint = http://host\n",
		"# note\nexport AWS_ACCESS_KEY_ID='ID'\r\nexport AWS_SECRET_ACCESS_KEY=\"s/+=\" # note\r\n",
		"export\tAWS_ACCESS_KEY_ID=ID\nexport  AWS_SECRET_ACCESS_KEY=s/+=",
		"\ufeffAWS_ACCESS_KEY_ID=ID\n\ufeffAWS_SECRET_ACCESS_KEY=s/+=", // two files, joined
		"AWSAccessKeyId=ID\r\nAWSSecretKey=s/+=",
		"Keys for the backups\n\n  aws_access_key_id = ID\n  AWS_SESSION_TOKEN=\n  aws_secret_access_key = s/+=\n",
		"  [other]\n  region =\n  [default]\n  aws_access_key_id = ID\n  aws_secret_access_key = s/+=\n  [third]\n  aws_session_token = C\n",
		"[default]\n\tregion =\n\tAccess Key: ID\n\taws_secret_access_key = 's/+=' # note\n",
		"Our keys\t\n\t\nSECRET ACCESS KEY\tACCESS KEY ID\n\ns/+=\tID\nExported by bob\n",
		"\"Access key ID\";\"Secret access key\"\r\"ID\";\"s/+=\"\r",
		"\xff\xfe" + strings.Join(strings.Split("AWS_ACCESS_KEY_ID=ID\r\nAWS_SECRET_ACCESS_KEY=s/+=", ""), "\x00") + "\x00",
		"Access Key: ID\nSecret Key: s/+=",
		"\ufeffAccess key ID,Secret access key\r\nID,s/+=\r\n",
		"User name;Password;Access key ID;Secret access key;Console login link\nbob;;ID;s/+=;https://host\n;;;;\n",
	} {
		if got, err := bucket.ParseCredentials([]byte(text), ""); err != nil || got.AccessKeyID != "ID" || got.AccessKeySecret != "s/+=" {
			t.Errorf("%q: got %+v and %v", text, got, err)
		}
	}
	for _, c := range [][3]string{
		{"", "", "no credentials"},
		{"hunter2", "", "no credentials"},
		{"https://hunter2", "", "no credentials"},
		{"AWS_ACCESS_KEY_ID=hunter2", "", "no secret"},
		{"AWS_SECRET_ACCESS_KEY=hunter2", "", "no access key"},
		{"AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=${hunter2}", "", "variable"},
		{"Access key ID,Secret access key\na,hunter2\nb,c", "", "several"},
		{"AWS_ACCESS_KEY_ID=my key\nAWS_SECRET_ACCESS_KEY=hunter2", "", "a space"},
		{"AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=“hunter2”", "", "stray quote"},
		{"AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=hunter2\t# note", "", "a comment"},
		{"AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=hunter2;", "", "line 2 has a semicolon"},
		{"AWS_ACCESS_KEY_ID=a\nexport AWS_SECRET_ACCESS_KEY=hunter2 AWS_REGION=b", "", "line 2 has a semicolon or a second variable"},
		{"AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=`hunter2", "", "line 2 starts with a backtick"},
		{"AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=`hunter2`more", "", "line 2 starts with a backtick"},
		{"secret_key = `hunter2\naccess_key = a\n# `note`", "", "line 1 starts with a backtick"},
		{"Access Key: a\nSecret Key: \"\"\"hunter2\"\"\"more", "", "three quotation marks"},
		{"[default\nAWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=hunter2", "", "not closed"},
		{"Access key ID,Secret access key\na,\"hunter2", "", "line 2"},
		{`{"accessKey": "a", "secretKey": "hunter2"}`, "", "no credentials"},
		{"AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=hunter2", "work", "no profiles"},
		{profiles, "work", "its profiles are default, other"},
		{profiles, "other", "session token"},
	} {
		_, err := bucket.ParseCredentials([]byte(c[0]), c[1])
		wantError(t, err, nil, c[2])
		if strings.Contains(err.Error(), "hunter2") {
			t.Errorf("the error has the secret: %v", err)
		}
	}
}

func TestQuotedBacktick(t *testing.T) {
	got, err := bucket.ParseCredentials([]byte("AWS_ACCESS_KEY_ID=ID\nAWS_SECRET_ACCESS_KEY='`a`b'"), "")
	if err != nil || got.AccessKeySecret != "`a`b" {
		t.Errorf("got %q and %v", got.AccessKeySecret, err)
	}
}

func TestServerInCredentials(t *testing.T) {
	const key = "aws_access_key_id=ID\naws_secret_access_key=hunter2\n"
	const services = "[services local]\nsqs =\n  endpoint_url = http://sqs\ns3 =\n  endpoint_url = http://s3\nsts =\n  endpoint_url = http://sts\n"
	for _, c := range []struct{ text, endpoint, region, problem string }{
		{text: key},
		{text: key + "AWS_ENDPOINT_URL=http://host:9000/\nAWS_DEFAULT_REGION=b", endpoint: "http://host:9000", region: "b"},
		{text: key + "AWS_ENDPOINT_URL=http://a\nexport AWS_ENDPOINT_URL_S3='http://b'\nAWS_REGION=a\nAWS_DEFAULT_REGION=b", endpoint: "http://b", region: "a"},
		{text: "[other]\nendpoint_url = http://a\nregion = a\n[work]\n" + key + "region = b", region: "b"},
		{text: "[default]\nendpoint_url = http://a\n[work]\n" + key, problem: `"default"`},
		{text: "[remote]\n" + key + "endpoint = s3.example.com\nregion = auto", endpoint: "https://s3.example.com", region: "auto"},
		{text: "[default]\n" + key + "host_base = host:7480\nuse_https = False", endpoint: "http://host:7480"},
		{text: "[default]\n" + key + "host_base = s3.amazonaws.com\nbucket_location = US"},
		{text: "Access key ID,Secret access key,Endpoint,Region\nID,hunter2,https://host,a", endpoint: "https://host", region: "a"},
		{text: key + "AWS_REGION=${REGION}"},
		{text: "[default]\n" + key + "bucket_location = eu-north-1\nwebsite_endpoint = http://%(bucket)s.example.com/", region: "eu-north-1"},
		{text: "[default]\n" + key + "bucket_location = EU\nuse_fips_endpoint = true", region: "eu-west-1"},
		{text: "[default]\n" + key + "services = local\nendpoint_url = http://all\n" + services, endpoint: "http://s3"},
		{text: "[default]\n" + key + "[other]\n" + key + "services = local\n" + services},
		{text: "[default]\n" + key + services, problem: `"services local"`},
		{text: "[default]\n" + key + "services = elsewhere", problem: "section of services"},
		{text: key + "R2_ENDPOINT=https://host", problem: "another name"},
		{text: key + "S3_URL=https://host", problem: "another name"},
		{text: "[default]\n" + key + "s3 =\n  # endpoint_url = https://host\n  ; region = a"},
		{text: key + "s3.url=https://host", problem: "another name"},
		{text: key + "MINIO_SERVER_URL=https://host", problem: "another name"},
		{text: key + "AWS_S3_ENDPOINT=https://host", endpoint: "https://host"},
		{text: key + "AWS_ENDPOINT_URL=http://$HOST", problem: "not a URL"},
		{text: key + "AWS_ENDPOINT_URL=http://ID:hunter2@host", problem: "not a URL"},
		{text: key + "AWS_ENDPOINT_URL=http://a\nAWS_ENDPOINT_URL=http://b", problem: "several"},
	} {
		got, err := bucket.ParseCredentials([]byte(c.text), "")
		if err != nil || got.AccessKeyID != "ID" || got.Endpoint != c.endpoint || got.Region != c.region || (got.EndpointErr != nil) != (c.problem != "") {
			t.Errorf("%q: got %+v and %v", c.text, got, err)
		} else if c.problem != "" {
			wantError(t, got.EndpointErr, nil, c.problem)
		}
		indented, err := bucket.ParseCredentials([]byte("  "+strings.ReplaceAll(c.text, "\n", "\n  ")), "")
		if err != nil || fmt.Sprint(indented) != fmt.Sprint(got) {
			t.Errorf("%q, indented: got %+v and %v", c.text, indented, err)
		}
	}
}
