package bucket

import (
	"context"
	"os"

	"github.com/aws/aws-sdk-go-v2/aws"
)

func (b *s3Bucket) ListAfter(ctx context.Context, dir, after string, f func(Object) error) error {
	var start *string
	if after != "" {
		start = aws.String(b.prefix + dir + after)
	}
	return b.list(ctx, dir, false, start, func(o Object) error {
		if isDir(o.Name) || o.Name <= dir+after { // a server may ignore start-after
			return nil
		}
		return f(o)
	})
}

// ListAfter reads all names of the directory, but the attributes only of the files that it reports.
func (d *directory) ListAfter(ctx context.Context, dir, after string, f func(Object) error) error {
	if err := CheckDir(dir); err != nil {
		return err
	}
	var objects []Object
	err := d.call(ctx, "list", dir, func(context.Context) error {
		return d.inRoot(false, func(root *os.Root) (err error) {
			objects, err = readDirectory(root, dir, after, true)
			return err
		})
	})
	if err != nil {
		return err
	}
	for _, o := range objects {
		if isDir(o.Name) {
			continue
		}
		if err := f(o); err != nil {
			return err
		}
	}
	return nil
}
