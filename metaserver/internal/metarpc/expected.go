package metarpc

import (
	"context"
	"strconv"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// withExpectedVolumes returns the context for a call that says which volumes it means by their names.
func (t *activeTerm) withExpectedVolumes(ctx context.Context) (context.Context, error) {
	values := metadata.ValueFromIncomingContext(ctx, metaclient.VolumeKey)
	if len(values) == 0 {
		return ctx, nil
	}
	expected := map[string]layout.VolumeID{}
	for _, value := range values {
		number, name, _ := strings.Cut(value, " ")
		id, err := strconv.ParseUint(number, 10, 64)
		if err != nil || name == "" {
			return nil, apierr.New(apierr.Invalid, "the metadata %s must be the id of a volume, a space and its name", metaclient.VolumeKey)
		}
		if s := scopeOf(ctx); s == nil || s.Covers(name) { // a limited user must learn nothing about other names
			expected[name] = layout.VolumeID(id)
		}
	}
	return t.Catalog.Expecting(ctx, expected)
}
