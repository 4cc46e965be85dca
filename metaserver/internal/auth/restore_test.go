package auth

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// backup returns a function that sets the records back to the present ones, and begins a term.
func (b *bench) backup() (restore func(kept *State)) {
	saved := map[string]map[string]json.RawMessage{}
	for _, table := range []string{stateTable, userTable, passwordTable, invitationTable, restoredTable} {
		saved[table] = map[string]json.RawMessage{}
		b.must(metastore.LoadAll(b.t.Context(), b.o.Store, table, func(key string, v *json.RawMessage) error { saved[table][key] = *v; return nil }))
	}
	return func(kept *State) {
		for table, records := range saved {
			var empty metastore.Batch
			empty.DeleteAll(table, "")
			b.must(b.o.Store.Commit(b.t.Context(), &empty))
			for keys := range slices.Chunk(slices.Collect(maps.Keys(records)), metastore.BatchMax) {
				var batch metastore.Batch
				for _, key := range keys {
					batch.Put(table, key, records[key])
				}
				b.must(b.o.Store.Commit(b.t.Context(), &batch))
			}
		}
		b.restart(kept, true)
	}
}

// TestWrongBackupFirst: a restore of too old a backup does not revoke the users of the right one. Without a State on
// disk, all users come back and are listed.
func TestWrongBackupFirst(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.user("anna")
		b.user("gone")
		wrong := b.backup()
		anna, ben := b.user("anna"), b.user("ben")
		right := b.backup()
		b.must(b.Users.Remove(t.Context(), "gone"))
		wrong(b.State())
		b.restart(b.State(), true) // the history notices the same restore
		if r := b.Users.Restored(); len(r.Kept) > 0 || !slices.Equal(r.Removed, []string{"anna", "gone"}) {
			t.Errorf("the wrong backup: %+v", r)
		}
		right(b.State())
		for _, token := range []string{anna, ben} {
			_, _, err := b.Users.Authenticate(token)
			b.must(err)
		}
		if r := b.Users.Restored(); !slices.Equal(r.Removed, []string{"gone"}) {
			t.Errorf("the right backup: %+v", r)
		}
		right(&State{})
		if !slices.Equal(b.Users.Restored().Kept, []string{"anna", "ben", "gone"}) {
			t.Errorf("on a new machine: %+v", b.Users.Restored())
		}
		b.now = b.now.Add(restoredShown)
		if len(b.Users.Notes()) > 0 {
			t.Errorf("after a week: %v", b.Users.Notes())
		}
	})
}

// TestRestoreManyUsers: more revoked users than one transaction holds are all removed.
func TestRestoreManyUsers(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.restart(&State{}, false)
		kept := b.State().next(b.now)
		var batch metastore.Batch
		for n := range metastore.BatchMax {
			name := fmt.Sprint("user-", n)
			batch.Put(userTable, name, &User{Name: name, Rank: "admin", Token: name})
		}
		b.must(b.o.Store.Commit(t.Context(), &batch))
		b.restart(kept, false)
		b.term(b.o)
		if len(b.Users.List()) > 0 || len(b.Users.Restored().Removed) != metastore.BatchMax {
			t.Errorf("%d users are left", len(b.Users.List()))
		}
	})
}
