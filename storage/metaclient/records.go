package metaclient

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/recordcopy"
)

// fetchMax bounds the download of one backup.
const fetchMax = 5 * time.Minute

// FetchRecords downloads the latest metadata backup into d, unless the newest copy there has the same content. It
// reports whether it added a copy.
func (c *Client) FetchRecords(ctx context.Context, d *recordcopy.Dir) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchMax)
	defer cancel()
	have := &metav1.FetchRecordsRequest{}
	if newest, _, ok := d.Newest(); ok {
		have.Content = newest.Content[:]
	}
	stream, err := c.Node().FetchRecords(ctx, have)
	if err != nil {
		return false, err
	}
	first, err := stream.Recv()
	if errors.Is(err, io.EOF) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	f := first.GetFile()
	file := &recordcopy.File{Time: time.UnixMilli(f.GetTimeUnixMs()), Term: f.GetTerm(), Revision: f.GetRevision()}
	if copy(file.Content[:], f.GetContent()) != len(file.Content) {
		return false, fmt.Errorf("metaclient: the backup's content hash has an invalid length of %d bytes", len(f.GetContent()))
	}
	err = d.Add(file, func(w io.Writer) error {
		for size := uint64(0); ; {
			m, err := stream.Recv()
			if errors.Is(err, io.EOF) && size == f.GetSize() {
				return nil
			}
			if err != nil {
				return fmt.Errorf("metaclient: received %d of %d bytes: %w", size, f.GetSize(), err)
			}
			if _, err := w.Write(m.GetData()); err != nil {
				return err
			}
			size += uint64(len(m.GetData()))
		}
	})
	return err == nil, err
}
