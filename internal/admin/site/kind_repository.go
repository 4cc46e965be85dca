package site

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
)

var repositories = &kind{
	section: "repositories", noun: "repository", doc: "The repositories for backups, by name.", name: nameForm, command: "ashlar repository",
	fields: []field{
		{key: "url", form: locationForm, required: true, doc: "s3://BUCKET/PREFIX, or the absolute path of a directory."},
		{key: "endpoint", form: locationForm, doc: "The URL of the S3 server, if it is not Amazon S3."},
		{key: "region", form: textForm, doc: "The S3 region."},
		{key: "addressing", form: oneOf("path", "virtual-host"), option: true, doc: "The S3 addressing style."},
		{key: "access-key-id", form: secretForm, option: true, doc: "The S3 access key."},
		{key: "secret-access-key", form: secretForm, option: true, doc: "The secret of the S3 access key."},
		{key: "ca", form: secretForm, option: true, doc: "A further certificate authority to trust, in PEM format."},
		{key: "proxy", form: secretForm, option: true, doc: "The URL of an HTTP proxy."},
		{key: "key", form: secretForm, option: true, required: true, doc: "The encryption key. A file that does not exist is written for a new repository."},
		{key: "read-only", form: boolForm, initial: "false", doc: "Whether this cluster never writes to the repository."},
		{key: "scrub-days", form: numberForm(0, 3650), initial: "30", doc: "The days in which all data is checked once, or 0 for never."},
	},
	list: func(ctx context.Context, c *Cluster, s *section) error {
		list, err := c.Admin.ListRepositories(ctx, &metav1.ListRepositoriesRequest{})
		for _, r := range list.GetRepositories() {
			v := values{"url": trimLocation(r.GetUrl()), "read-only": fmt.Sprint(r.GetReadOnly()), "key": fromFile + secretPath(r.GetName(), "key")}
			v.set("endpoint", trimLocation(r.GetEndpoint()))
			v.set("region", r.GetRegion())
			if isS3(r.GetUrl()) {
				v["access-key-id"], v["secret-access-key"] = fromFile+secretPath(r.GetName(), "id"), fromFile+secretPath(r.GetName(), "secret")
			}
			if !r.GetReadOnly() {
				v["scrub-days"] = fmt.Sprint(r.GetScrub().GetDays())
			}
			s.add(r.GetName(), v).harm = adminapi.RepositoryRemovalEffect(r)
		}
		return err
	},
	check: func(p *planner, want, have *object) {
		v := want.values
		p.take(want, "url", strings.TrimSpace(v["endpoint"]+" "+v["url"]))
		switch {
		case isS3(v["url"]):
			p.together(want, "url", "access-key-id", "secret-access-key")
		case !filepath.IsAbs(v["url"]):
			p.at(want, "url", "the url must be s3://BUCKET/PREFIX, or the absolute path of a directory")
		}
		staysReadOnly := !v.has("read-only") && !p.prune && have != nil && have.values.isTrue("read-only")
		if v.has("scrub-days") && (v.isTrue("read-only") || staysReadOnly) {
			p.at(want, "scrub-days", "a read-only repository has no scrub: remove scrub-days")
		}
	},
	create: addRepository,
	update: func(ctx context.Context, c *call) error {
		q := &metav1.UpdateRepositoryRequest{Name: c.name, Access: &metav1.RepositoryAccess{}, ReadOnly: ifChanged(c, "read-only", c.values.isTrue("read-only"))}
		if c.changed["url"] || c.changed["endpoint"] || c.changed["region"] {
			q.Access = repositoryAccess(c)
		}
		if c.values.has("scrub-days") && !c.values.isTrue("read-only") { // the setting of a read-only repository is not listed
			q.ScrubDays = new(uint32(c.values.number("scrub-days")))
		}
		return c.warnings(c.Admin.UpdateRepository(ctx, q))
	},
	remove: func(ctx context.Context, c *call) error {
		return errOf(c.Admin.RemoveRepository(ctx, &metav1.RemoveRepositoryRequest{Name: c.name}))
	},
}

// withCredentials matches a URL with a user and a password. An S3 secret may contain slashes.
var withCredentials = regexp.MustCompile(`^\w+://[^/]*:.*@`)

var locationForm = &form{schema: schema{"type": "string"}, parse: func(s string) (string, error) {
	if withCredentials.MatchString(s) {
		return "", errors.New("a site file must not contain secrets: remove the part before @, and use access-key-id and secret-access-key")
	}
	s, err := textForm.parse(s)
	return trimLocation(s), err
}}

func trimLocation(s string) string {
	if filepath.IsAbs(s) {
		return filepath.Clean(s)
	}
	return strings.TrimRight(s, "/")
}

func isS3(url string) bool { return strings.HasPrefix(url, "s3://") }

// checkKey checks the result of reading the key of a new repository. A missing file is written later.
func checkKey(o *object, text string, err error) error {
	if errors.Is(err, fs.ErrNotExist) && !o.values.isTrue("read-only") {
		return nil
	}
	if err == nil {
		_, _, err = repository.ParseAnyKey([]byte(text))
	}
	return err
}

func repositoryAccess(c *call) *metav1.RepositoryAccess {
	return &metav1.RepositoryAccess{
		Url: c.values["url"], Endpoint: c.values["endpoint"], Region: c.values["region"], Addressing: c.values["addressing"],
		AccessKeyId: c.secrets["access-key-id"], AccessKeySecret: c.secrets["secret-access-key"], CaPem: []byte(c.secrets["ca"]), ProxySecret: c.secrets["proxy"],
	}
}

func addRepository(ctx context.Context, c *call) (err error) {
	readOnly := c.values.isTrue("read-only")
	q := &metav1.AddRepositoryRequest{Name: c.name, Access: repositoryAccess(c), ReadOnly: readOnly, Existing: readOnly}
	if text := c.secrets["key"]; text != "" {
		q.Access.Key, q.Access.RecoverySecrets, err = repository.ParseAnyKey([]byte(text))
	} else {
		err = writeNewKey(ctx, c, q)
	}
	if err != nil {
		return err
	}
	if err := c.warnings(c.Admin.AddRepository(ctx, q)); err != nil || !c.changed["scrub-days"] {
		return err
	}
	return errOf(c.Admin.UpdateRepository(ctx, &metav1.UpdateRepositoryRequest{Name: c.name, ScrubDays: new(uint32(c.values.number("scrub-days")))}))
}

// writeNewKey gives q a new key. It is durably in its file before the repository exists, and the next run finds it there.
func writeNewKey(ctx context.Context, c *call, q *metav1.AddRepositoryRequest) error {
	path, err := filepath.Abs(c.file.path(strings.TrimPrefix(c.values["key"], fromFile)))
	if err != nil {
		return err
	}
	if below, err := filepath.Rel(c.values["url"], path); err == nil && filepath.IsLocal(below) {
		return fmt.Errorf("the key file %s would be inside the repository: choose another place", path)
	}
	if err := adminapi.CheckNewRepository(ctx, c.Admin, q); errors.Is(err, adminapi.ErrKeyNeeded) {
		return fmt.Errorf("%w: put its key, or the recovery key of its cluster, into %s", err, path)
	} else if err != nil {
		return err
	}
	key := repository.NewKey()
	if err := atomicfile.MakeDir(filepath.Dir(path)); err != nil {
		return err
	}
	if err := repository.WriteKeyFile(path, key); err != nil {
		return err
	}
	c.Note("The encryption key of repository %s is in %s. KEEP A COPY OUTSIDE THE CLUSTER, and out of version control.", c.name, path)
	q.Access.Key = key[:]
	return nil
}

func (c *call) warnings(r *metav1.Repository, err error) error {
	for _, text := range r.GetWarnings() {
		c.Note("Warning: %s", text)
	}
	return err
}
