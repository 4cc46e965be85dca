package console

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"html/template"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
)

// The key of a new repository is part of the form that creates it, so the user has it before the repository exists. A
// refused form has the same key again. No other secret of a repository ever appears in a page.

func (v *visit) repositories(ctx context.Context) ([]*metav1.Repository, error) {
	r, err := v.admin.ListRepositories(ctx, &metav1.ListRepositoriesRequest{})
	return r.GetRepositories(), err
}

// repository returns the repository in the field "name".
func (v *visit) repository(ctx context.Context) (*metav1.Repository, error) {
	all, err := v.repositories(ctx)
	if err != nil {
		return nil, err
	}
	if at := slices.IndexFunc(all, func(r *metav1.Repository) bool { return r.GetName() == v.Field("name") }); at >= 0 {
		return all[at], nil
	}
	return nil, status.Error(codes.NotFound, "the cluster has no repository with this name")
}

// writable returns the names of the repositories that can get new backups, and current even if it cannot.
func writable(all []*metav1.Repository, current string) (out []string) {
	if current != "" {
		out = append(out, current)
	}
	for _, r := range all {
		if !r.GetReadOnly() {
			addOnce(&out, r.GetName())
		}
	}
	return out
}

// newKey is a generated key in a page.
type newKey struct {
	// Line is the key without the comments of its file, and End its last group of digits.
	Line, End string
	// File is a data URL with the key file.
	File template.URL
}

func addRepositoryPage(ctx context.Context, v *visit) (data, error) {
	if _, err := v.repositories(ctx); err != nil || v.Field("existing") != "" {
		return data{}, err
	}
	key, err := repository.ParseKey([]byte(v.postedSecret("new-key")))
	if err != nil {
		key = repository.NewKey()
	}
	words := strings.Fields(string(key.FileText()))
	line := words[len(words)-1]
	file := template.URL("data:application/octet-stream;base64," + base64.StdEncoding.EncodeToString(key.FileText()))
	return data{"Key": newKey{line, line[strings.LastIndex(line, "-")+1:], file}}, nil
}

// repositoryAccess returns the settings in the form, without the key.
func (v *visit) repositoryAccess() *metav1.RepositoryAccess {
	return &metav1.RepositoryAccess{
		Url: v.Field("url"), Endpoint: v.Field("endpoint"), Region: v.Field("region"), Addressing: v.Field("addressing"), CaPem: []byte(v.Field("ca")),
		ProxySecret: v.postedSecret("proxy"), AccessKeyId: v.Field("access-key"), AccessKeySecret: v.postedSecret("secret"),
	}
}

func addRepository(ctx context.Context, v *visit) (string, error) {
	q := &metav1.AddRepositoryRequest{Name: v.Field("name"), Access: v.repositoryAccess(), Existing: v.Field("existing") != ""}
	text := v.postedSecret("new-key")
	if q.GetExisting() {
		text = v.postedSecret("key")
		q.ReadOnly = v.r.PostForm.Get("read-only") != ""
	} else if v.r.PostForm.Get("stored") == "" {
		return "", errors.New("store a copy of the key outside the cluster first, and confirm that in the form")
	}
	var err error
	if q.Access.Key, q.Access.RecoverySecrets, err = repository.ParseAnyKey([]byte(text)); err != nil {
		return "", err
	}
	if err := adminapi.BucketConfig(q.GetAccess()).Validate(); err != nil {
		return "", err
	}
	_, err = v.admin.AddRepository(ctx, q)
	if q.GetExisting() {
		return "/backups?done=repository-added", err
	}
	if status.Code(err) == codes.AlreadyExists {
		err = fmt.Errorf("%s. To use a repository that was created earlier, choose “Add an existing repository”", status.Convert(err).Message())
	}
	return "/backups?done=repository-created", err
}

func repositoryPage(ctx context.Context, v *visit) (data, error) {
	r, err := v.repository(ctx)
	if v.r.PostForm.Get("do") != "update" { // otherwise the form has the refused values
		for name, value := range map[string]string{"url": r.GetUrl(), "endpoint": r.GetEndpoint(), "region": r.GetRegion(), "addressing": "", "ca": "", "access-key": ""} {
			v.r.Form.Set(name, value)
		}
	}
	return data{"Repository": r}, err
}

func updateRepository(ctx context.Context, v *visit) (string, error) {
	readOnly := v.r.PostForm.Get("read-only") != ""
	q := &metav1.UpdateRepositoryRequest{Name: v.Field("name"), Access: v.repositoryAccess(), ReadOnly: &readOnly}
	if (q.GetAccess().GetAccessKeyId() == "") != (q.GetAccess().GetAccessKeySecret() == "") {
		return "", errors.New("enter both the access key and its secret, or neither")
	}
	q.AcceptDamage = v.r.PostForm.Get("accept-damage") != ""
	q.Claim = v.r.PostForm.Get("claim") != ""
	if text := v.Field("scrub-days"); text != "" {
		days, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return "", errors.New("enter the days of the scrub as a whole number")
		}
		q.ScrubDays = new(uint32(days))
	}
	_, err := v.admin.UpdateRepository(ctx, q)
	return "/backups?done=repository-updated", err
}

func pruneRepository(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.PruneRepository(ctx, &metav1.PruneRepositoryRequest{Name: v.Field("name")})
	return "/backups?done=prune", err
}

func (v *visit) repositoryRemoval(ctx context.Context, name string) (*removal, error) {
	r, err := v.repository(ctx)
	return &removal{r, "Remove repository " + name, name, address("/repository", "name", name), func(ctx context.Context) (string, error) {
		_, err := v.admin.RemoveRepository(ctx, &metav1.RemoveRepositoryRequest{Name: name})
		return "/backups?done=repository-removed", err
	}}, err
}
