package metabackup

import (
	"context"
	"encoding/json"
	"io"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// excludedTables are the tables that a backup omits. The hosts' paths get new numbers after a restore. Reports fill
// the tables of the second line again. A restore must not rewind those of the third, and ends the work in those of the
// fourth. The others describe etcd itself.
var excludedTables = map[string]bool{
	"attachment": true, "initiator": true,
	"directory": true, "statistics": true, "inventory": true, "path": true, "worker": true, "uptime": true,
	"maintenance": true, "shutdown": true, "upgrade": true, "event": true, "observed": true, "outbox": true, "ownership": true,
	"jobstep": true, "jobended": true, "recovery": true, "described": true, "discovery": true,
	historyTable: true, "election": true, blockedTable: true, "request": true, restoreTable: true,
}

// automaticAuditMax bounds the audit entries in an automatic backup, in bytes. The log can be many times larger than all
// other metadata, and any operator can fill half of it.
const automaticAuditMax = 8 << 20

// Includes reports whether a backup contains a table.
func Includes(table string) bool { return !excludedTables[table] }

// Backup writes all records of a cluster at one revision. It sets Level and Revision of the header. It returns the
// header, and the Writer for its Count and Content.
func Backup(ctx context.Context, s *metastore.Store, h Header, w io.Writer) (Header, *Writer, error) {
	v, err := s.View(ctx)
	if err != nil {
		return h, nil, err
	}
	return write(ctx, v, h, w)
}

// Automatic is Backup for the copies that the cluster makes by itself. They have only the newest audit entries.
func Automatic(ctx context.Context, s *metastore.Store, h Header, w io.Writer) (Header, *Writer, error) {
	v, err := s.View(ctx)
	if err != nil {
		return h, nil, err
	}
	if err := v.LimitAudit(ctx, automaticAuditMax); err != nil {
		return h, nil, err
	}
	return write(ctx, v, h, w)
}

func write(ctx context.Context, v *metastore.View, h Header, w io.Writer) (Header, *Writer, error) {
	h.Level, h.Revision = v.Format, v.Revision
	b, err := NewWriter(w, h)
	if err != nil {
		return h, nil, err
	}
	err = v.Each(ctx, Includes, func(table, key string, record []byte) error {
		var value json.RawMessage
		if err := metastore.Decode(record, &value); err != nil {
			return err
		}
		return b.Add(Record{Table: table, Key: key, Value: value})
	})
	if err != nil {
		return h, nil, err
	}
	return h, b, b.Close()
}
